//! Observes the cluster's revision once a second, and keeps the timeline in a file.

use crate::callers::Proof;
use crate::clock::{next_multiple, steady_ms, unix_ms};
use crate::disk::Disk;
use crate::handle::MemberHandle;
use crate::observation::timeline::{BYTES_MAX, NAME, Timeline};
use crate::storage::at_rest::FilesAtRest;
use detcd_engine::request::Request;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

const OBSERVE_MS: u64 = 1000;
/// The retry interval until the first observation, which should precede the first write if possible.
const FIRST_RETRY_MS: u64 = 50;
const SAVE_MS: u64 = 30_000;

/// Updates the member's timeline and saves it periodically.
#[derive(Debug)]
pub struct Timekeeper {
    member: MemberHandle,
    disk: Arc<dyn Disk>,
    path: PathBuf,
}

impl Timekeeper {
    /// Loads the timeline from its file. An unusable file is ignored.
    pub async fn load(member: &MemberHandle, files: FilesAtRest) -> Timekeeper {
        let member = member.on_behalf_of(Proof::OfTheProcess).for_migration();
        let keeper = Timekeeper { member, disk: files.disk, path: files.snap.with_file_name(NAME) };
        match keeper.read().await {
            Ok(timeline) => *keeper.member.diagnostics.timeline() = timeline,
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => {
                tracing::warn!(path = %keeper.path.display(), %error, "ignoring the recorded times of revisions")
            }
        }
        keeper
    }

    async fn read(&self) -> io::Result<Timeline> {
        let bytes = self.disk.open(&self.path).await?.read_at(0, BYTES_MAX).await?;
        Timeline::decode(&bytes, steady_ms(), unix_ms()).map_err(io::Error::other)
    }

    /// Records the revision and saves the timeline periodically, until the future is dropped.
    pub async fn run(&self) {
        if self.member.me.is_witness() {
            return std::future::pending().await;
        }
        let clock = &self.member.clock;
        let (mut save_at, mut saved) = (clock.now().plus_ms(SAVE_MS), None);
        while !self.observe().await {
            clock.sleep_until(clock.now().plus_ms(FIRST_RETRY_MS)).await;
        }
        loop {
            clock.sleep_until(next_multiple(clock.now(), OBSERVE_MS)).await;
            self.observe().await;
            let current = Some((self.member.status().revision, self.member.diagnostics.timeline().backup_ms));
            if current != saved && clock.now() >= save_at {
                self.save().await;
                (save_at, saved) = (clock.now().plus_ms(SAVE_MS), current);
            }
        }
    }

    /// Records the current revision, and returns whether that succeeded. Uses a linearizable read, because
    /// this member may be lagging.
    async fn observe(&self) -> bool {
        let (member, began_ms) = (&self.member, steady_ms());
        let is_current = member.status().is_ready
            && member.request(Request::MemberList { linearizable: true }, true).await.is_ok();
        if is_current {
            let revision = member.status().revision;
            member.diagnostics.timeline().observe(revision, began_ms, steady_ms());
        }
        is_current
    }

    /// Writes the timeline to its file. Skips the fsync, which would delay the WAL, because losing the file
    /// is harmless.
    pub async fn save(&self) {
        let (bytes, tmp) = (
            self.member.diagnostics.timeline().encode(steady_ms(), unix_ms()),
            self.path.with_extension("tmp"),
        );
        let replace = async {
            self.disk.create(&tmp).await?.write_at(0, bytes).await?;
            self.disk.rename(&tmp, &self.path).await
        };
        if let Err(error) = replace.await {
            tracing::warn!(path = %self.path.display(), %error, "failed to save the times of revisions");
        }
    }
}
