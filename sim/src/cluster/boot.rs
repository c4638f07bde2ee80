//! Starts a member, and runs it until it ends.

use super::imposter::ImposterObserver;
use super::replace::Replacement;
use super::supervise::{End, Ended};
use super::{Cluster, Up};
use crate::check::Promise;
use crate::check::raft::CheckedTransport;
use crate::check::replicas_agree::MemberObserver;
use crate::clock::SimClock;
use detcd_engine::config::Config;
use detcd_engine::probe;
use detcd_engine::simulation::memory;
use server_sim::callers::{Callers, PlainPasswords, Proof, TOKEN_TTL_SECS};
use server_sim::handle::MemberHandle;
use server_sim::member::{Deps, Member, MemberConfig, Observer, Options};
use server_sim::metrics::Metrics;
use server_sim::peer::Transport;
use server_sim::readers::OnTheSpot;
use server_sim::scrub;
use server_sim::wire;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tokio::sync::oneshot;

const REPAIR_COUNTERS: [&str; 2] = ["detcd_repair_wals_total", "detcd_damaged_files_total"];

impl Cluster {
    /// Starts a member that is down.
    pub fn start(&self, place: usize) {
        let slot = self.slot(place);
        if slot.up.is_some() || slot.is_lost || slot.is_held || slot.replacement == Replacement::Vacant {
            return;
        }
        drop(slot);
        self.stop_imposters();
        self.boot(place);
    }

    /// Starts a machine that is down. Where its member is lost, an imposter is started.
    pub(super) fn boot(&self, place: usize) {
        let mut slot = self.slot(place);
        slot.boots += 1;
        memory::renew(slot.id.0);
        probe!(
            "first_start_begun_again",
            slot.machine.names(Path::new("/data")).iter().any(|name| name == "member.tmp")
        );
        let (id, name, boot) = (slot.id, slot.name.clone(), slot.boots);
        let whose = if slot.is_lost { "a stranger's" } else { "boot" };
        self.0.trace.ends(&name, "down", format_args!("starts, {whose} {boot}"));
        let node = self.machine_for(place, &name, boot);
        let clock = SimClock::start(slot.micros_per_second).with_busy_turn(self.0.busy_turn);
        let transport = self.0.network.boot(id, Arc::clone(&node));
        if slot.application.is_some() {
            slot.machine.boot();
            node.spawn(self.clone().apply(place, transport, clock.clone()));
            slot.up = Some(Up { node, clock, handle: None, serving: None, stop: None });
            return;
        }
        let (transport, observer): (Arc<dyn Transport>, Option<Arc<dyn Observer>>) = if slot.is_lost {
            (Arc::new(transport), Some(Arc::new(ImposterObserver::new(name.clone()))))
        } else if slot.is_salvaged {
            (Arc::new(transport), None)
        } else {
            let (agreement, trace) = (self.0.agreement.clone(), self.0.trace.clone());
            let checked =
                CheckedTransport::new(transport, agreement.raft().clone()).with_disk(slot.machine.clone());
            (
                Arc::new(checked),
                Some(Arc::new(MemberObserver::new(id, place, name.clone(), agreement, trace))),
            )
        };
        let deps = Deps {
            disk: Arc::new(slot.machine.boot()),
            clock: Arc::new(clock.clone()),
            transport,
            encode_events: wire::encode_batch,
            readers: Arc::new(OnTheSpot),
            metrics: slot
                .spare_metrics
                .take()
                .filter(|(owner, _)| *owner == id)
                .map_or_else(Metrics::new, |(_, spare)| spare),
            callers: Arc::new(Callers::new(
                Arc::new(clock.clone()),
                Arc::new(PlainPasswords::counting_from(id.0)),
                TOKEN_TTL_SECS,
                None,
            )),
            observer,
        };
        let (release, cluster, pre_vote) = (slot.release, self.0.initial.id, !self.0.skips_pre_votes);
        let config = MemberConfig {
            engine: self.0.knobs[place].apply(Config { name, release, pre_vote, ..Config::new(id, cluster) }),
            data_dir: PathBuf::from("/data"),
            initial_cluster: slot.joins.clone().unwrap_or_else(|| self.0.initial.clone()),
            wal_segment_bytes: self
                .0
                .sizes
                .get()
                .map_or(self.0.knobs[place].wal_segment_bytes, |sizes| sizes.wal_segment_bytes),
        };
        let seed = self.0.seed.stream(&format!("member/{place}/{boot}")).any();
        let (stop, stopped) = oneshot::channel();
        slot.up = Some(Up { node: Arc::clone(&node), clock, handle: None, serving: None, stop: Some(stop) });
        let cluster = self.clone();
        node.spawn(cluster.live(place, config, deps, seed, stopped));
    }

    async fn live(
        self,
        place: usize,
        config: MemberConfig,
        mut deps: Deps,
        seed: u64,
        stopped: oneshot::Receiver<()>,
    ) {
        let (boot, joins) = {
            let slot = self.slot(place);
            (slot.boots, slot.joins.is_some())
        };
        let ended = |end| drop(self.0.ends.send(Ended { place, boot, end }));
        if let Some(restoration) = &self.0.restoration {
            let founded = restoration.found(config.clone(), Arc::clone(&deps.disk), !seed).await;
            if let Err(error) = founded {
                return ended(End::NotStarted(error));
            }
            deps.disk = Arc::new(self.machine(place).next_process());
        }
        let mut options = Options::default();
        options.catch_up_entries = self.0.limits_catch_up.then(|| self.0.knobs[place].catch_up_entries());
        options.memory_budget_bytes =
            self.0.sizes.get().map(|sizes| sizes.memory_budget_bytes).or(self.0.memory_budget_bytes);
        options.is_on_standby = self.0.is_on_standby.load(Ordering::Relaxed);
        options.leader_priority = self.slot(place).priority;
        let metrics = (config.engine.member, deps.metrics.clone());
        let started = match joins {
            true => options.join(config, deps, seed).await,
            false => options.start(config, deps, seed).await,
        };
        let mut member: Member = match started {
            Ok(member) => member,
            Err(error) => {
                self.slot(place).spare_metrics = Some(metrics);
                return ended(End::NotStarted(error));
            }
        };
        self.check_repairs(place, &member.handle());
        let damaged = scrub::damage_found(member.handle(), member.files_at_rest(), self.0.scrub_interval_ms);
        // Clients do not know an imposter.
        if !self.is_lost(place) {
            self.meet_clients(place, boot, member.handle());
        }
        tokio::select! {
            biased;
            error = member.failed() => return ended(End::Failed(error)),
            error = damaged => return ended(End::Failed(error)),
            Ok(()) = stopped => {}
        }
        member.stop().await;
        self.drained(place).await;
        let mut slot = self.slot(place);
        self.0.trace.begins(&slot.name, "down", format_args!("stopped in order"));
        slot.machine.process_ends();
        slot.up = None;
        self.0.network.process_ends(slot.id);
    }

    /// A repair that needs no peer would otherwise hide a bug in the code that wrote the files.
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

    /// Clients find the member once it has a state, and it serves them once it is ready. One task waits for both: two would be
    /// woken in an order that the seed does not decide.
    fn meet_clients(&self, place: usize, boot: u32, member: MemberHandle) {
        let has_state = member.status().applied > 0;
        if has_state {
            self.tell_clients(place, boot, &member);
        }
        let serves = self.0.links.is_some();
        if has_state && !serves {
            return;
        }
        let cluster = self.clone();
        madsim::task::spawn(async move {
            if !has_state && member.reaches(|status| status.applied > 0).await {
                cluster.tell_clients(place, boot, &member);
            }
            if serves {
                cluster.serve(place, boot, member).await;
            }
        });
    }

    fn tell_clients(&self, place: usize, boot: u32, member: &MemberHandle) {
        let mut slot = self.slot(place);
        let is_current = slot.boots == boot;
        if let Some(up) = slot.up.as_mut().filter(|_| is_current) {
            up.handle = Some(member.on_behalf_of(Proof::OfTheProcess));
        }
    }
}
