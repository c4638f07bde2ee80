//! A copy-on-write disk for inspecting a data directory. It reads from another disk and keeps all changes in
//! memory.
//!
//! Opening a member replays its WAL, which truncates, creates and removes files. On this disk the same code
//! leaves the directory unchanged, and works on a volume that is full or read-only.

use super::{DirLock, Disk, File, LinkedWal, ReadIdentity};
use crate::clock::BoxFuture;
use std::collections::{BTreeMap, BTreeSet};
use std::future::ready;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// A copy-on-write overlay. Directories cannot be renamed, and changes to directory entries take effect only
/// when their calls are awaited.
#[derive(Clone, Debug)]
pub struct Overlay {
    lower: Arc<dyn Disk>,
    names: Arc<Mutex<BTreeMap<PathBuf, Node>>>,
}

/// The target of a path. Paths without a node resolve to the lower disk.
#[derive(Clone, Debug)]
enum Node {
    Missing,
    /// A new directory, which hides the lower disk's contents at this path.
    Directory,
    /// A file or a directory of the lower disk.
    Lower(PathBuf),
    File(Arc<Mutex<Changes>>),
}

#[derive(Debug, Default)]
struct Changes {
    /// The file on the lower disk that the changes apply to.
    base: Option<PathBuf>,
    /// The offset and data of each write, oldest first.
    writes: Vec<(u64, Vec<u8>)>,
    length: u64,
}

#[derive(Debug)]
struct OverlayFile {
    base: Option<Arc<dyn File>>,
    changes: Arc<Mutex<Changes>>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

fn done() -> BoxFuture<'static, io::Result<()>> {
    Box::pin(ready(Ok(())))
}

impl Overlay {
    /// Creates an overlay. Locks are taken on `lower`, and closing the overlay closes `lower`.
    pub fn on(lower: Arc<dyn Disk>) -> Arc<dyn Disk> {
        Arc::new(Overlay { lower, names: Arc::default() })
    }

    fn resolve(&self, path: &Path) -> Node {
        let names = lock(&self.names);
        match path.ancestors().find_map(|above| Some((path.strip_prefix(above).ok()?, names.get(above)?))) {
            None => Node::Lower(path.to_owned()),
            Some((rest, node)) if rest.as_os_str().is_empty() => node.clone(),
            Some((rest, Node::Lower(dir))) => Node::Lower(dir.join(rest)),
            Some(_) => Node::Missing,
        }
    }

    fn set(&self, path: &Path, node: Node) {
        let mut names = lock(&self.names);
        names.retain(|below, _| !below.starts_with(path));
        names.insert(path.to_owned(), node);
    }

    async fn names_in(self, dir: PathBuf) -> io::Result<Vec<String>> {
        let mut found = match self.resolve(&dir) {
            Node::Missing => return Err(ErrorKind::NotFound.into()),
            Node::File(_) => return Err(ErrorKind::NotADirectory.into()),
            Node::Directory => BTreeSet::new(),
            Node::Lower(lower) => BTreeSet::from_iter(self.lower.list(&lower).await?),
        };
        for (path, node) in lock(&self.names).iter().filter(|(path, _)| path.parent() == Some(&dir)) {
            let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
            _ = if matches!(node, Node::Missing) { found.remove(&name) } else { found.insert(name) };
        }
        Ok(found.into_iter().collect())
    }

    async fn file(self, path: PathBuf) -> io::Result<OverlayFile> {
        match self.resolve(&path) {
            Node::Missing => Err(ErrorKind::NotFound.into()),
            Node::Directory => Err(ErrorKind::IsADirectory.into()),
            Node::File(changes) => {
                let base = lock(&changes).base.as_ref().map(|base| self.lower.open_read_only(base));
                let base = futures_util::future::OptionFuture::from(base).await.transpose()?;
                Ok(OverlayFile { base, changes })
            }
            Node::Lower(lower) => {
                let base = self.lower.open_read_only(&lower).await?;
                let changes = Changes { base: Some(lower), writes: Vec::new(), length: base.length().await? };
                let changes = Arc::new(Mutex::new(changes));
                lock(&self.names).insert(path, Node::File(Arc::clone(&changes)));
                Ok(OverlayFile { base: Some(base), changes })
            }
        }
    }

    /// Returns the path of the lower disk's file that backs `path`, if it is unmodified.
    fn unchanged(&self, path: &Path) -> Option<PathBuf> {
        match self.resolve(path) {
            Node::Lower(lower) => Some(lower),
            Node::File(changes) => Some(lock(&changes)).filter(|it| it.writes.is_empty())?.base.clone(),
            Node::Missing | Node::Directory => None,
        }
    }
}

impl Disk for Overlay {
    fn create_dir(&self, path: &Path) -> BoxFuture<'static, io::Result<()>> {
        let (disk, path) = (self.clone(), path.to_owned());
        Box::pin(async move {
            let mut missing = Vec::new();
            for dir in path.ancestors().filter(|dir| dir.file_name().is_some()) {
                match disk.list(dir).await {
                    Err(error) if error.kind() == ErrorKind::NotFound => missing.push(dir),
                    listed => {
                        listed?;
                        break;
                    }
                }
            }
            missing.into_iter().rev().for_each(|dir| disk.set(dir, Node::Directory));
            Ok(())
        })
    }

    fn lock(&self, dir: &Path) -> BoxFuture<'static, io::Result<DirLock>> {
        self.lower.lock(dir)
    }

    fn list(&self, dir: &Path) -> BoxFuture<'static, io::Result<Vec<String>>> {
        Box::pin(self.clone().names_in(dir.to_owned()))
    }

    fn create(&self, path: &Path) -> BoxFuture<'static, io::Result<Arc<dyn File>>> {
        let (disk, path) = (self.clone(), path.to_owned());
        Box::pin(async move {
            if let Some(dir) = path.parent().filter(|dir| dir.file_name().is_some()) {
                disk.list(dir).await?;
            }
            let changes = Arc::default();
            disk.set(&path, Node::File(Arc::clone(&changes)));
            Ok(Arc::new(OverlayFile { base: None, changes }) as Arc<dyn File>)
        })
    }

    fn open(&self, path: &Path) -> BoxFuture<'static, io::Result<Arc<dyn File>>> {
        let file = self.clone().file(path.to_owned());
        Box::pin(async move { Ok(Arc::new(file.await?) as Arc<dyn File>) })
    }

    fn rename(&self, from: &Path, to: &Path) -> BoxFuture<'static, io::Result<()>> {
        let (disk, from, to) = (self.clone(), from.to_owned(), to.to_owned());
        Box::pin(async move {
            let OverlayFile { changes, .. } = disk.clone().file(from.clone()).await?;
            disk.set(&from, Node::Missing);
            disk.set(&to, Node::File(changes));
            Ok(())
        })
    }

    fn remove(&self, path: &Path) -> BoxFuture<'static, io::Result<()>> {
        self.set(path, Node::Missing);
        done()
    }

    fn sync_dir(&self, _dir: &Path) -> BoxFuture<'static, io::Result<()>> {
        done()
    }

    fn close(&self, lock: DirLock) -> BoxFuture<'static, ()> {
        self.lower.close(lock)
    }

    fn read_ranges(
        &self,
        ranges: Vec<(PathBuf, u64, usize)>,
    ) -> BoxFuture<'static, Vec<io::Result<Vec<u8>>>> {
        let lower =
            ranges.iter().map(|(path, offset, length)| Some((self.unchanged(path)?, *offset, *length)));
        if let Some(lower) = lower.collect() {
            return self.lower.read_ranges(lower);
        }
        let disk = self.clone();
        Box::pin(async move {
            let mut results = Vec::new();
            for (path, offset, length) in ranges {
                results.push(async { disk.open(&path).await?.read_at(offset, length).await }.await);
            }
            results
        })
    }

    fn uncached(&self) -> Option<Arc<dyn Disk>> {
        Some(Arc::new(Overlay { lower: self.lower.uncached()?, names: Arc::clone(&self.names) }))
    }

    fn find_wal(
        &self,
        data_dir: &Path,
        read: ReadIdentity,
    ) -> BoxFuture<'static, io::Result<Option<LinkedWal>>> {
        self.lower.find_wal(data_dir, read)
    }

    fn adopt_wal(
        &self,
        data_dir: &Path,
        wal: &Path,
        _read: ReadIdentity,
    ) -> BoxFuture<'static, io::Result<()>> {
        self.set(&data_dir.join("member/wal"), Node::Lower(wal.to_owned()));
        done()
    }
}

impl File for OverlayFile {
    fn write_at(&self, offset: u64, bytes: Vec<u8>) -> BoxFuture<'static, io::Result<()>> {
        let mut changes = lock(&self.changes);
        if !bytes.is_empty() {
            changes.length = changes.length.max(offset + bytes.len() as u64);
            changes.writes.push((offset, bytes));
        }
        done()
    }

    fn read_at(&self, offset: u64, length: usize) -> BoxFuture<'static, io::Result<Vec<u8>>> {
        let changes = lock(&self.changes);
        let end = changes.length.min(offset.saturating_add(length as u64)).max(offset);
        let overlap = |(at, bytes): &(u64, Vec<u8>)| {
            let (from, to) = (offset.max(*at), end.min(at + bytes.len() as u64));
            (from < to)
                .then(|| ((from - offset) as usize, bytes[(from - at) as usize..(to - at) as usize].to_vec()))
        };
        let (patches, length) =
            (Vec::from_iter(changes.writes.iter().filter_map(overlap)), (end - offset) as usize);
        let base = self.base.as_ref().map(|base| base.read_at(offset, length));
        Box::pin(async move {
            let mut bytes = match base {
                Some(base) => base.await?,
                None => Vec::new(),
            };
            bytes.resize(length, 0);
            for (at, patch) in patches {
                bytes[at..at + patch.len()].copy_from_slice(&patch);
            }
            Ok(bytes)
        })
    }

    fn sync_data(&self) -> BoxFuture<'static, io::Result<()>> {
        done()
    }

    fn preallocate(&self, length: u64) -> BoxFuture<'static, io::Result<()>> {
        match length.checked_sub(1) {
            Some(last) => self.write_at(last, vec![0]),
            None => done(),
        }
    }

    fn length(&self) -> BoxFuture<'static, io::Result<u64>> {
        Box::pin(ready(Ok(lock(&self.changes).length)))
    }
}

#[cfg(test)]
mod tests;
