//! An archive in a local directory. Only its owner can read what is written there.

use async_trait::async_trait;
use bytes::Bytes;
use detcd_archive::{Object, Storage, StorageError, Upload};
use detcd_member::disk::durable::{self, Existing, create_dirs, parent};
use rustix::io::Errno;
use std::fs::{self, File, Permissions, TryLockError};
use std::io::{self, ErrorKind, Write};
use std::ops::Range;
use std::os::unix::fs::{FileExt, MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use tempfile::{NamedTempFile, TempPath};

/// In the name of a file that is being written.
const STAGING_MARK: char = '#';

pub(super) struct Directory {
    root: PathBuf,
    /// Keeps a second archiver out.
    _lock: Option<File>,
}

impl Directory {
    pub(super) fn open(root: &Path) -> Result<Directory, String> {
        match fs::read_dir(root) {
            Ok(_) => Ok(Directory { root: root.to_owned(), _lock: None }),
            Err(error) if error.kind() == ErrorKind::NotFound => Err("no such directory".to_owned()),
            Err(error) => Err(error.to_string()),
        }
    }

    pub(super) fn create(root: &Path) -> Result<Directory, String> {
        let lock = create_dirs(root).and_then(|()| File::open(root)).map_err(|error| error.to_string())?;
        match lock.try_lock() {
            Err(TryLockError::WouldBlock) => return Err("another archiver is running on it".to_owned()),
            // Without locks, as on some network file systems, the archivers' writes collide instead.
            locked => {
                tidy(&root.join("chains"), locked.is_ok(), 3);
                // Another archiver may run on a generation itself.
                let generations = read_dir(root).into_iter().flatten().map(|entry| entry.path());
                for dir in generations.filter(|dir| {
                    dir.file_name().is_some_and(|it| it.as_encoded_bytes().starts_with(b"restored-"))
                }) {
                    let lock = File::open(&dir).ok().filter(|lock| lock.try_lock().is_ok());
                    tidy(&dir.join("chains"), locked.is_ok() && lock.is_some(), 3);
                }
            }
        }
        Ok(Directory { root: root.to_owned(), _lock: Some(lock) })
    }
}

/// Makes the objects of earlier releases private, and removes what a crash left half written. Neither is essential.
fn tidy(path: &Path, is_locked: bool, depth: u32) {
    let Ok(metadata) = fs::symlink_metadata(path) else { return };
    if metadata.is_file()
        && path.file_name().is_some_and(|name| name.to_string_lossy().contains(STAGING_MARK))
    {
        if is_locked {
            _ = fs::remove_file(path);
        }
        return;
    }
    if !metadata.is_symlink() && metadata.mode() & 0o077 != 0 {
        _ = fs::set_permissions(path, Permissions::from_mode(metadata.mode() & 0o700));
    }
    if depth > 0 {
        fs::read_dir(path)
            .into_iter()
            .flatten()
            .flatten()
            .for_each(|entry| tidy(&entry.path(), is_locked, depth - 1));
    }
}

/// A file with mode 0600 beside `path`.
fn stage(path: &Path) -> io::Result<NamedTempFile> {
    create_dirs(parent(path))?;
    NamedTempFile::with_prefix_in(STAGING_MARK.to_string(), parent(path))
}

fn read_dir(dir: &Path) -> io::Result<Vec<fs::DirEntry>> {
    match fs::read_dir(dir) {
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {
            Ok(Vec::new())
        }
        entries => entries?.collect(),
    }
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> Result<T, StorageError> {
    let result =
        tokio::task::spawn_blocking(work).await.map_err(|error| StorageError::Other(error.to_string()))?;
    result.map_err(|error| match error.kind() {
        ErrorKind::NotFound => StorageError::NotFound,
        ErrorKind::AlreadyExists => StorageError::AlreadyExists,
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded => StorageError::Full(error.to_string()),
        ErrorKind::UnexpectedEof | ErrorKind::IsADirectory => StorageError::Unreadable(error.to_string()),
        _ if Errno::from_io_error(&error) == Some(Errno::IO) => StorageError::Unreadable(error.to_string()),
        ErrorKind::PermissionDenied => StorageError::Denied(error.to_string()),
        _ => StorageError::Other(error.to_string()),
    })
}

#[async_trait]
impl Storage for Directory {
    async fn dirs(&self, dir: &str) -> Result<Vec<String>, StorageError> {
        let dir = self.root.join(dir);
        blocking(move || {
            Ok(read_dir(&dir)?.iter().filter_map(|entry| entry.file_name().into_string().ok()).collect())
        })
        .await
    }

    async fn list(&self, dir: &str, after: &str) -> Result<Vec<Object>, StorageError> {
        let (dir, after) = (self.root.join(dir), after.to_owned());
        blocking(move || {
            let mut objects = Vec::new();
            for entry in read_dir(&dir)? {
                let Some(name) = entry.file_name().into_string().ok().filter(|name| *name >= after) else {
                    continue;
                };
                let metadata = match fs::metadata(entry.path()) {
                    Err(error) if error.kind() == ErrorKind::NotFound => continue,
                    metadata => metadata?,
                };
                let version = format!("{}-{}.{}", metadata.ino(), metadata.ctime(), metadata.ctime_nsec());
                objects.push(Object { name, size_bytes: metadata.len(), version });
            }
            Ok(objects)
        })
        .await
    }

    async fn get(&self, path: &str, range: Option<Range<u64>>) -> Result<Bytes, StorageError> {
        let path = self.root.join(path);
        blocking(move || {
            let Some(range) = range else { return fs::read(path).map(Bytes::from) };
            let mut bytes = vec![0; (range.end - range.start) as usize];
            File::open(path)?.read_exact_at(&mut bytes, range.start)?;
            Ok(bytes.into())
        })
        .await
    }

    async fn create(&self, path: &str, bytes: Bytes) -> Result<(), StorageError> {
        let path = self.root.join(path);
        blocking(move || {
            let mut file = stage(&path)?;
            file.write_all(&bytes)?;
            durable::publish(file.as_file(), file.path(), &path, Existing::Keep)
        })
        .await
    }

    async fn upload(&self, path: &str) -> Result<Box<dyn Upload>, StorageError> {
        let path = self.root.join(path);
        blocking(move || {
            let (file, staged) = stage(&path)?.into_parts();
            Ok(Box::new(StagedFile { file: Arc::new(file), staged: Mutex::new(Some(staged)), path }) as _)
        })
        .await
    }

    async fn delete(&self, paths: Vec<String>) -> Result<(), StorageError> {
        let paths: Vec<PathBuf> = paths.iter().map(|path| self.root.join(path)).collect();
        blocking(move || {
            for same_dir in paths.chunk_by(|one, other| one.parent() == other.parent()) {
                let removals = same_dir
                    .iter()
                    .map(fs::remove_file)
                    .chain(std::iter::once_with(|| durable::sync_name(&same_dir[0])));
                removals
                    .filter_map(Result::err)
                    .find(|error| error.kind() != ErrorKind::NotFound)
                    .map_or(Ok(()), Err)?;
                // These fail unless a whole chain has expired.
                let dir = parent(&same_dir[0]);
                _ = fs::remove_dir(dir).and_then(|()| fs::remove_dir(parent(dir)));
            }
            Ok(())
        })
        .await
    }

    async fn free_bytes(&self) -> Option<u64> {
        let root = self.root.clone();
        blocking(move || Ok(rustix::fs::statvfs(root)?))
            .await
            .ok()
            .map(|stats| stats.f_bavail * stats.f_frsize)
    }
}

struct StagedFile {
    file: Arc<File>,
    /// Dropping it removes the file.
    staged: Mutex<Option<TempPath>>,
    path: PathBuf,
}

impl StagedFile {
    fn take(&self) -> Option<TempPath> {
        self.staged.lock().expect("no panic while it is held").take()
    }
}

#[async_trait]
impl Upload for StagedFile {
    async fn put_part(&self, _: usize, offset: u64, bytes: Bytes) -> Result<(), StorageError> {
        let file = Arc::clone(&self.file);
        blocking(move || file.write_all_at(&bytes, offset)).await
    }

    /// It cannot be repeated, because a failed fsync may have dropped the data.
    async fn complete(&self) -> Result<(), StorageError> {
        let (file, path) = (Arc::clone(&self.file), self.path.clone());
        let staged = self.take().ok_or(StorageError::NotFound)?;
        blocking(move || durable::publish(&file, &staged, &path, Existing::Replace)).await
    }

    async fn abort(&self) {
        drop(self.take());
    }
}
