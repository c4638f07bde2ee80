//! Reloads values from files when they change, so that certificates and keys can be rotated without a restart.
//!
//! Files are polled, not watched, because Kubernetes updates them by swapping a symlink to another directory. If
//! the new files are invalid, the previous value stays in use and one warning is logged per change.

use std::convert::Infallible;
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, SystemTime};
use tracing::{info, warn};

/// Between two looks at the files. etcd reads certificates at each handshake.
const LOOK_AGAIN: Duration = Duration::from_secs(1);

/// See the module.
pub struct FromFiles<T, E> {
    /// What they are to the reader of a log.
    kind: &'static str,
    files: Vec<PathBuf>,
    read: Box<dyn Fn() -> Result<T, E> + Send + Sync>,
    current: Mutex<Current<T>>,
}

struct Current<T> {
    made: Arc<T>,
    stamps: Vec<Stamp>,
    /// Why the last read failed. It is retried, because the cause (permissions, descriptors) may be outside the file.
    failure: Option<String>,
}

/// What says that a file is still the same: when it was written, how long it is, which file it is. `None`: not there.
type Stamp = Option<(SystemTime, u64, u64)>;

impl<T: Send + Sync + 'static, E: fmt::Display + 'static> FromFiles<T, E> {
    /// Reads the files for the first time. `read` reads them all.
    pub fn new(
        kind: &'static str,
        files: Vec<PathBuf>,
        read: impl Fn() -> Result<T, E> + Send + Sync + 'static,
    ) -> Result<FromFiles<T, E>, E> {
        // Before they are read: a change meanwhile is found at the next look.
        let stamps = stamps(&files);
        let made = Arc::new(read()?);
        Ok(FromFiles {
            kind,
            files,
            read: Box::new(read),
            current: Mutex::new(Current { made, stamps, failure: None }),
        })
    }

    /// What was made of them last.
    pub fn current(&self) -> Arc<T> {
        Arc::clone(&self.lock().made)
    }

    /// Looks at the files for as long as it is polled; where there are none, there is nothing to do.
    pub async fn keep_current(self: Arc<Self>) {
        if !self.files.is_empty() {
            poll(self, |files| _ = files.look()).await;
        }
    }

    /// Why the files, as they are now, cannot be used.
    pub(crate) fn failure(&self) -> Option<String> {
        self.lock().failure.clone()
    }

    pub fn files(&self) -> &[PathBuf] {
        &self.files
    }

    /// Reads the files again if one has changed or the last read failed. Returns whether the value was replaced.
    pub fn look(&self) -> bool {
        let stamps = stamps(&self.files);
        let has_changed = self.lock().stamps != stamps;
        if !has_changed && self.lock().failure.is_none() {
            return false;
        }
        let read = (self.read)().map_err(|error| error.to_string());
        let mut current = self.lock();
        current.stamps = stamps;
        let previous_failure = current.failure.take();
        match read {
            Ok(made) => {
                current.made = Arc::new(made);
                info!(files = ?self.files, "loaded changed {} files", self.kind);
            }
            Err(error) => {
                if has_changed || previous_failure.as_ref() != Some(&error) {
                    warn!(%error, "cannot use changed {} files; keeping the previous ones", self.kind);
                }
                current.failure = Some(error);
            }
        }
        current.failure.is_none()
    }

    fn lock(&self) -> MutexGuard<'_, Current<T>> {
        self.current.lock().expect("no panic while it is held")
    }
}

/// Without what was made of them, which may be secret.
impl<T, E> fmt::Debug for FromFiles<T, E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} of {:?}", self.kind, self.files)
    }
}

/// Calls `reload` once per interval, on a thread that may block.
pub async fn poll<T: Send + Sync + 'static>(owner: Arc<T>, reload: fn(&T)) {
    every_second(move || reload(&owner)).await;
}

/// Calls `work` for as long as this future exists. It has its own thread, which costs one wake-up where a blocking task costs three.
#[doc(hidden)]
pub async fn every_second(mut work: impl FnMut() + Send + 'static) {
    let (_running, dropped) = mpsc::channel::<Infallible>();
    let repeat = move || {
        while dropped.recv_timeout(LOOK_AGAIN) == Err(RecvTimeoutError::Timeout) {
            work();
        }
    };
    if let Err(error) = std::thread::Builder::new().name("reload".to_owned()).spawn(repeat) {
        warn!(%error, "cannot start a thread, so changed certificates and limits need a restart");
    }
    std::future::pending().await
}

fn stamps(files: &[PathBuf]) -> Vec<Stamp> {
    files.iter().map(|path| stamp(path)).collect()
}

fn stamp(path: &Path) -> Stamp {
    use std::os::unix::fs::MetadataExt;
    let metadata = std::fs::metadata(path).ok()?;
    Some((metadata.modified().ok()?, metadata.len(), metadata.ino()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failed_read_is_retried_without_file_change() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let results = Mutex::new([Ok(1), Err("permission denied"), Ok(2)].into_iter());
        let read = move || results.lock().unwrap().next().expect("no further read");
        let files = FromFiles::new("test", vec![file.path().to_owned()], read).unwrap();
        std::fs::write(&file, "renewed").unwrap();
        let seen = [(); 3].map(|()| (files.look(), *files.current()));
        assert_eq!(seen, [(false, 1), (true, 2), (false, 2)]);
    }
}
