//! Restores a new cluster from the last saved backup, while its machines fail during startup. The cluster
//! must have the saved data at every readable revision, expire its leases, and accept new writes.
//!
//! In some runs the file is restored on one machine only, and the others start empty with the old cluster's
//! flags. One of those may still have its old volume.

use super::Run;
use crate::check::reference_history::ReferenceHistory;
use crate::check::{Promise, backups};
use crate::clock::simulated_now;
use crate::cluster::{Cluster, Restoration};
use crate::history::KeyValue;
use crate::nemesis;
use crate::network::NetworkProfile;
use crate::plan::Plan;
use crate::random::Seed;
use crate::served::Tier;
use crate::swarm::Swarm;
use crate::workload::alarms::ALARM;
use crate::workload::client::put;
use bytes::Bytes;
use detcd_engine::probe;
use detcd_engine::request::{AlarmRequest, Request, RequestError};
use detcd_proptests::reference::KeyRange;
use madsim::time::sleep;
use std::time::Duration;

/// The number of readable revisions that are sampled at each member.
const SAMPLES: i64 = 8;
/// The delay between attempts.
const RETRY: Duration = Duration::from_millis(100);

/// A cluster that was restored from a backup.
pub(super) struct Restored {
    run: Run,
    /// The history of the original cluster.
    reference: ReferenceHistory,
    /// A machine has kept its old volume.
    has_survivor: bool,
    /// The newest revision in the file.
    saved: i64,
    /// The amount by which the revision was bumped.
    bump: u64,
    /// The longest TTL of the original cluster's leases.
    ttl_secs: u64,
}

impl Run {
    /// Checks every saved backup, and creates a cluster to restore from the last one. Returns `None` if there
    /// is no backup.
    pub(super) fn restored(&self) -> Result<Option<Restored>, String> {
        let reference = ReferenceHistory::new(self.event_log.revisions())?;
        let mut last = None;
        for file in self.cluster.saved_files() {
            last = Some((backups::check(&file, &reference)?, file));
        }
        let Some((saved, file)) = last else { return Ok(None) };
        let mut stream = self.swarm.seed.stream("restoration");
        let (seed, members, bump) = (Seed(stream.any()), stream.pick(&[1, 3]), stream.pick(&[0, 0, 1000]));
        let keeps_token = self.swarm.members >= 3 && stream.happens(500_000);
        let members = if keeps_token { self.swarm.members } else { members };
        let machines = if keeps_token { 1 } else { members };
        let survivor = (keeps_token && stream.happens(400_000)).then(|| 1 + stream.index(members - 1));
        let swarm = Swarm {
            seed,
            members,
            uneven: Vec::new(),
            clocks: Vec::new(),
            network: NetworkProfile::draw(seed, members),
            plan: Plan::of_restoration(seed, members),
            tier: Tier::Members,
            witness: keeps_token && self.swarm.witness,
            priorities: Vec::new(),
            older_peer: None,
            ..self.swarm.clone()
        };
        self.trace.event("operator", format_args!("restores revision {saved} to {members} members"), &[]);
        let cluster =
            Cluster::restored(Restoration { file, bump, machines, keeps_token }, &swarm, &self.trace);
        (0..self.cluster.size()).for_each(|place| self.cluster.hold(place));
        survivor.inspect(|place| cluster.keep_volume_of(&self.cluster, *place));
        Ok(Some(Restored {
            run: Run::without_clients(cluster, swarm, self.trace.clone()),
            reference,
            has_survivor: survivor.is_some(),
            saved,
            bump,
            ttl_secs: self.longest_ttl_secs(),
        }))
    }
}

impl Restored {
    pub(super) fn cluster(&self) -> &Cluster {
        &self.run.cluster
    }

    /// Starts the restored cluster under faults, and checks its data, its leases and a new put.
    pub(super) async fn goes_on(&self) -> Result<(), String> {
        let Run { cluster, swarm, trace, .. } = &self.run;
        madsim::task::spawn(cluster.network().clone().deliver_all());
        for place in 0..cluster.size() {
            cluster.start(place);
        }
        nemesis::run(cluster.clone(), swarm.plan.clone(), trace.clone()).await;
        if self.has_survivor {
            return self.check_no_other_data().await;
        }
        let leaderless = || cluster.leader().is_none().then(|| "a restored cluster has no leader".to_owned());
        self.run.until(Promise::Progress, leaderless).await?;
        self.run.until(Promise::Converges, || self.run.diverging()).await?;
        for member in 0..cluster.data_members() {
            self.check_saved_data(member).await?;
        }
        if swarm.raises_alarms {
            // Disarm the alarm, because a restore keeps the alarms of the backup.
            self.run.must_succeed(0, Request::Alarm(AlarmRequest::Deactivate(ALARM))).await?;
        }
        self.run.leases_end(self.ttl_secs).await?;
        self.run.until(Promise::Converges, || self.run.diverging()).await?;
        let everything = KeyRange::all();
        let without_lease = self.reference.at(&everything, self.saved).filter(|is| is.lease == 0);
        let without_lease: Vec<&KeyValue> = without_lease.collect();
        for member in 0..cluster.data_members() {
            let found = self.run.keys_at(member, 0).await?;
            self.compare(member, "once its leases have ended", &found, &without_lease)?;
        }
        self.check_put().await
    }

    /// Checks that no member serves other data than the backup's. The empty members may wait, refuse to start
    /// or fetch the restored state.
    async fn check_no_other_data(&self) -> Result<(), String> {
        let cluster = &self.run.cluster;
        self.run.let_recover().await;
        if cluster.agreement().raft().waiver().is_some() {
            return self.run.one_history_is_served().await;
        }
        for (place, member) in
            (0..cluster.data_members()).filter_map(|place| Some((place, cluster.handle(place)?)))
        {
            if member.request(Request::MemberList { linearizable: true }, true).await.is_err() {
                continue;
            }
            probe!("restored_beside_a_survivor");
            self.check_saved_data(place).await?;
        }
        Ok(())
    }

    async fn check_saved_data(&self, member: usize) -> Result<(), String> {
        let status = self.run.cluster.handle(member).expect("it has settled").status();
        let last = self.saved + self.bump.cast_signed();
        if status.revision < last {
            let how = format!("member {member} is at revision {}, restored from {last}", status.revision);
            return Err(Promise::Backups.broken(how));
        }
        let first = status.compacted_revision.max(2);
        let step = usize::try_from((last - first) / SAMPLES + 1).unwrap_or(1);
        for revision in (first..=last).rev().step_by(step) {
            let found = self.run.keys_at(member, revision).await?;
            let everything = KeyRange::all();
            let saved: Vec<&KeyValue> = self.reference.at(&everything, revision.min(self.saved)).collect();
            self.compare(member, &format!("at revision {revision}"), &found, &saved)?;
        }
        Ok(())
    }

    fn compare(
        &self,
        member: usize,
        when: &str,
        found: &[KeyValue],
        saved: &[&KeyValue],
    ) -> Result<(), String> {
        if found.iter().eq(saved.iter().copied()) {
            return Ok(());
        }
        let how = format!(
            "{when} member {member} has {found:?}; revision {} was saved, which had {saved:?}",
            self.saved
        );
        Err(Promise::Backups.broken(how))
    }

    /// Checks that a put succeeds, with a revision above the bumped revision of the backup.
    async fn check_put(&self) -> Result<(), String> {
        let (key, gives_up) = (Bytes::from_static(b"after"), simulated_now() + self.run.recovery());
        loop {
            let member = self.run.cluster.handle(0).expect("it has settled");
            let request = Request::Put(put(&key, Bytes::from_static(b"restored")));
            match member.request(request, false).await {
                Ok(reply) if reply.revision > self.saved + self.bump.cast_signed() => return Ok(()),
                // The backup may be of a store that exceeded its quota.
                Err(RequestError::NoSpace) if self.run.swarm.load.frees_space => return Ok(()),
                Err(_) if simulated_now() < gives_up => sleep(RETRY).await,
                answer => return Err(Promise::Backups.broken(format!("a put was answered {answer:?}"))),
            }
        }
    }
}
