//! A final phase for a cluster with a witness: the leader is permanently lost under load, at the worst
//! moment. Writes must resume, and no acknowledged write may be lost.

use super::Run;
use crate::check::Promise;
use crate::clock::simulated_now;
use crate::network::FrameKind;
use crate::workload::client::put;
use bytes::Bytes;
use detcd_engine::request::{MembershipChange, Request};
use futures_util::future::join_all;
use madsim::time::{sleep, timeout};
use std::time::Duration;

const RUNS_PER_MILLION: u32 = 400_000;
const NEVER: Duration = Duration::MAX;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Scenario {
    /// The other data members have missed the last entries, but have not lagged long enough for the cluster
    /// to enter degraded mode.
    Healthy,
    /// The leader receives nothing, and reaches only the witness.
    Deaf,
    /// The only up-to-date data member loses power during a sync, and restarts.
    PowerLossWhileDegraded,
    /// An operator tries to remove the only up-to-date data member.
    RemovalWhileDegraded,
    /// The leader proposes removing the member that will be the next leader, and goes down for a while.
    InheritedRemoval,
}

impl Scenario {
    const ALL: [Scenario; 5] = [
        Scenario::Healthy,
        Scenario::Deaf,
        Scenario::PowerLossWhileDegraded,
        Scenario::RemovalWhileDegraded,
        Scenario::InheritedRemoval,
    ];
}

impl Run {
    /// Runs this phase if the run selects it, and returns whether it ran.
    pub(super) async fn witness_covers_a_loss(&self) -> Result<bool, String> {
        let (mut stream, cluster) = (self.swarm.seed.stream("witness loss"), &self.cluster);
        if !self.swarm.has_witness() || !stream.happens(RUNS_PER_MILLION) || !self.is_intact() {
            return Ok(false);
        }
        (0..cluster.size()).for_each(|place| self.restart(place));
        let (leader, _) = self.make_steady().await?;
        let (scenario, election) = (stream.pick(&Scenario::ALL), self.swarm.knobs.election_timeout());
        self.trace.event("nemesis", format_args!("{scenario:?}, led by member {leader}"), &[]);
        // Each site has half of the data members.
        let (near, far): (Vec<usize>, Vec<usize>) =
            (0..cluster.data_members()).partition(|place| place % 2 == leader % 2);
        let lose = |from: usize, to: usize, kind| {
            cluster.network().lose(cluster.id(from), cluster.id(to), kind, 1_000_000, NEVER)
        };
        far.iter()
            .filter(|_| scenario != Scenario::InheritedRemoval)
            .for_each(|place| lose(leader, *place, FrameKind::Append));
        let acknowledged = match scenario {
            Scenario::Healthy => self.write_for(leader, election / 4).await,
            Scenario::Deaf => {
                let others = (0..cluster.size()).filter(|place| *place != leader);
                others
                    .for_each(|place| FrameKind::ALL.into_iter().for_each(|kind| lose(place, leader, kind)));
                self.write_for(leader, election).await
            }
            Scenario::PowerLossWhileDegraded => {
                let acknowledged = self.write_for(leader, election * 2).await;
                self.require_degraded(leader, true).await?;
                near.iter().for_each(|place| cluster.machine(*place).slow_syncs(election, NEVER));
                acknowledged.max(self.write_for(leader, election / 2).await)
            }
            Scenario::RemovalWhileDegraded => {
                let acknowledged = self.write_for(leader, election * 2).await;
                self.try_remove(leader, leader, election * 4).await;
                acknowledged
            }
            Scenario::InheritedRemoval => {
                far.iter().for_each(|place| lose(*place, leader, FrameKind::AppendResponse));
                self.try_remove(leader, far[0], election / 8).await;
                0
            }
        };
        near.iter().for_each(|place| cluster.hold(*place));
        if matches!(scenario, Scenario::Healthy | Scenario::Deaf) {
            let lost_at = simulated_now();
            self.must_have(far[0], acknowledged).await?;
            // There is only one candidate, so the vote cannot split and the first campaign must succeed.
            let outage = simulated_now() - lost_at;
            if far.len() == 1 && outage > election * 5 / 2 {
                return Err(
                    Promise::Progress.broken(format!("writes resumed {outage:?} after the leader's loss"))
                );
            }
            return self.require_degraded(far[0], true).await.map(|()| true);
        }
        let acknowledged = acknowledged.max(self.write_for(far[0], election * 5).await);
        if scenario == Scenario::PowerLossWhileDegraded {
            far.iter().for_each(|place| cluster.hold(*place));
        }
        near.iter().for_each(|place| cluster.release(*place));
        crate::nemesis::heal(cluster);
        let writer = if scenario == Scenario::RemovalWhileDegraded { far[0] } else { leader };
        self.must_have(writer, acknowledged).await?;
        if scenario == Scenario::PowerLossWhileDegraded {
            crate::nemesis::end_liveness(cluster, &self.trace);
            self.require_degraded(leader, false).await?;
        }
        Ok(true)
    }

    async fn try_remove(&self, at: usize, removed: usize, patience: Duration) {
        self.cluster.may_leave(removed);
        let removal = Request::Membership(MembershipChange::Remove(self.cluster.id(removed)));
        let member = self.cluster.handle(at).expect("the cluster is steady");
        drop(timeout(patience, member.request(removal, false)).await);
    }

    /// Returns the newest revision that was acknowledged.
    async fn write_for(&self, place: usize, duration: Duration) -> i64 {
        const WRITES: u32 = 8;
        let end = simulated_now() + duration;
        let write = async |number: u32| {
            sleep(duration * number / WRITES).await;
            let member = self.cluster.handle(place)?;
            Some(
                timeout(end.saturating_sub(simulated_now()), member.request(marker(), false))
                    .await
                    .ok()?
                    .ok()?
                    .revision,
            )
        };
        join_all((0..WRITES).map(write)).await.into_iter().flatten().max().unwrap_or(0)
    }

    async fn must_have(&self, place: usize, acknowledged: i64) -> Result<(), String> {
        match self.must_succeed(place, marker()).await?.revision {
            next if next > acknowledged => Ok(()),
            next => {
                Err(Promise::Acknowledged.broken(format!("revision {next} was written after {acknowledged}")))
            }
        }
    }

    async fn require_degraded(&self, place: usize, expected: bool) -> Result<(), String> {
        let reported = || self.cluster.handle(place).map(|member| member.health().is_degraded);
        let wrong = || {
            (reported() != Some(expected))
                .then(|| format!("member {place} reports degraded mode as {:?}", reported()))
        };
        self.until(Promise::Converges, wrong).await
    }
}

fn marker() -> Request {
    Request::Put(put(&Bytes::from("witness"), Bytes::from("value")))
}
