//! Follows the source over one pair of connections, and finishes once both clusters are equal.

use super::gate::Claim;
use super::leases::Leases;
use super::replay::Replay;
use super::verify::{Verdict, Verifier};
use super::{preflight, renewal, revival};
use crate::remote::cluster::Cluster;
use crate::remote::error::{self, At, Error, TARGET};
use crate::remote::feed::{Feed, Revision};
use crate::remote::progress::Progress;
use detcd_engine::cutover::Direction;
use detcd_frontend::lease_schedule::LeaseSchedule;
use detcd_member::pb::CompactionRequest;
use std::collections::BTreeSet;
use std::future::pending;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, sleep_until};

/// How often the state that a watch does not show is synchronized.
const SYNC_INTERVAL: Duration = Duration::from_secs(2);
/// How long the source must be unchanged before its clients count as stopped.
const QUIET_PERIOD: Duration = Duration::from_secs(1);
/// How long `finish` waits for that.
const FINISH_TIMEOUT: Duration = Duration::from_secs(20);
/// How long the target must be unchanged before a superseded run counts as stopped.
const HANDOVER_PERIOD: Duration = Duration::from_millis(300);

/// How far the target was behind, and how long it took to replay that.
#[derive(Clone, Copy, Debug)]
pub(super) struct Lag {
    pub(super) revisions: i64,
    pub(super) duration: Duration,
}

pub(super) struct Follower {
    pub(super) source: Cluster,
    pub(super) target: Cluster,
    pub(super) claim: Option<Claim>,
    feed: Feed,
    replay: Replay,
    leases: Leases,
    /// The source's compacted revision, as far as it has been repeated at the target.
    compacted: i64,
    sync_at: Instant,
    /// The last change by a client of the source. Expiries are told apart only while `is_finishing`.
    changed_at: Instant,
    is_finishing: bool,
}

impl Follower {
    /// Checks that the target is a past state of the source, and prepares to replay from there.
    pub(super) async fn start(
        (source, target): (Cluster, Cluster),
        claim: Option<Claim>,
        granted: mpsc::UnboundedSender<i64>,
        progress: &mut Progress,
    ) -> Result<Follower, Error> {
        if let Some(claim) = claim {
            wait_until_unchanged(&source, &target, claim).await?;
        }
        let (revision, summary) = preflight::check_prefix(&source, &target, progress).await?;
        progress.say(&summary);
        let target = match claim {
            Some(Claim { direction: Direction::Forward, .. }) => target.replaying(),
            Some(claim) => revival::unfence(&target, &source, claim, &granted).await.map(|()| target)?,
            None => target,
        };
        let feed = Feed::after(source.clone(), revision);
        let leases = Leases::load(source.clone(), target.clone(), granted).await?;
        let (replay, now) = (Replay::new(target.clone(), revision), Instant::now());
        Ok(Follower {
            source,
            target,
            claim,
            feed,
            replay,
            leases,
            compacted: 1,
            sync_at: now,
            changed_at: now,
            is_finishing: false,
        })
    }

    /// The target's.
    pub(super) fn revision(&self) -> i64 {
        self.replay.revision
    }

    pub(super) fn is_shadow(&self) -> bool {
        self.claim.is_some_and(|claim| claim.direction == Direction::Forward)
    }

    async fn check_claim(&self) -> Result<(), Error> {
        let Some(claim) = self.claim else { return Ok(()) };
        claim.check(&self.source, &self.target).await
    }

    /// Does the next piece of work, unless `interrupt` completes first.
    pub(super) async fn step(
        &mut self,
        interrupt: impl Future<Output = ()>,
        progress: &mut Progress,
    ) -> Result<(), Error> {
        tokio::select! {
            biased;
            () = interrupt => {}
            () = sleep_until(self.sync_at) => self.sync(false).await?,
            batch = self.feed.next_batch() => {
                let batch = batch?;
                if !(self.is_finishing && self.are_expiries(&batch).await?) {
                    self.changed_at = Instant::now();
                }
                self.check_claim().await?;
                self.replay.apply(&batch, &mut self.leases).await?;
            }
        }
        progress.update(|| format!("revision {} of {}", self.replay.revision, self.feed.newest));
        Ok(())
    }

    /// Whether each revision deletes the keys of a lease that has ended. None of them may have been replayed yet.
    async fn are_expiries(&self, batch: &[Revision]) -> Result<bool, Error> {
        if !batch.iter().flat_map(|revision| &revision.changes).all(|change| change.is_delete) {
            return Ok(false);
        }
        let mut leases = BTreeSet::new();
        for revision in batch {
            leases.insert(self.target.get(revision.changes[0].key()).await?.map_or(0, |kv| kv.lease()));
        }
        Ok(!leases.contains(&0) && self.source.granted_ttls(leases).await?.is_empty())
    }

    /// Replays up to the source's current revision.
    pub(super) async fn catch_up(&mut self, progress: &mut Progress) -> Result<Lag, Error> {
        let (began, newest) = (Instant::now(), self.source.revision().await?);
        let revisions = (newest - self.replay.revision).max(0);
        while self.replay.revision < newest {
            self.step(pending(), progress).await?;
        }
        Ok(Lag { revisions, duration: began.elapsed() })
    }

    /// Makes the target equal to a source that cannot change. Its cost does not depend on the number of keys.
    pub(super) async fn drain(&mut self, progress: &mut Progress) -> Result<(), Error> {
        self.sync_at = Instant::now() + SYNC_INTERVAL;
        self.catch_up(progress).await?;
        self.leases.sync(false).await?;
        self.replay.check_unchanged().await
    }

    /// Repeats the changes that a watch does not show: of leases, and compactions.
    pub(super) async fn sync(&mut self, rereads_ttls: bool) -> Result<(), Error> {
        self.check_claim().await?;
        self.replay.check_unchanged().await?;
        self.leases.sync(rereads_ttls).await?;
        let revision = self.source.oldest_revision(self.compacted).await?;
        if self.compacted < revision && revision <= self.replay.revision {
            match self.target.kv().compact(CompactionRequest { revision, physical: false }).await {
                Err(status) if error::is_compacted(&status) => {}
                response => drop(response.at(TARGET)?),
            }
            self.compacted = revision;
        }
        self.sync_at = Instant::now() + SYNC_INTERVAL;
        Ok(())
    }

    /// Succeeds only if the source is idle and the target is equal to it.
    pub(super) async fn finish(
        mut self,
        mut verifier: Verifier,
        progress: &mut Progress,
    ) -> Result<String, Error> {
        let (mut deadline, mut last_verdict) = (None, None);
        self.is_finishing = true;
        loop {
            self.catch_up(progress).await?;
            sleep_until(self.changed_at + QUIET_PERIOD).await;
            let mut verdict = Verdict::SourceChanged;
            if self.source.revision().await? == self.replay.revision {
                self.sync(true).await?;
                verdict = verifier.check(self.replay.revision, progress).await?;
            }
            match &verdict {
                Verdict::Equal(summary) => {
                    if !self.is_shadow() {
                        renewal::renew_due(&self.target.ending_standby(), &mut LeaseSchedule::default())
                            .await?;
                    }
                    self.replay.check_unchanged().await?;
                    if self.source.revision().await? == self.replay.revision {
                        return Ok(summary.clone());
                    }
                }
                Verdict::TargetChanged => return Err(Error::Conflict(self.replay.revision + 1)),
                // A lease can be granted or expire between the sync and the check, but not the same one twice.
                Verdict::LeasesDiffer(text) if last_verdict.as_ref() == Some(&verdict) => {
                    return Err(Error::Fatal(text.clone()));
                }
                Verdict::LeasesDiffer(_) | Verdict::SourceChanged => {}
            }
            last_verdict = Some(verdict);
            let problem = match self.changed_at.elapsed() > 2 * QUIET_PERIOD {
                true => "leases keep expiring at the source; wait for them, or use a shadow and --cutover,",
                false => "the source is still changing; stop its clients",
            };
            let deadline = *deadline.get_or_insert_with(|| {
                progress.say("the source is still changing; waiting until it is idle");
                Instant::now() + FINISH_TIMEOUT
            });
            if Instant::now() > deadline {
                let revision = self.replay.revision;
                return Err(Error::Fatal(format!(
                    "the target has reached revision {revision}, but {problem} and run this again"
                )));
            }
        }
    }
}

/// A superseded run finishes its batch before it notices.
async fn wait_until_unchanged(source: &Cluster, target: &Cluster, claim: Claim) -> Result<(), Error> {
    let mut last = None;
    while let revision = Some(target.revision().await?)
        && std::mem::replace(&mut last, revision) != revision
    {
        claim.check(source, target).await?;
        sleep(HANDOVER_PERIOD).await;
    }
    Ok(())
}
