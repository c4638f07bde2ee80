//! The final phase of a run whose only remaining member was salvaged and has no peer. The member must
//! recreate files that are removed while it runs, and a lost WAL entry must not affect any other write.

use super::Run;
use super::corruption::{KEYS, key, value};
use crate::check::Promise;
use crate::cluster::SalvagePlan;
use crate::disk::{DamagedFile, Flaw};
use crate::random::Stream;
use crate::workload::client::put;
use detcd_engine::probe;
use detcd_engine::request::Request;
use server_sim::member::salvage::OnLostEntry;

/// The numbers of the keys that this phase writes. Their values occur nowhere else.
const NEW_KEYS: std::ops::Range<usize> = 100..104;

impl Run {
    pub(super) async fn last_copy_survives(&self, place: usize) -> Result<(), String> {
        let mut stream = self.swarm.seed.stream("last copy");
        for number in NEW_KEYS {
            self.must_succeed(place, Request::Put(put(&key(number), value(number)))).await?;
        }
        let lost = match stream.happens(500_000) {
            true => self.remove_files_and_stop(place, &mut stream).await.map(|()| None)?,
            false => Some(self.skip_lost_entry(place, &mut stream).await?),
        };
        self.must_succeed(place, Request::Put(put(&key(KEYS), value(KEYS)))).await?;
        for number in (0..KEYS).chain(NEW_KEYS).filter(|number| Some(*number) != lost) {
            self.must_read(place, number).await?;
        }
        Ok(())
    }

    async fn remove_files_and_stop(&self, place: usize, stream: &mut Stream) -> Result<(), String> {
        let (cluster, machine) = (&self.cluster, self.cluster.machine(place));
        let kinds = [DamagedFile::Index, DamagedFile::Snapshot, DamagedFile::Log, DamagedFile::Meta];
        machine.remove_all(stream.pick(&kinds));
        probe!("files_removed_under_lone_member");
        cluster.stop(place);
        let is_up = || cluster.member(place).map(|_| format!("member {place} did not stop"));
        self.until(Promise::Progress, is_up).await?;
        machine.lose_power();
        cluster.start(place);
        Ok(())
    }

    /// Returns the key whose write may be lost.
    async fn skip_lost_entry(&self, place: usize, stream: &mut Stream) -> Result<usize, String> {
        let lost = NEW_KEYS.start + stream.index(NEW_KEYS.len() - 1);
        self.cluster.abort(place);
        self.cluster.machine(place).corrupt_copies("wal", &value(lost), Flaw::FlippedBit);
        self.cluster.salvage(place, SalvagePlan::draw(stream, None, OnLostEntry::Skip)).await?;
        Ok(lost)
    }
}
