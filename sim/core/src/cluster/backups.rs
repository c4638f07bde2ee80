//! Backup and restore. An operator saves a member's state during faults, like `etcdctl snapshot save`, and
//! restores a new cluster from the file, like `detcd restore` on each member.

use super::Cluster;
use crate::check::Promise;
use crate::saved_file::SavedFile;
use detcd_engine::request::RequestError;
use madsim::time::sleep;
use server_sim::disk::Disk;
use server_sim::grpc::Backup;
use server_sim::handle::MemberHandle;
use server_sim::member::{self, MemberConfig, StartError};
use std::sync::Arc;
use std::time::Duration;

/// The time to transfer one backup message to the client.
const MESSAGE_DELAY: Duration = Duration::from_millis(1);

/// Describes how a new cluster is restored from a backup.
#[derive(Clone, Debug)]
pub struct Restoration {
    /// The backup file.
    pub file: SavedFile,
    /// `--bump-revision`, or 0 for none.
    pub bump: u64,
    /// How many machines it is restored on. The others start empty.
    pub machines: usize,
    /// The new cluster has the old one's `--initial-cluster-token`, and therefore its IDs.
    pub keeps_token: bool,
}

impl Restoration {
    /// Runs `detcd restore`, unless the member already has a directory. A power failure can interrupt it at
    /// any point, and the next start then runs it again.
    pub(super) async fn found(
        &self,
        config: MemberConfig,
        disk: Arc<dyn Disk>,
        seed: u64,
    ) -> Result<(), StartError> {
        let read = self.file.paged_contents().and_then(|(mut contents, values)| {
            if self.bump > 0 {
                contents.bump(self.bump)?;
            }
            Ok((contents.into_state(&config.initial_cluster)?, values))
        });
        let (state, values) = read.unwrap_or_else(|why| panic!("{}", Promise::Backups.broken(why)));
        match member::found_paged(config, (state, &mut values.into_iter().map(Ok)), disk, seed).await {
            Err(StartError::IsBegun { .. }) => Ok(()),
            other => other,
        }
    }
}

impl Cluster {
    /// Saves a backup of a member. If the member fails meanwhile, no file is saved.
    pub(crate) async fn back_up(self, place: usize) {
        let Some(member) = self.handle_for_clients(place) else { return };
        let revision_before = member.status().revision;
        let boot = self.boots(place);
        let bytes = match save(member).await {
            Ok(bytes) => bytes,
            // Clients do not call a member whose memory is corrupt, so this error is a bug.
            Err(RequestError::Corrupt) => {
                panic!("{}", Promise::Backups.broken("a member says that it has none"))
            }
            Err(_) => return,
        };
        if self.handle(place).is_none() || self.boots(place) != boot {
            return;
        }
        self.trace().event("operator", format_args!("has saved {} bytes of m{place}", bytes.len()), &[]);
        let file = SavedFile { revision_before, bytes };
        self.0.saved_files.lock().expect("no panic while it is held").push(file);
    }

    /// The files that were saved, oldest first.
    pub fn saved_files(&self) -> Vec<SavedFile> {
        self.0.saved_files.lock().expect("no panic while it is held").clone()
    }
}

async fn save(member: MemberHandle) -> Result<Vec<u8>, RequestError> {
    let mut backup = Backup::begin(member).await?;
    let mut bytes = Vec::new();
    while let Some(message) = backup.next().await? {
        bytes.extend_from_slice(&message.blob);
        sleep(MESSAGE_DELAY).await;
    }
    Ok(bytes)
}
