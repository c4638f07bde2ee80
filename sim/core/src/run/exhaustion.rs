//! A final phase: the disks or the memory budgets of all members fill up. After the documented remedy, a put
//! must succeed.
//!
//! The sizes are those of a member with a 1 GiB budget and a 360 MiB volume, divided by 1024.

use super::Run;
use crate::check::Promise;
use crate::clock::simulated_now;
use crate::cluster::Sizes;
use crate::workload::client::put;
use crate::workload::keys::everything;
use bytes::Bytes;
use detcd_engine::request::{
    AlarmKind, AlarmRequest, CompactRequest, DeleteRangeRequest, Reply, Request, RequestError, Response,
};
use detcd_engine::simulation::{Tunable, retune};
use detcd_engine::watch::{WatchCreate, WatchInput};
use madsim::time::sleep;
use server_sim::handle::WatchStream;
use std::collections::BTreeSet;
use std::time::Duration;

const RUNS_PER_MILLION: u32 = 80_000;
const SIZES: Sizes = Sizes { memory_budget_bytes: 1024 * 1024, wal_segment_bytes: 64 * 1024 };
const FREE_BYTES: [u64; 3] = [300 * 1024, 360 * 1024, 500 * 1024];
const PUT_BYTES: usize = 600;
/// The maximum number of puts with large keys. At least twice as many as the index holds.
const LARGE_KEYS_MAX: usize = 2000;
/// The maximum number of puts with large values. Twice as many as a disk holds after freeing a WAL segment of
/// the earlier phases, which can be 1 MiB.
const LARGE_VALUES_MAX: usize = 5000;
const CATCH_UP_TIME: Duration = Duration::from_secs(3);
/// The delay before an operator or a client retries a request.
const RETRY_AFTER: Duration = Duration::from_millis(500);

impl Run {
    /// Runs this phase if the run selects it, and returns whether it ran.
    pub(super) async fn remedy_frees_space(&self) -> Result<bool, String> {
        let (mut stream, size) = (self.swarm.seed.stream("exhaustion"), self.cluster.data_members());
        if !stream.happens(RUNS_PER_MILLION) || !self.is_intact() {
            return Ok(false);
        }
        self.restart_with_small_sizes().await?;
        let is_disk_limited = stream.happens(700_000);
        if is_disk_limited {
            let free_bytes = stream.pick(&FREE_BYTES);
            (0..size).for_each(|place| self.cluster.machine(place).limit_free_space(free_bytes));
        }
        let place = stream.index(size);
        let first_revision =
            self.must_succeed(place, Request::Put(put(&"space".into(), Bytes::new()))).await?.revision;
        self.fill(place, is_disk_limited).await?;
        let mut rescued = BTreeSet::new();
        self.rescue_stuck_members(&mut rescued).await?;
        if stream.happens(300_000) {
            self.restart(stream.index(size));
        }
        let _stalled = if stream.happens(500_000) { self.stalled_watch(place, first_revision) } else { None };
        // Keep checking for stuck members. If the last put filled a WAL, the member gets stuck only when it
        // tries to append the deletes.
        let rescue = async {
            loop {
                self.rescue_stuck_members(&mut rescued).await?;
            }
        };
        tokio::select! {
            biased;
            applied = self.apply_remedy(stream.index(size)) => applied?,
            failed = rescue => return failed,
        }
        self.rescue_stuck_members(&mut rescued).await?;
        for _ in 0..2 {
            for place in 0..size {
                self.must_succeed(place, Request::Put(put(&"space".into(), vec![b'v'; PUT_BYTES].into())))
                    .await?;
            }
            (0..size).for_each(|place| self.restart(place));
        }
        Ok(true)
    }

    /// Restarts all members with `SIZES`, and deletes all keys.
    pub(super) async fn restart_with_small_sizes(&self) -> Result<(), String> {
        for tunable in [Tunable::WriteBufferBytes, Tunable::StorageChunkBytes, Tunable::SmallFilesMax] {
            retune(tunable, None);
        }
        self.cluster.set_sizes(SIZES);
        (0..self.cluster.size()).for_each(|place| self.restart(place));
        self.make_steady().await?;
        // Data left by the earlier phases would distort the proportions.
        self.apply_remedy(0).await
    }

    /// Writes large values, or else large keys, until there is no space.
    async fn fill(&self, place: usize, has_large_values: bool) -> Result<(), String> {
        let member = self.cluster.handle(place).expect("it has just served a put");
        let puts_max = if has_large_values { LARGE_VALUES_MAX } else { LARGE_KEYS_MAX };
        for number in 0..puts_max {
            let (key, padding) = (format!("space/{number}"), "x".repeat(PUT_BYTES));
            let (key, value) =
                if has_large_values { (key, padding) } else { (key + &padding, String::new()) };
            if member
                .request(Request::Put(put(&key.into(), value.into())), false)
                .await
                .is_err_and(|error| error == RequestError::NoSpace)
            {
                return Ok(());
            }
        }
        Err(Promise::Answers
            .broken(format!("{puts_max} puts exceeded a limit, and none was rejected for that")))
    }

    /// Adds disk space to members whose WAL filled up while a quorum still had space. They cannot receive the
    /// deletes, so this is the documented remedy.
    async fn rescue_stuck_members(&self, rescued: &mut BTreeSet<usize>) -> Result<(), String> {
        let (size, newest) = (self.cluster.size(), self.cluster.agreement().newest());
        sleep(CATCH_UP_TIME).await;
        // A member that has restarted in this state may never open its client port.
        let is_stuck = |place: &usize| {
            self.cluster.machine(*place).has_failed()
                && self.cluster.member(*place).is_some_and(|member| member.status().applied < newest)
        };
        rescued.extend((0..self.cluster.data_members()).filter(is_stuck));
        if size - rescued.len() <= size / 2 {
            return Err(Promise::Progress
                .broken(format!("puts filled the WAL of members {rescued:?}, so no quorum can delete")));
        }
        rescued.iter().for_each(|place| self.cluster.machine(*place).limit_free_space(u64::from(u32::MAX)));
        Ok(())
    }

    /// Opens a watcher at a past revision whose client never reads.
    fn stalled_watch(&self, place: usize, start_revision: i64) -> Option<WatchStream> {
        let stream = self.cluster.handle(place)?.open_watch(false);
        let (progress_notify, no_put, no_delete, prev_kv, fragment) = Default::default();
        let (id, range) = (None, everything());
        let create =
            WatchCreate { id, range, start_revision, progress_notify, no_put, no_delete, prev_kv, fragment };
        stream.send(WatchInput::Create(create));
        Some(stream)
    }

    /// Applies the remedy from docs/maintenance.md: delete, compact and disarm.
    async fn apply_remedy(&self, place: usize) -> Result<(), String> {
        let delete = Request::DeleteRange(DeleteRangeRequest { range: everything(), prev_kv: false });
        let revision = self.must_succeed(place, delete).await?.revision;
        if self.cluster.handle(place).is_none_or(|member| member.status().compacted_revision < revision) {
            self.must_succeed(place, Request::Compact(CompactRequest { revision, physical: true })).await?;
        }
        let list = Request::Alarm(AlarmRequest::List(Some(AlarmKind::NoSpace)));
        let Response::Alarm(alarms) = self.must_succeed(place, list).await?.response else {
            unreachable!("it is a list of alarms")
        };
        for alarm in alarms {
            self.must_succeed(place, Request::Alarm(AlarmRequest::Deactivate(alarm))).await?;
        }
        Ok(())
    }

    /// Retries a request until it succeeds, for at most the recovery time.
    pub(super) async fn must_succeed(&self, place: usize, request: Request) -> Result<Reply, String> {
        let deadline = simulated_now() + self.recovery();
        loop {
            let error = match self.cluster.handle(place) {
                Some(member) => match member.request(request.clone(), false).await {
                    Ok(reply) => return Ok(reply),
                    Err(error) => error,
                },
                None => RequestError::Stopped,
            };
            if simulated_now() > deadline {
                let how = format!("during or after the documented remedy, member {place} responded: {error}");
                return Err(Promise::Progress.broken(how));
            }
            sleep(RETRY_AFTER).await;
        }
    }
}
