//! The simulated file system of one disk. Every file and directory has a live and a durable state.
//!
//! A directory's changes become durable when it is synced. A crash before that keeps any subset of them,
//! applied in their order; a rename is one change. A rename between directories becomes durable as a whole,
//! when either is synced.

use super::image::{Image, Survival, SyncPoint};
use crate::random::Stream;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};

/// Identifies a file or a directory, independently of its name.
pub(super) type Inode = u64;
const ROOT: Inode = 0;

#[derive(Clone, Debug)]
enum Node {
    Dir(Directory),
    File(Image),
}

#[derive(Clone, Debug, Default)]
struct Directory {
    live: BTreeMap<String, Inode>,
    durable: BTreeMap<String, Inode>,
    /// The changes since the last sync, in order.
    pending: Vec<Change>,
}

#[derive(Clone, Debug)]
enum Change {
    Set(String, Inode),
    Unset(String),
    Rename(String, String, Inode),
}

impl Change {
    fn leads_to(&self, name: &str) -> bool {
        matches!(self, Change::Set(own, _) | Change::Unset(own) | Change::Rename(_, own, _) if own == name)
    }

    fn apply(&self, names: &mut BTreeMap<String, Inode>) {
        match self {
            Change::Set(name, inode) => drop(names.insert(name.clone(), *inode)),
            Change::Unset(name) => drop(names.remove(name)),
            Change::Rename(from, to, inode) => {
                names.remove(from);
                names.insert(to.clone(), *inode);
            }
        }
    }
}

impl Directory {
    fn change(&mut self, change: Change) {
        change.apply(&mut self.live);
        self.pending.push(change);
    }
}

/// All directories and files of one disk.
#[derive(Clone, Debug)]
pub(super) struct SimFilesystem {
    nodes: BTreeMap<Inode, Node>,
    next: Inode,
    /// The open files. As in POSIX, a removed file persists until it is closed.
    open_files: Vec<(Inode, Weak<()>)>,
    /// Renames between directories that are not durable yet, each as a pair of directory changes.
    moves: Vec<[(Inode, Change); 2]>,
}

impl SimFilesystem {
    pub(super) fn new() -> SimFilesystem {
        let nodes = BTreeMap::from([(ROOT, Node::Dir(Directory::default()))]);
        SimFilesystem { nodes, next: ROOT + 1, open_files: Vec::new(), moves: Vec::new() }
    }

    pub(super) fn create_dir(&mut self, path: &Path) -> io::Result<()> {
        let mut dir = ROOT;
        for name in names(path) {
            dir = match self.dir(dir)?.live.get(name) {
                Some(inode) => *inode,
                None => self.add(dir, name.to_owned(), Node::Dir(Directory::default()))?,
            };
        }
        self.dir(dir).map(|_| ())
    }

    pub(super) fn list(&mut self, path: &Path) -> io::Result<Vec<String>> {
        let dir = self.find(path)?;
        Ok(self.dir(dir)?.live.keys().cloned().collect())
    }

    pub(super) fn create(&mut self, path: &Path) -> io::Result<Inode> {
        let (dir, name) = self.parent(path)?;
        // Create a new inode instead of truncating. A crash then leaves the old contents if and only if it
        // leaves the old directory entry.
        self.add(dir, name, Node::File(Image::default()))
    }

    pub(super) fn open(&mut self, path: &Path) -> io::Result<Inode> {
        let inode = self.find(path)?;
        self.file(inode).map(|_| inode)
    }

    /// Keeps a file open until the returned guard is dropped or the power fails.
    pub(super) fn keep_open(&mut self, inode: Inode) -> Arc<()> {
        let open = Arc::new(());
        self.open_files.retain(|(_, open)| open.strong_count() > 0);
        self.open_files.push((inode, Arc::downgrade(&open)));
        open
    }

    pub(super) fn rename(&mut self, from: &Path, to: &Path) -> io::Result<()> {
        let inode = self.find(from)?;
        let ((from_dir, from), (to_dir, to)) = (self.parent(from)?, self.parent(to)?);
        let replaced = self.dir(to_dir)?.live.get(&to).copied();
        if replaced.is_some_and(|replaced| self.dir(replaced).is_ok_and(|dir| !dir.live.is_empty())) {
            return Err(io::ErrorKind::DirectoryNotEmpty.into());
        }
        if from_dir == to_dir {
            self.dir(from_dir)?.change(Change::Rename(from, to, inode));
            return Ok(());
        }
        let halves = [(from_dir, Change::Unset(from)), (to_dir, Change::Set(to, inode))];
        for (dir, change) in &halves {
            change.apply(&mut self.dir(*dir)?.live);
        }
        self.moves.push(halves);
        Ok(())
    }

    /// Makes the chosen renames between directories durable.
    fn persist_moves(&mut self, mut is_chosen: impl FnMut(&[(Inode, Change); 2]) -> bool) {
        let chosen = Vec::from_iter(self.moves.extract_if(.., |halves| is_chosen(halves)));
        for (dir, change) in chosen.into_iter().flatten() {
            let (Change::Set(name, _) | Change::Unset(name) | Change::Rename(_, name, _)) = &change;
            if let Ok(dir) = self.dir(dir) {
                dir.pending.retain(|earlier| !earlier.leads_to(name));
                change.apply(&mut dir.durable);
            }
        }
    }

    pub(super) fn remove(&mut self, path: &Path) -> io::Result<()> {
        match self.find(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            Err(error) => Err(error),
            Ok(_) => {
                let (dir, name) = self.parent(path)?;
                self.dir(dir)?.change(Change::Unset(name));
                Ok(())
            }
        }
    }

    pub(super) fn sync_dir(&mut self, path: &Path) -> io::Result<()> {
        let dir = self.find(path)?;
        self.persist_moves(|halves| halves.iter().any(|(changed, _)| *changed == dir));
        let dir = self.dir(dir)?;
        dir.pending.clear();
        if dir.durable != dir.live {
            dir.durable.clone_from(&dir.live);
        }
        self.free_unlinked();
        Ok(())
    }

    pub(super) fn file(&mut self, inode: Inode) -> io::Result<&mut Image> {
        match self.nodes.get_mut(&inode) {
            Some(Node::File(image)) => Ok(image),
            Some(Node::Dir(_)) => Err(io::ErrorKind::IsADirectory.into()),
            None => Err(io::ErrorKind::NotFound.into()),
        }
    }

    pub(super) fn finish_sync(&mut self, inode: Inode, point: SyncPoint) {
        // A file that was removed during its sync can be ignored.
        if let Some(Node::File(image)) = self.nodes.get_mut(&inode) {
            image.finish_sync(point);
        }
    }

    /// Creates a file with these contents, durably.
    pub(super) fn leave(&mut self, path: &Path, bytes: &[u8]) -> io::Result<()> {
        let inode = self.create(path)?;
        let file = self.file(inode)?;
        file.write(0, bytes);
        let point = file.begin_sync();
        file.finish_sync(point);
        self.sync_dir(path.parent().unwrap_or(Path::new("/")))
    }

    /// Durably adds the files of `other` that this file system does not have.
    pub(super) fn add_missing(&mut self, mut other: SimFilesystem) -> io::Result<()> {
        for path in other.durable_files() {
            if self.find(&path).is_err() {
                self.create_dir(path.parent().unwrap_or(&path))?;
                let (from, to) = (other.open(&path)?, self.create(&path)?);
                std::mem::swap(self.file(to)?, other.file(from)?);
                path.ancestors().skip(1).try_for_each(|dir| self.sync_dir(dir))?;
            }
        }
        Ok(())
    }

    /// The size of the files that have a name or are open.
    pub(super) fn used_bytes(&self) -> u64 {
        let open = self.open_files.iter().filter(|(_, open)| open.strong_count() > 0);
        let mut used: BTreeSet<Inode> = open.map(|(inode, _)| *inode).collect();
        for node in self.nodes.values() {
            if let Node::Dir(dir) = node {
                used.extend(dir.live.values());
            }
        }
        let length = |inode| {
            if let Some(Node::File(image)) = self.nodes.get(inode) { image.length() as u64 } else { 0 }
        };
        used.iter().map(length).sum()
    }

    /// The paths of all files that would be found after a crash.
    pub(super) fn durable_files(&self) -> Vec<PathBuf> {
        let mut found = Vec::new();
        let mut open = vec![(PathBuf::from("/"), ROOT)];
        while let Some((path, inode)) = open.pop() {
            match &self.nodes[&inode] {
                Node::File(_) => found.push(path),
                Node::Dir(dir) => {
                    open.extend(dir.durable.iter().map(|(name, inode)| (path.join(name), *inode)));
                }
            }
        }
        found
    }

    /// Simulates a power failure. The surviving state becomes both live and durable.
    pub(super) fn lose_power(&mut self, stream: &mut Stream) {
        let survival = Survival::draw(stream);
        self.keep(stream, survival);
    }

    /// Like `lose_power`, with a chosen `survival`.
    pub(super) fn keep(&mut self, stream: &mut Stream, survival: Survival) {
        self.open_files.clear();
        self.persist_moves(|_| survival.keeps(stream));
        self.moves.clear();
        for node in self.nodes.values_mut() {
            match node {
                Node::File(image) => image.lose_power(stream, survival),
                Node::Dir(dir) => {
                    for change in std::mem::take(&mut dir.pending) {
                        if survival.keeps(stream) {
                            change.apply(&mut dir.durable);
                        }
                    }
                    dir.live.clone_from(&dir.durable);
                }
            }
        }
        self.free_unlinked();
    }

    /// Frees the inodes that are not open and have no live, durable or pending directory entry.
    fn free_unlinked(&mut self) {
        let open = self.open_files.iter().filter(|(_, open)| open.strong_count() > 0);
        let mut named: Vec<Inode> = open.map(|(inode, _)| *inode).chain([ROOT]).collect();
        for node in self.nodes.values() {
            let Node::Dir(dir) = node else { continue };
            named.extend(dir.live.values().chain(dir.durable.values()));
            named.extend(dir.pending.iter().filter_map(|change| match change {
                Change::Set(_, inode) | Change::Rename(_, _, inode) => Some(*inode),
                Change::Unset(_) => None,
            }));
        }
        named.sort();
        self.nodes.retain(|inode, _| named.binary_search(inode).is_ok());
    }

    fn add(&mut self, dir: Inode, name: String, node: Node) -> io::Result<Inode> {
        let inode = self.next;
        self.next += 1;
        self.nodes.insert(inode, node);
        self.dir(dir)?.change(Change::Set(name, inode));
        Ok(inode)
    }

    fn dir(&mut self, inode: Inode) -> io::Result<&mut Directory> {
        match self.nodes.get_mut(&inode) {
            Some(Node::Dir(dir)) => Ok(dir),
            Some(Node::File(_)) => Err(io::ErrorKind::NotADirectory.into()),
            None => Err(io::ErrorKind::NotFound.into()),
        }
    }

    fn find(&mut self, path: &Path) -> io::Result<Inode> {
        let mut inode = ROOT;
        for name in names(path) {
            inode = *self.dir(inode)?.live.get(name).ok_or(io::ErrorKind::NotFound)?;
        }
        Ok(inode)
    }

    fn parent(&mut self, path: &Path) -> io::Result<(Inode, String)> {
        let name = names(path).next_back().ok_or(io::ErrorKind::InvalidInput)?.to_owned();
        let dir = self.find(path.parent().unwrap_or(Path::new("")))?;
        self.dir(dir).map(|_| (dir, name))
    }
}

/// Splits a path into names. `Path::components` would take several percent of a run's time.
pub(super) fn names(path: &Path) -> impl DoubleEndedIterator<Item = &str> {
    path.to_str()
        .expect("simulated paths are UTF-8")
        .split('/')
        .filter(|name| !matches!(*name, "" | "." | ".."))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::random::Seed;

    /// Returns the distinct listings of the root directory that a crash can leave, over many seeds.
    fn outcomes(change: impl Fn(&mut SimFilesystem)) -> Vec<Vec<String>> {
        let mut seen = BTreeSet::new();
        for seed in 0..200 {
            let mut filesystem = SimFilesystem::new();
            change(&mut filesystem);
            filesystem.lose_power(&mut Seed(seed).stream("crash"));
            seen.insert(filesystem.list(Path::new("/")).unwrap());
        }
        seen.into_iter().collect()
    }

    #[test]
    fn new_file_is_durable_only_after_directory_sync() {
        let create = |filesystem: &mut SimFilesystem| _ = filesystem.create(Path::new("/a")).unwrap();
        assert_eq!(outcomes(create), [vec![], vec!["a".to_owned()]]);
        let durable = |filesystem: &mut SimFilesystem| {
            create(filesystem);
            filesystem.sync_dir(Path::new("/")).unwrap();
        };
        assert_eq!(outcomes(durable), [vec!["a".to_owned()]]);
    }

    #[test]
    fn rename_is_atomic_across_crash() {
        let rename = |filesystem: &mut SimFilesystem| {
            filesystem.create(Path::new("/old")).unwrap();
            filesystem.sync_dir(Path::new("/")).unwrap();
            filesystem.rename(Path::new("/old"), Path::new("/new")).unwrap();
        };
        assert_eq!(outcomes(rename), [vec!["new".to_owned()], vec!["old".to_owned()]]);
    }

    #[test]
    fn unsynced_removal_may_be_lost() {
        let remove = |filesystem: &mut SimFilesystem| {
            filesystem.create(Path::new("/a")).unwrap();
            filesystem.sync_dir(Path::new("/")).unwrap();
            filesystem.remove(Path::new("/a")).unwrap();
        };
        assert_eq!(outcomes(remove), [vec![], vec!["a".to_owned()]]);
    }
}
