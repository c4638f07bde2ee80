//! `detcd util salvage --force-new-cluster` on one member, after all have been stopped.

use super::Cluster;
use crate::check::Promise;
use crate::random::Stream;
use bytes::Bytes;
use detcd_engine::{bbolt, probe};
use madsim::time::sleep;
use server_sim::disk::Disk;
use server_sim::member::salvage::{Backup, OnLostEntry, Salvage, SalvageError};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

/// The approximate number of disk operations in a salvage.
const OPERATIONS_MAX: u64 = 120;

#[derive(Clone, Copy)]
pub(crate) struct SalvagePlan<'a> {
    /// The number of disk operations after which the first attempt loses power, unless it has finished.
    operations: u64,
    backup: Option<&'a [u8]>,
    on_lost_entry: OnLostEntry,
}

impl<'a> SalvagePlan<'a> {
    pub(crate) fn draw(stream: &mut Stream, backup: Option<&'a [u8]>, on_lost_entry: OnLostEntry) -> Self {
        SalvagePlan { operations: stream.within(0..2 * OPERATIONS_MAX), backup, on_lost_entry }
    }
}

impl Cluster {
    /// Salvages a member and starts it. Returns the keys that were listed as lost.
    pub(crate) async fn salvage(&self, place: usize, plan: SalvagePlan<'_>) -> Result<Vec<Bytes>, String> {
        self.abort(place);
        (0..self.size()).for_each(|other| self.hold(other));
        let (machine, mut keys) = (self.machine(place), Vec::new());
        machine.interrupt_after(plan.operations);
        loop {
            let disk: Arc<dyn Disk> = Arc::new(machine.boot());
            let power_failed = async {
                while !machine.is_down() {
                    sleep(Duration::from_millis(10)).await;
                }
            };
            tokio::select! {
                biased;
                done = salvage(&disk, plan, &mut keys) => {
                    done.map_err(|error| Promise::Starts.broken(format!("a salvage failed: {error}")))?;
                    break machine.lose_power();
                }
                () = power_failed => {
                    probe!("salvage_interrupted");
                    machine.lose_power();
                }
            }
        }
        self.slot(place).is_salvaged = true;
        self.release(place);
        self.start(place);
        keys.dedup();
        Ok(keys)
    }
}

#[derive(Clone)]
struct Pages(Bytes);

impl bbolt::Source for Pages {
    type Error = std::convert::Infallible;

    fn read(&mut self, offset: u64, bytes: usize) -> Result<Vec<u8>, Self::Error> {
        Ok(self.0[offset as usize..][..bytes].to_vec())
    }
}

async fn salvage(
    disk: &Arc<dyn Disk>,
    SalvagePlan { backup, on_lost_entry, .. }: SalvagePlan<'_>,
    lost_keys: &mut Vec<Bytes>,
) -> Result<(), SalvageError> {
    let backup = backup.map(|file| Backup::open(Pages(Bytes::copy_from_slice(file)), file.len() as u64));
    let backups = backup.transpose().map_err(SalvageError::Backup)?.into_iter().collect();
    let salvage = Salvage::examine_with(disk, Path::new("/data"), backups, on_lost_entry, &|_, _| {}).await?;
    probe!("salvage_skipped_lost_entry", salvage.losses.later_entries > 0);
    lost_keys.extend(salvage.losses.keys.iter().map(|(key, _)| key.clone()));
    salvage.commit().await.map(drop)
}
