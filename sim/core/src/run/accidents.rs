//! A final phase of some runs: misplaced data directories, in scenarios that need a second installation or a
//! spare machine. Each scenario creates its own clusters. The misplaced directory must not serve, and the
//! intact majority must continue without an alarm.

use super::{Run, RunHandles};
use crate::case::Case;
use crate::check::Promise;
use crate::clock::simulated_now;
use crate::cluster::{Cluster, Restoration};
use crate::random::Stream;
use crate::swarm::Swarm;
use crate::trace::Trace;
use crate::workload::client::put;
use crate::workload::keys::everything;
use bytes::Bytes;
use detcd_engine::probe;
use detcd_engine::request::{RangeRequest, Request};
use madsim::time::sleep;
use std::path::Path;
use std::time::Duration;

const RUNS_PER_MILLION: u32 = 150_000;
/// How long a scenario is observed. Long enough for several elections.
const OBSERVED: Duration = Duration::from_secs(6);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

pub(super) struct Scenario<'a> {
    stream: Stream,
    pub(super) members: usize,
    /// The settings of the run that this phase belongs to.
    features: &'a Swarm,
    trace: &'a Trace,
    handles: &'a RunHandles,
}

impl Run {
    pub(super) async fn accident_is_contained(&self, handles: &RunHandles) -> Result<(), String> {
        let mut stream = self.swarm.seed.stream("accident");
        if !stream.happens(RUNS_PER_MILLION) {
            return Ok(());
        }
        let kind = stream.index(4);
        let mut scenario = Scenario::new(self, stream, handles);
        match kind {
            0 => scenario.founder_starts_empty().await,
            1 => scenario.follower_has_a_trial_directory().await,
            2 => scenario.member_is_restored_from_an_older_file().await,
            _ => scenario.copy_runs_at_an_unlisted_address().await,
        }
    }

    pub(super) async fn write(&self, place: usize) -> Result<(), String> {
        let key = Bytes::from(format!("accident/{}", self.history.now().order));
        self.must_succeed(place, Request::Put(put(&key, Bytes::new()))).await.map(drop)
    }

    /// Checks that `place` never serves a read. It is restarted whenever it exits, and at least once.
    async fn never_serves(&self, place: usize) -> Result<(), String> {
        for _ in 0..2 {
            let until = simulated_now() + OBSERVED;
            while simulated_now() < until {
                self.cluster.revive(place);
                sleep(POLL_INTERVAL).await;
                let read =
                    Request::Range(RangeRequest { serializable: true, ..RangeRequest::of(everything()) });
                if self.cluster.handle(place).is_some() && self.try_request(place, read).await.is_some() {
                    let how = format!("member {place} serves the directory of another installation");
                    return Err(Promise::OneHistory.broken(how));
                }
            }
            self.cluster.kill(place);
        }
        Ok(())
    }
}

impl<'a> Scenario<'a> {
    /// Stops the clusters of the earlier phases.
    pub(super) fn new(run: &'a Run, mut stream: Stream, handles: &'a RunHandles) -> Scenario<'a> {
        handles.hold_all();
        Scenario {
            members: stream.pick(&[3, 3, 5]),
            stream,
            features: &run.swarm,
            trace: &run.trace,
            handles,
        }
    }

    /// Creates a cluster. All clusters of a scenario have the same flags, and therefore the same IDs.
    fn cluster(&mut self, machines: usize, founders: usize, restoration: Option<Restoration>) -> Run {
        let swarm = self.swarm(machines);
        self.found(swarm, founders, restoration)
    }

    /// Creates a cluster whose settings `configure` has changed. Its members are down.
    pub(super) fn configured_cluster(&mut self, configure: impl FnOnce(&mut Swarm)) -> Run {
        let mut swarm = self.swarm(self.members);
        configure(&mut swarm);
        self.found(swarm, self.members, None)
    }

    fn swarm(&mut self, machines: usize) -> Swarm {
        let Swarm { rejoins, skips_pre_votes, .. } = *self.features;
        Swarm { members: machines, rejoins, skips_pre_votes, ..Case::standard(self.stream.any(), 0).swarm }
    }

    fn found(&self, swarm: Swarm, founders: usize, restoration: Option<Restoration>) -> Run {
        let cluster = Cluster::with_spares(founders, restoration, &swarm, self.trace);
        madsim::task::spawn(cluster.network().clone().deliver_all());
        self.handles.add(&cluster);
        Run::without_clients(cluster, swarm, self.trace.clone())
    }

    /// Creates a cluster, starts its initial members and writes some keys.
    pub(super) async fn used_cluster(&mut self, machines: usize, founders: usize) -> Result<Run, String> {
        let run = self.cluster(machines, founders, None);
        (0..founders).for_each(|place| run.cluster.start(place));
        for place in (0..founders).cycle().take(founders + self.stream.index(10)) {
            run.write(place).await?;
        }
        Ok(run)
    }

    async fn pause(&mut self) {
        sleep(Duration::from_millis(self.stream.within(0..3000))).await;
    }

    /// Scenario: the first member restarts with an empty disk. As with kubeadm, its flags list only itself.
    async fn founder_starts_empty(&mut self) -> Result<(), String> {
        probe!("founder_started_empty");
        let run = self.used_cluster(self.members, 1).await?;
        let cluster = &run.cluster;
        for place in 1..self.members {
            cluster.add(place, true).await;
            run.write(place).await?;
        }
        (0..self.members).for_each(|place| _ = cluster.kill(place));
        let volume = cluster.attach_unchecked(0, None);
        for _ in 0..=self.stream.index(3) {
            cluster.kill(0);
            cluster.start(0);
            run.write(0).await?;
            self.pause().await;
        }
        (1..self.members).for_each(|place| cluster.start(place));
        run.write(1).await?;
        sleep(OBSERVED).await;
        if run.read_all(0).await.is_some() || run.write_marker(0).await.is_some() {
            return Err(Promise::OneHistory.broken("the founder serves beside the cluster that it has grown"));
        }
        cluster.reattach(0, volume);
        run.write(0).await
    }

    async fn follower_has_a_trial_directory(&mut self) -> Result<(), String> {
        probe!("trial_directory_mounted");
        let place = self.stream.index(self.members);
        let trial = self.used_cluster(self.members, self.members).await?;
        self.pause().await;
        self.handles.hold_all();
        let run = self.used_cluster(self.members, self.members).await?;
        let volume = run.cluster.attach_unchecked(place, Some(trial.cluster.machine(place).image()));
        run.never_serves(place).await?;
        run.write((place + 1) % self.members).await?;
        run.cluster.reattach(place, volume);
        run.write(place).await
    }

    async fn member_is_restored_from_an_older_file(&mut self) -> Result<(), String> {
        probe!("restored_from_different_files");
        let (members, place) = (self.members, self.stream.index(self.members));
        let source = self.used_cluster(1, 1).await?;
        for _ in 0..2 {
            source.write(0).await?;
            source.cluster.clone().back_up(0).await;
        }
        self.handles.hold_all();
        let [older, newer] = <[_; 2]>::try_from(source.cluster.saved_files())
            .expect("no fault interrupts a backup")
            .map(|file| Restoration { file, bump: 0, machines: members, keeps_token: true });
        let other = self.cluster(members, members, Some(older));
        other.cluster.start(place);
        other
            .until(Promise::Starts, || other.cluster.member(place).is_none().then(|| "no restore".to_owned()))
            .await?;
        self.handles.hold_all();
        let run = self.cluster(members, members, Some(newer));
        run.cluster.attach_unchecked(place, Some(other.cluster.machine(place).image()));
        let mut order = Vec::from_iter(0..members);
        self.stream.shuffle(&mut order);
        for next in order {
            run.cluster.start(next);
            self.pause().await;
        }
        run.never_serves(place).await?;
        run.write((place + 1) % members).await
    }

    /// Scenario: a copy of a member runs at an unlisted address. A partitioned minority reaches it through
    /// the fallback connection, and must not form a quorum with it.
    async fn copy_runs_at_an_unlisted_address(&mut self) -> Result<(), String> {
        let (members, spare) = (self.members, self.members);
        let run = self.used_cluster(members + 1, members).await?;
        let (cluster, network) = (&run.cluster, run.cluster.network());
        let mut places = Vec::from_iter(0..members);
        self.stream.shuffle(&mut places);
        let (minority, majority) = places.split_at(members / 2);
        let original = majority[0];
        let cut = |one, other| {
            network.cut(cluster.id(one), cluster.id(other), Duration::MAX);
            network.cut(cluster.id(other), cluster.id(one), Duration::MAX);
        };
        self.pause().await;
        cluster.attach_unchecked(spare, Some(cluster.machine(original).image()));
        majority.iter().for_each(|one| minority.iter().for_each(|other| cut(*one, *other)));
        majority[1..].iter().for_each(|one| cut(*one, spare));
        network.subscribe(spare);
        let (boots, until) = (cluster.boots(original), simulated_now() + OBSERVED);
        while simulated_now() < until {
            cluster.revive(spare);
            sleep(POLL_INTERVAL).await;
            if run.write_marker(minority[0]).await.is_some() {
                return Err(
                    Promise::OneHistory.broken("a minority has acknowledged a write with a copy's vote")
                );
            }
        }
        let is_fenced = || {
            let names = cluster.machine(spare).names(Path::new("/data/member"));
            names.iter().any(|name| name == "duplicate") && cluster.member(spare).is_none()
        };
        if !is_fenced() || cluster.boots(original) != boots {
            return Err(Promise::OneHistory.broken("of a member and its copy, not just the copy has stopped"));
        }
        probe!("copy_fenced");
        run.write(original).await?;
        network.heal();
        run.write(minority[0]).await
    }
}
