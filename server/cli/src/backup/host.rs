//! The clocks, output and temporary files of this process, as the archive library uses them.

use crate::remote::progress::Progress;
use async_trait::async_trait;
use detcd_archive::{Clock, Reporter, Scratch};
use std::fs::File;
use std::io;
use std::path::Path;
use std::sync::Mutex;
use std::time::{Duration, Instant};
use tempfile::NamedTempFile;

pub(super) struct Host {
    started_at: Instant,
    progress: Mutex<Progress>,
}

impl Host {
    pub(super) fn new() -> Host {
        Host { started_at: Instant::now(), progress: Mutex::new(Progress::new()) }
    }
}

pub(super) fn wall_ms() -> i64 {
    chrono::Utc::now().timestamp_millis()
}

#[async_trait]
impl Clock for Host {
    fn wall_ms(&self) -> i64 {
        wall_ms()
    }

    fn monotonic_ms(&self) -> i64 {
        self.started_at.elapsed().as_millis() as i64
    }

    async fn sleep(&self, duration_ms: i64) {
        tokio::time::sleep(Duration::from_millis(duration_ms.max(0).unsigned_abs())).await;
    }
}

impl Reporter for Host {
    fn say(&self, text: &str) {
        self.progress.lock().expect("no panic while it is held").say(text);
    }

    fn progress(&self, text: &dyn Fn() -> String) {
        self.progress.lock().expect("no panic while it is held").update(text);
    }
}

/// Files in this directory that only their owner can read, and that are removed when they are dropped.
pub(super) struct TempFiles<'a>(pub(super) &'a Path);

impl Scratch for TempFiles<'_> {
    type Working = File;
    type Output = NamedTempFile;

    fn working(&self) -> io::Result<File> {
        tempfile::tempfile_in(self.0)
            .map_err(|error| io::Error::other(format!("{}: {error}", self.0.display())))
    }

    fn output(&self) -> io::Result<NamedTempFile> {
        NamedTempFile::with_prefix_in("detcd-restore-", self.0)
    }
}

/// Files in this directory that have no name, so that not even a killed process leaves one.
pub(super) struct UnnamedFiles<'a>(pub(super) &'a Path);

impl Scratch for UnnamedFiles<'_> {
    type Working = File;
    type Output = File;

    fn working(&self) -> io::Result<File> {
        TempFiles(self.0).working()
    }

    fn output(&self) -> io::Result<File> {
        self.working()
    }
}
