//! Returns the clients to etcd, after an abort or on the way back, and keeps the record that permits its restart.

use super::members::Members;
use super::operator::{self, START_FLAG};
use super::steps::{ATTEMPT_TIMEOUT, RETRY_INTERVAL, Steps};
use crate::migrate::gate::{self, Claim};
use crate::migrate::verify::{Keys, compare_keys};
use crate::remote::cluster::Cluster;
use crate::remote::error::{At, Error, RETRY_DELAY};
use detcd_engine::cutover::{Cutover, Direction, Outcome, Record, Sighting};
use detcd_engine::gate::Phase;
use detcd_engine::ids::{ClusterId, LeaseId, MemberId};
use detcd_member::pb::LeaseGrantRequest;
use detcd_member::url::Url;
use futures_util::future::{join_all, select_ok, try_join_all};
use tokio::time::{Instant, sleep, timeout};

impl Steps<'_> {
    pub(super) async fn recall(&self) -> Result<Outcome, Error> {
        self.at_detcd(async |detcd| {
            let revision = detcd.revision().await?;
            Ok(Outcome::Recalled(records(detcd).await?.pop(), revision))
        })
        .await
    }

    pub(super) async fn record(&self, record: Record, claim: Claim) -> Result<(), Error> {
        // A closed cluster takes no lease, but has the record of the run that closed it.
        if claim.gate.phase == Phase::Closed {
            return match self.at_detcd(records).await?.iter().all(|stored| *stored == record) {
                true => Ok(()),
                false => Err(Error::Fatal("the interrupted switch was to another cluster".to_owned())),
            };
        }
        self.at_detcd(async |detcd| {
            let writer = as_writer(detcd, claim);
            revoke_records(&writer).await?;
            let grant = LeaseGrantRequest { id: record.lease(claim.gate).0, ttl: Record::TTL_SECS };
            writer.lease().lease_grant(grant).await.at(detcd.name)?;
            if gate::require(detcd, None).await?.gate == claim.gate {
                Ok(())
            } else {
                Err(gate::superseded())
            }
        })
        .await
    }

    pub(super) async fn forget(&self, claim: Claim) -> Result<(), Error> {
        self.at_detcd(async |detcd| revoke_records(&as_writer(detcd, claim)).await).await
    }

    pub(super) async fn confirm_restart(&self) -> Result<(), Error> {
        self.require_command()?;
        let Some(command) = &self.options.start_command else {
            return Err(Error::Fatal(format!(
                "an earlier run has stopped or fenced etcd; start all its members, or pass {START_FLAG}"
            )));
        };
        self.progress.say(&format!(
            "plan to finish an interrupted switch:\n  1. restart etcd with: {command}\n  2. switch to the target"
        ));
        self.confirm().await
    }

    pub(super) async fn restart(&mut self, cutover: &Cutover) -> Result<(), Error> {
        (self.replay, self.holds) = (None, Vec::new());
        self.wait_for_release().await;
        let urls = self.public_urls().await?;
        let serves = async |url| match timeout(ATTEMPT_TIMEOUT, self.sight(url)).await {
            Ok(Ok((_, seen))) if cutover.accepts(seen) => Ok(()),
            _ => Err(()),
        };
        if try_join_all(urls.iter().map(serves)).await.is_ok() {
            return Ok(());
        }
        match &self.options.start_command {
            Some(command) => operator::run(START_FLAG, command).await,
            None => {
                self.progress
                    .say("start the members of etcd that are stopped; it stays fenced until this finishes");
                Ok(())
            }
        }
    }

    pub(super) async fn identify(&mut self, cutover: &Cutover) -> Result<Outcome, Error> {
        let urls = self.public_urls().await?;
        let first = async || Ok(select_ok(urls.iter().map(|url| Box::pin(self.sight(url)))).await?.0);
        let (member, seen) = self.retry(first).await?;
        if cutover.is_resuming() && cutover.accepts(seen) {
            self.retry(async || Members::connect(self.source).await).await?;
        }
        self.etcd = Some(member);
        Ok(Outcome::Seen(seen))
    }

    /// A comparison takes time in proportion to the data, so `--step-timeout` limits only its retries.
    pub(super) async fn compare(&mut self, revision: i64, claim: Claim) -> Result<Outcome, Error> {
        let mut first_failure = None;
        loop {
            let result = self.compare_once(revision, claim).await;
            if !matches!(result, Err(Error::Unreachable(_) | Error::Transient(..)))
                || first_failure.get_or_insert_with(Instant::now).elapsed() >= self.options.step_timeout
            {
                return result;
            }
            sleep(RETRY_DELAY).await;
        }
    }

    async fn compare_once(&mut self, revision: i64, claim: Claim) -> Result<Outcome, Error> {
        let etcd = self.identified().clone();
        // A fenced directory cannot have been written up to this revision, and its clients are waiting.
        let is_frozen = async {
            Ok::<_, Error>(
                !claim.superseded_fences(&etcd).await?.is_empty() && etcd.revision().await? == revision,
            )
        };
        let silent = |_| Error::transient(format!("{} does not respond", etcd.url));
        if timeout(ATTEMPT_TIMEOUT, is_frozen).await.map_err(silent)?? {
            return Ok(Outcome::Succeeded);
        }
        if etcd.oldest_revision(revision).await? > revision {
            self.progress.say(&format!(
                "warning: etcd has compacted revision {revision}, so its keys cannot be compared with detcd's"
            ));
            return Ok(Outcome::Succeeded);
        }
        let detcd = self.gated().connect().await?;
        Ok(match compare_keys((&detcd, revision), (&etcd, revision), &mut self.progress).await? {
            Keys::EqualHash(_) | Keys::Equal => Outcome::Succeeded,
            Keys::Different(_) => Outcome::Diverged,
        })
    }

    /// The member that `identify` has found.
    pub(super) fn identified(&self) -> &Cluster {
        self.etcd.as_ref().expect("it is identified first")
    }

    pub(super) async fn unfence(&self, claim: Claim) -> Result<(), Error> {
        let etcd = self.identified();
        self.retry(async || claim.unfence(etcd).await).await?;
        if self.direction == Direction::Forward {
            return Ok(());
        }
        match self.retry(async || etcd.alarms().await).await?.first() {
            Some(alarm) => {
                Err(Error::Fatal(format!("the target runs, but has a {} alarm", alarm.alarm().as_str_name())))
            }
            None => Ok(()),
        }
    }

    /// One of the clients' addresses on each host.
    async fn public_urls(&self) -> Result<Vec<Url>, Error> {
        let listed = match (self.direction, &self.reviewed) {
            (Direction::Forward, _) => return Ok(self.source.urls().to_vec()),
            (_, Some(reviewed)) => reviewed.source.all.iter().map(|member| member.listed.clone()).collect(),
            (_, None) => self.at_detcd(Cluster::members).await?.members,
        };
        let data_members = listed.iter().filter(|member| !MemberId(member.id).is_witness());
        let urls =
            Vec::from_iter(data_members.filter_map(|member| Url::parse(member.client_ur_ls.first()?).ok()));
        if urls.is_empty() {
            return Err(Error::Fatal("the members of detcd advertise no client URL".to_owned()));
        }
        Ok(urls)
    }

    /// Connects to a member that has a quorum, and is not of the cluster with the gate.
    async fn sight(&self, url: &Url) -> Result<(Cluster, Sighting), Error> {
        let etcd = if self.direction == Direction::Forward { self.source } else { self.target };
        let member = etcd.connect_to(url).await?;
        let revision = member.revision().await?;
        let cluster = ClusterId(member.status().await?.header.unwrap_or_default().cluster_id);
        match cluster == self.cluster {
            true => Err(Error::transient(format!("detcd still serves {url}"))),
            false => Ok((member, Sighting { cluster, revision })),
        }
    }

    /// etcd exits if its addresses are taken. A member that does not respond is not waited for.
    async fn wait_for_release(&self) {
        let released = async |member: &Cluster| {
            while let Ok(report) = gate::require(member, None).await
                && report.gate.phase == Phase::Shadow
                && report.member.holds_addresses
            {
                sleep(RETRY_INTERVAL).await;
            }
        };
        let gated = self.gated();
        let known =
            self.reviewed.iter().flat_map(|reviewed| reviewed.source.all.iter().chain(&reviewed.target.all));
        let wait = async |url: &Url| match known.clone().find(|member| member.cluster.url == *url) {
            Some(member) => released(&member.cluster).await,
            None => {
                if let Ok(member) = gated.connect_to(url).await {
                    released(&member).await;
                }
            }
        };
        _ = timeout(ATTEMPT_TIMEOUT, join_all(gated.urls().iter().map(wait))).await;
    }
}

fn as_writer(detcd: &Cluster, claim: Claim) -> Cluster {
    if claim.gate.is_open() { detcd.clone() } else { detcd.replaying() }
}

async fn records(detcd: &Cluster) -> Result<Vec<Record>, Error> {
    Ok(detcd.lease_ids().await?.into_iter().filter_map(|id| Record::of_lease(LeaseId(id))).collect())
}

async fn revoke_records(detcd: &Cluster) -> Result<(), Error> {
    for id in detcd.lease_ids().await?.into_iter().filter(|id| Record::of_lease(LeaseId(*id)).is_some()) {
        detcd.revoke(id).await?;
    }
    Ok(())
}
