//! Follows the source over one pair of connections, and finishes with the cutover check.

use super::leases::Leases;
use super::renewal;
use super::replay::Replay;
use super::verify::{Verdict, Verifier};
use crate::remote::cluster::Cluster;
use crate::remote::error::{self, At, Error, TARGET};
use crate::remote::feed::Feed;
use crate::remote::progress::Progress;
use detcd_frontend::lease_schedule::LeaseSchedule;
use detcd_member::pb::CompactionRequest;
use std::future::pending;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until};

/// How often the state that a watch does not show is synchronized.
const SYNC_INTERVAL: Duration = Duration::from_secs(2);
/// How long the source must be unchanged before its clients count as stopped.
const QUIET_PERIOD: Duration = Duration::from_secs(1);
/// How long the cutover waits for that.
const FINISH_TIMEOUT: Duration = Duration::from_secs(20);

pub(super) struct Follower {
    source: Cluster,
    target: Cluster,
    feed: Feed,
    replay: Replay,
    leases: Leases,
    /// The source's compacted revision, as far as it has been repeated at the target.
    compacted: i64,
    sync_at: Instant,
    changed_at: Instant,
}

impl Follower {
    pub(super) async fn start(
        source: Cluster,
        target: Cluster,
        revision: i64,
        granted: mpsc::UnboundedSender<i64>,
    ) -> Result<Follower, Error> {
        let feed = Feed::after(source.clone(), revision);
        let leases = Leases::load(source.clone(), target.clone(), granted).await?;
        let (replay, now) = (Replay::new(target.clone(), revision), Instant::now());
        Ok(Follower { source, target, feed, replay, leases, compacted: 1, sync_at: now, changed_at: now })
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
                self.changed_at = Instant::now();
                self.replay.apply(&batch?, &mut self.leases).await?;
            }
        }
        progress.update(|| format!("revision {} of {}", self.replay.revision, self.feed.newest));
        Ok(())
    }

    async fn sync(&mut self, rereads_ttls: bool) -> Result<(), Error> {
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
        loop {
            let newest = self.source.revision().await?;
            while self.replay.revision < newest {
                self.step(pending(), progress).await?;
            }
            sleep_until(self.changed_at + QUIET_PERIOD).await;
            let mut verdict = Verdict::SourceChanged;
            if self.source.revision().await? == self.replay.revision {
                self.sync(true).await?;
                verdict = verifier.check(self.replay.revision, progress).await?;
            }
            match &verdict {
                Verdict::Equal(summary) => {
                    renewal::renew_due(&self.target.ending_standby(), &mut LeaseSchedule::default()).await?;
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
            let deadline = *deadline.get_or_insert_with(|| {
                progress.say("the source is still changing; waiting for its clients to stop");
                Instant::now() + FINISH_TIMEOUT
            });
            if Instant::now() > deadline {
                return Err(Error::Fatal(format!(
                    "the target has reached revision {}, but the source is still changing; stop its clients and run this again",
                    self.replay.revision
                )));
            }
        }
    }
}
