//! The marker file of a restored cluster's standby, in which the engine holds leases until applications use them.

use detcd_member::disk::durable;
use detcd_member::handle::MemberHandle;
use detcd_net::dial::DialPeers;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;
use tracing::{info, warn};

/// Metadata of the calls of `detcd migrate`, `verify` and `backup`, which do not count as an application's.
pub const MIGRATION: &str = detcd_member::grpc::MIGRATION;
/// Where the peer port reports `State::name`, for members of release bfecb36e.
pub const PATH: &str = "/standby";

/// An empty file in the data directory, so that the standby survives a restart.
const MARKER: &str = detcd_member::member::recover::swap::STANDBY;
const POLL_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum State {
    Idle,
    /// No longer reported.
    Reading,
    Off,
}

impl State {
    pub fn name(self) -> &'static str {
        match self {
            State::Idle => "idle",
            State::Reading => "reading",
            State::Off => "off",
        }
    }
}

#[derive(Debug)]
pub struct Standby(MemberHandle);

/// Marks a newly restored data directory.
pub fn mark(data_dir: &Path) -> io::Result<()> {
    durable::mark(&data_dir.join(MARKER)).map(drop)
}

/// Whether a member starts on standby.
#[doc(hidden)]
pub fn is_marked(data_dir: &Path) -> bool {
    data_dir.join(MARKER).exists()
}

impl Standby {
    /// Removes the marker when the member's standby ends.
    pub fn start(data_dir: &Path, member: &MemberHandle, _: &Arc<DialPeers>) -> Arc<Standby> {
        if is_marked(data_dir) {
            tokio::spawn(unmark_at_end(data_dir.join(MARKER), member.clone()));
        }
        Arc::new(Standby(member.clone()))
    }

    pub fn state(&self) -> State {
        if self.0.standby() == Some(true) { State::Idle } else { State::Off }
    }
}

async fn unmark_at_end(marker: PathBuf, member: MemberHandle) {
    info!("restored cluster is on standby; its leases do not expire until clients use them");
    loop {
        match member.standby() {
            None => return,
            Some(true) => sleep(POLL_INTERVAL).await,
            Some(false) => break,
        }
    }
    match fs::remove_file(&marker) {
        Ok(()) => info!("standby ended; leases expire normally"),
        Err(error) => {
            warn!(file = %marker.display(), %error, "standby ended, but will resume after a restart; remove the file")
        }
    }
}
