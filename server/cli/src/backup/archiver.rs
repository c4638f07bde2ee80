//! The archiver's main loop. Each interval it samples the cluster, and writes the changes up to the sample as a segment.
//! Snapshots and retention run in a background task, which outlives a reconnection.

use super::archive::{Archive, Kind};
use super::arguments::Settings;
use super::format::{self, Manifest};
use super::log_writer::LogWriter;
use super::metrics::Metrics;
use super::sampler::{Sample, Sampler, in_time};
use super::time::now_ms;
use super::{retention, snapshot};
use crate::remote::cluster::{Cluster, Endpoints};
use crate::remote::error::{Error, RETRY_DELAY, SOURCE};
use crate::remote::feed::{Feed, Revision};
use crate::remote::progress::Progress;
use crate::signals::asked_to_stop;
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until};
use tokio_util::sync::CancellationToken;

/// A snapshot is taken early once the log after the last one exceeds both this and that snapshot. That bounds the time and
/// memory of a restore.
const LOG_BYTES_MIN: u64 = 256 << 20;
const SNAPSHOT_RETRY_DELAY: Duration = Duration::from_secs(15);
/// For the last cut, after a signal.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);
/// How often an unchanged error is repeated.
const REPEAT_INTERVAL: Duration = Duration::from_secs(60);

enum Job {
    Snapshot(Result<Manifest, Error>),
    Trim(Result<usize, Error>),
}

struct Archiver {
    archive: Archive,
    interval: Duration,
    snapshot_interval: Duration,
    retention: Duration,
    metrics: Arc<Metrics>,
    progress: Progress,
    stop: CancellationToken,
    /// At most one.
    jobs: JoinSet<Job>,
    /// A snapshot that waits for its cut.
    uploaded: Option<Manifest>,
    /// The current chain's newest snapshot.
    newest: Option<Manifest>,
    /// Retention found that snapshot or its log corrupt.
    needs_snapshot: bool,
    snapshot_not_before: Instant,
    last_failure: Option<(String, Instant)>,
    /// Whether the current connection has archived anything.
    has_archived: bool,
}

/// Archives until a signal or a fatal error.
pub(super) async fn run(settings: Settings) -> Result<String, Error> {
    let Settings { location, cluster, interval, snapshot_interval, retention, metrics_address } = settings;
    let endpoints = Endpoints::new(SOURCE, cluster).map_err(Error::Fatal)?.with_optional_auth();
    let (archive, metrics) = (Archive::create(&location)?, Arc::new(Metrics::new()));
    // At startup, a failure is more likely a wrong setting than an outage.
    archive.chains().await?;
    if let Some(address) = metrics_address {
        Arc::clone(&metrics).listen(address).await?;
    }
    let stop = CancellationToken::new();
    let mut archiver = Archiver {
        archive,
        interval,
        snapshot_interval,
        retention,
        metrics: Arc::clone(&metrics),
        progress: Progress::new(),
        stop: stop.clone(),
        jobs: JoinSet::new(),
        uploaded: None,
        newest: None,
        needs_snapshot: false,
        snapshot_not_before: Instant::now(),
        last_failure: None,
        has_archived: false,
    };
    let stopped = async {
        asked_to_stop().await.map_err(|error| Error::Fatal(format!("cannot handle signals: {error}")))?;
        stop.cancel();
        sleep(STOP_TIMEOUT).await;
        Ok(())
    };
    tokio::select! {
        biased;
        ended = stopped => ended?,
        ended = archiver.with_retries(&endpoints) => ended?,
    }
    Ok(match metrics.revision.get() {
        0 => "stopped before a backup was complete".to_owned(),
        revision => format!("stopped; the archive reaches revision {revision}"),
    })
}

impl Archiver {
    async fn with_retries(&mut self, endpoints: &Endpoints) -> Result<(), Error> {
        // A full archive may have no room for a segment before it is trimmed.
        self.start_trim();
        while !self.stop.is_cancelled() {
            match self.follow(endpoints).await {
                Ok(()) => break,
                // A new connection may succeed where a working one was rejected, as when auth is enabled.
                Err(fatal @ Error::Fatal(_)) if !self.has_archived => return Err(fatal),
                // Resuming finds it, and begins a new chain.
                Err(Error::Gap(_)) => self.report("the cluster compacted changes that were not archived yet"),
                Err(error) => self.report(&error.to_string()),
            }
            sleep(RETRY_DELAY).await;
        }
        Ok(())
    }

    fn report(&mut self, failure: &str) {
        self.metrics.failures.inc();
        if self
            .last_failure
            .as_ref()
            .is_none_or(|(last, at)| last != failure || at.elapsed() >= REPEAT_INTERVAL)
        {
            self.progress.say(&format!("error: {failure}; retrying"));
            self.last_failure = Some((failure.to_owned(), Instant::now()));
        }
    }

    /// Archives over one connection, until a signal or the first error.
    async fn follow(&mut self, endpoints: &Endpoints) -> Result<(), Error> {
        self.has_archived = false;
        let cluster = endpoints.connect().await?;
        let mut sampler = Sampler::open(&cluster).await?;
        let mut sample = sampler.take(true).await?;
        // The snapshots that finished before a full sample are those that it can complete.
        let mut completes_snapshot = self.uploaded.is_some();
        let mut log = self.resume(&sample).await?;
        let (mut feed, mut received) = open_feed(&cluster, &log, sample.state.compacted_revision).await?;
        let mut is_last = false;
        loop {
            while log.segment.last_revision() < sample.state.revision {
                match received.pop_front() {
                    Some(revision) => log.append(&revision).await?,
                    None => received = in_time(feed.next_batch()).await?.into(),
                }
                self.progress
                    .update(|| format!("revision {} of {}", log.segment.last_revision(), feed.newest));
            }
            let (asked_ms, next_at) = (sample.asked_ms, Instant::now() + self.interval);
            log.cut(sample, self.interval.as_millis() as i64).await?;
            self.has_archived = true;
            if completes_snapshot {
                self.complete_snapshot(&mut log).await?;
            }
            if self.newest.is_some() {
                self.metrics.restorable_ms.store(asked_ms, Ordering::Relaxed);
                self.metrics.revision.set(log.segment.last_revision());
            }
            if is_last {
                return Ok(());
            }
            self.start_snapshot_if_due(&cluster, &log);
            // Reading the feed meanwhile keeps the watcher synced, so that a compaction cannot overtake it.
            while self.uploaded.is_none() && !is_last {
                for revision in received.drain(..) {
                    log.append(&revision).await?;
                }
                tokio::select! {
                    biased;
                    () = self.stop.cancelled() => is_last = true,
                    Some(job) = self.jobs.join_next() => self.finish_job(job.expect("a job does not panic")),
                    () = sleep_until(next_at) => break,
                    batch = feed.next_batch() => received = batch?.into(),
                }
            }
            completes_snapshot = self.uploaded.is_some();
            sample = sampler.take(completes_snapshot || is_last).await?;
        }
    }

    async fn resume(&mut self, sample: &Sample) -> Result<LogWriter, Error> {
        let (log, gap) = LogWriter::resume(&self.archive, sample).await?;
        let (chain, revision) = (log.segment.position.chain, log.segment.last_revision());
        if let Some(gap) = gap {
            self.metrics.gaps.inc();
            self.progress
                .say(&format!("error: {gap}; the archive has a gap until the next snapshot is complete"));
        }
        let snapshots = self.archive.snapshots().await?.into_iter();
        self.newest = snapshots
            .filter(|(position, _)| position.chain == chain)
            .filter_map(|(_, manifest)| manifest.ok())
            .next_back();
        if let Some(newest) = &self.newest {
            self.metrics.snapshot_ms.store(newest.time_ms, Ordering::Relaxed);
            self.metrics.restorable_ms.fetch_max(log.segment.time_ms, Ordering::Relaxed);
        }
        self.progress.say(&format!(
            "archiving to {} after revision {revision}, in chain {chain}",
            self.archive.location
        ));
        Ok(log)
    }

    fn start_snapshot_if_due(&mut self, cluster: &Cluster, log: &LogWriter) {
        let is_due = |newest: &Manifest| {
            now_ms() - newest.time_ms >= self.snapshot_interval.as_millis() as i64
                || log.written_bytes > newest.snapshot_bytes.max(LOG_BYTES_MIN)
        };
        let is_due = self.needs_snapshot || self.newest.as_ref().is_none_or(is_due);
        if is_due
            && self.jobs.is_empty()
            && self.uploaded.is_none()
            && Instant::now() >= self.snapshot_not_before
        {
            let upload = snapshot::upload(self.archive.clone(), cluster.clone(), log.segment.position);
            self.jobs.spawn(async { Job::Snapshot(upload.await) });
        }
    }

    fn start_trim(&mut self) {
        let (archive, cutoff_ms) = (self.archive.clone(), now_ms() - self.retention.as_millis() as i64);
        self.jobs.spawn(async move { Job::Trim(retention::trim(&archive, cutoff_ms).await) });
    }

    fn finish_job(&mut self, job: Job) {
        match job {
            Job::Snapshot(Ok(manifest)) => self.uploaded = Some(manifest),
            Job::Snapshot(Err(error)) => {
                self.report(&format!("the snapshot failed: {error}"));
                self.snapshot_not_before = Instant::now() + SNAPSHOT_RETRY_DELAY;
                self.start_trim();
            }
            Job::Trim(Ok(0)) => {}
            Job::Trim(Ok(count)) => self.progress.say(&format!("deleted {count} expired objects")),
            Job::Trim(Err(error)) => {
                self.report(&format!("retention stopped: {error}"));
                if matches!(error, Error::Fatal(_)) {
                    self.needs_snapshot = true;
                    self.snapshot_not_before =
                        Instant::now() + SNAPSHOT_RETRY_DELAY.min(self.snapshot_interval);
                }
            }
        }
    }

    /// Writes the manifest of the uploaded snapshot. The last segment must be a full cut that was sampled after the upload.
    async fn complete_snapshot(&mut self, log: &mut LogWriter) -> Result<(), Error> {
        let next = &log.segment;
        let Some(uploaded) =
            self.uploaded.take().filter(|uploaded| uploaded.position.chain == next.position.chain)
        else {
            return Ok(());
        };
        let (identity, ready_number, revision, time_ms) =
            (next.identity, next.position.number - 1, next.after_revision, next.time_ms);
        let manifest = Manifest { identity, ready_number, revision, time_ms, ..uploaded };
        self.archive.write(Kind::Manifest, manifest.position, format::encode(&manifest).0).await?;
        self.progress.say(&format!(
            "archived a snapshot of {} bytes, restorable from revision {revision}",
            manifest.snapshot_bytes
        ));
        self.metrics.snapshot_ms.store(time_ms, Ordering::Relaxed);
        (self.newest, self.needs_snapshot, log.written_bytes) = (Some(manifest), false, 0);
        self.start_trim();
        Ok(())
    }
}

/// Opens the feed after the log's end, and returns it with the revisions that have arrived already. It starts one revision
/// early if it can, to detect a cluster whose history was replaced.
async fn open_feed(
    cluster: &Cluster,
    log: &LogWriter,
    compacted_revision: i64,
) -> Result<(Feed, VecDeque<Revision>), Error> {
    let last = log.segment.last_revision();
    if log.segment.revision_checksum.is_empty() || last <= compacted_revision {
        return Ok((Feed::after(cluster.clone(), last), VecDeque::new()));
    }
    let mut feed = Feed::after(cluster.clone(), last - 1);
    let mut received = VecDeque::from(in_time(feed.next_batch()).await?);
    log.check_continues(&received.pop_front().expect("a batch is not empty"))?;
    Ok((feed, received))
}
