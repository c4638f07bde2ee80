//! Starts a process, and runs its member until it ends.

use super::replace::Replacement;
use super::supervise::{End, Ended};
use super::{Cluster, Up};
use crate::check::Promise;
use crate::clock::SimClock;
use crate::disk::Machine;
use crate::network::SimTransport;
use detcd_engine::probe;
use detcd_engine::simulation::memory;
use futures_util::future::OptionFuture;
use server_sim::handle::MemberHandle;
use server_sim::member::{Member, MemberError};
use server_sim::scrub;
use std::path::Path;
use std::sync::Arc;
use tokio::sync::oneshot;

const REPAIR_COUNTERS: [&str; 2] = ["detcd_repair_wals_total", "detcd_damaged_files_total"];

/// One run of the server on a machine.
pub(super) struct Process {
    pub(super) place: usize,
    pub(super) boot: u32,
    pub(super) clock: SimClock,
    pub(super) transport: SimTransport,
    pub(super) seed: u64,
    /// The number of frames that members had sent before it started.
    pub(super) frames: u64,
}

/// Whether a crash has left both the old WAL segments and the one that replaces them. The server leaves a gap
/// before the new segment, so that the next start repairs the WAL again.
fn is_wal_half_replaced(machine: &Machine) -> bool {
    let names = machine.names(Path::new("/data/member/wal"));
    let mut numbers = Vec::from_iter(
        names.iter().filter_map(|name| u64::from_str_radix(name.strip_suffix(".wal")?, 16).ok()),
    );
    numbers.sort_unstable();
    matches!(numbers[..], [.., old, new] if new > old + 1)
}

impl Cluster {
    /// Starts a machine that is down, unless it is lost or held.
    pub fn start(&self, place: usize) {
        let mut slot = self.slot(place);
        if slot.up.is_some() || slot.is_lost || slot.is_held || slot.replacement == Replacement::Vacant {
            return;
        }
        slot.boots += 1;
        // Reset memory corruption now, because a process without a data directory may wait a long time before
        // it starts a member.
        memory::renew(slot.id.0);
        probe!(
            "first_start_begun_again",
            slot.machine.names(Path::new("/data")).iter().any(|name| name == "member.tmp")
        );
        let boot = slot.boots;
        self.0.trace.ends(&slot.name, "down", format_args!("starts, boot {boot}"));
        let node = self.machine_for(place, &slot.name, boot);
        let clock = SimClock::start(slot.micros_per_second).with_busy_turn(self.0.busy_turn);
        if slot.machine.has_changed_volume() {
            self.0.network.close_connections_to(place);
        }
        let transport = self.0.network.attach(place, Arc::clone(&node));
        let seed = self.0.seed.stream(&format!("member/{place}/{boot}")).any();
        let (stop, stopped) = oneshot::channel();
        let (cluster, disk) = (self.clone(), Arc::new(slot.machine.boot()));
        let frames = self.0.agreement.raft().frames();
        let process = Process { place, boot, clock: clock.clone(), transport, seed, frames };
        let resumes_wal_replacement = is_wal_half_replaced(&slot.machine);
        node.spawn(async move {
            let end = match Box::pin(cluster.launch(&process, disk)).await {
                Ok(member) => {
                    probe!("wal_replacement_resumed", resumes_wal_replacement);
                    if !resumes_wal_replacement {
                        cluster.check_repairs(place, &member.handle());
                    }
                    cluster.live(&process, member, stopped).await
                }
                Err(end) => Some(end),
            };
            end.into_iter().for_each(|end| drop(cluster.0.ends.send(Ended { place, boot, end })));
        });
        slot.up = Some(Up::new(node, clock, stop));
    }

    /// Runs the member until it exits. Returns `None` after a clean stop.
    async fn live(
        &self,
        process: &Process,
        mut member: Member,
        stopped: oneshot::Receiver<()>,
    ) -> Option<End> {
        let (place, handle) = (process.place, member.handle());
        let damaged = scrub::damage_found(handle.clone(), member.files_at_rest(), self.0.scrub_interval_ms);
        let moved = member.files_at_rest().moved();
        if self.0.network.home_of(handle.member_id()) == Some(place) {
            self.expose_to_clients(place, process.boot, handle.clone());
        }
        // Watch for missing files only on a salvaged member, which has no peers. The check would slow down
        // every run.
        let mut missing_files = (self.slot(place).is_salvaged)
            .then(|| scrub::MissingFiles::new(handle.clone(), member.files_at_rest()));
        let failure = tokio::select! {
            biased;
            error = member.failed() => Some(error),
            error = damaged => Some(error),
            error = moved => Some(error.into()),
            Ok(()) = stopped => None,
            Some(never) = OptionFuture::from(missing_files.as_mut().map(scrub::MissingFiles::run)) => match never {},
        };
        match failure {
            Some(MemberError::Removed) => {
                let restarts = self.may_return(process, handle.member_id()).await;
                member.stop().await;
                return Some(End::Removed { member: handle.member_id(), restarts });
            }
            Some(error) => return Some(End::Failed(error)),
            None => {
                if let Some(missing_files) = &mut missing_files {
                    missing_files.before_stop().await;
                }
                member.stop().await;
            }
        }
        self.drained(place).await;
        let mut slot = self.slot(place);
        self.0.trace.begins(&slot.name, "down", format_args!("stopped in order"));
        slot.machine.process_ends();
        (slot.up, slot.stopped_boot) = (None, process.boot);
        self.0.network.process_ends(place);
        None
    }

    /// Checks that a member repairs only corrupted files. Otherwise a local repair could hide a bug in the
    /// code that wrote them.
    fn check_repairs(&self, place: usize, member: &MemberHandle) {
        if self.boots(place) == 1 || self.machine(place).is_damaged() {
            return;
        }
        let mut counters = member.metrics().registry().gather();
        counters.retain(|family| REPAIR_COUNTERS.contains(&family.name()));
        assert_eq!(counters.len(), REPAIR_COUNTERS.len(), "a repair metric was renamed");
        assert!(
            counters.iter().all(|family| family.get_metric()[0].get_counter().get_value() == 0.0),
            "{}",
            Promise::Starts.broken(format!("member {place} repaired its files, although none was corrupted"))
        );
    }

    /// Exposes the member to clients once it has a state, and serves gRPC once it is ready. One task waits
    /// for both, because two would be woken in a nondeterministic order.
    fn expose_to_clients(&self, place: usize, boot: u32, member: MemberHandle) {
        // The real server opens its client ports only after a linearizable read, so clients never see the
        // stale data of an old disk image.
        let is_suspect = self.machine(place).has_changed_volume();
        let has_state = member.status().applied > 0 && !is_suspect;
        if has_state {
            self.update_up(place, boot, |up| up.is_found = true);
        }
        let serves = self.0.links.is_some();
        if has_state && !serves {
            return;
        }
        let cluster = self.clone();
        madsim::task::spawn(async move {
            let is_found = match is_suspect {
                true => member.serves().await,
                false => has_state || member.reaches(|status| status.applied > 0).await,
            };
            cluster.update_up(place, boot, |up| up.is_found = is_found);
            if serves {
                cluster.serve(place, boot, member).await;
            }
        });
    }

    /// Updates the process of `boot`, unless it has exited.
    pub(super) fn update_up(&self, place: usize, boot: u32, update: impl FnOnce(&mut Up)) {
        let mut slot = self.slot(place);
        let is_current = slot.boots == boot;
        if let Some(up) = slot.up.as_mut().filter(|_| is_current) {
            update(up);
        }
    }
}
