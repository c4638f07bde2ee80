//! The loop that writes segments and manifests, and decides when a snapshot is due.

use super::{Archiver, Head, NextSnapshot};
use crate::anchor;
use crate::archive::Kind;
use crate::audit::Needed;
use crate::encryption::Recipients;
use crate::error::{Error, split_damage};
use crate::format::{self, Manifest, Position};
use crate::host::in_time;
use crate::log_writer::{LogWriter, TimedSample, WriterSettings};
use crate::resume::{Changes, Resumed, Tail, resume};
use crate::shortage::Shortage;
use crate::source::Connection;
use crate::time;
use crate::timekeeper::{Dating, Reading, TOLERANCE_MS, Timekeeper};
use flate2::Compression;
use std::sync::Arc;
use std::sync::atomic::Ordering;

const RETRY_DELAY_MS: i64 = 1000;
const FULL_RETRIES_MAX: u32 = 5;
const SEGMENT_BYTES_MIN: usize = 256 * 1024;
const PROGRESS_REVISIONS_MIN: i64 = 10_000;
/// A snapshot is taken early once the log after the last one exceeds both this and that snapshot. That bounds the time and
/// memory of a restore.
const LOG_BYTES_MIN: u64 = 256 << 20;
/// A conflict is resolved in favor of the earlier archiver. This limit ends one that is not, as among three.
const CONFLICTS_MAX: u32 = 10;
/// Conflicts are counted again after this long without one.
const CONFLICT_MEMORY_MS: i64 = 60_000;
/// Of a longer time between two samples, only an interval plus this much counts towards retention.
const PAUSE_MAX_MS: i64 = 60_000;
/// After its clock has disagreed with a member's for this long, the archiver tries another member. It doubles each time.
const DISPUTE_MAX_MS: i64 = 10_000;

/// The state that outlives a connection. All times are monotonic.
struct Session {
    timekeeper: Timekeeper,
    sampled_at_ms: Option<i64>,
    /// The writer of the archive's last segment before this process wrote one.
    predecessor: Option<u64>,
    has_written: bool,
    /// The number of recent conflicts, and the time of the last one.
    conflicts: (u32, i64),
    /// Whether the current connection has written a cut.
    has_archived: bool,
    disputed_since_ms: Option<i64>,
    dispute_max_ms: i64,
    has_announced_retention: bool,
    /// Falls when the storage does not take a segment.
    segment_bytes: usize,
}

impl Archiver {
    pub(super) async fn write_log(&self) -> Result<(), Error> {
        let mut session = Session {
            timekeeper: Timekeeper::new(self.settings.clock_skew_max_ms),
            sampled_at_ms: None,
            predecessor: None,
            has_written: false,
            conflicts: (0, 0),
            has_archived: false,
            disputed_since_ms: None,
            dispute_max_ms: DISPUTE_MAX_MS,
            has_announced_retention: false,
            segment_bytes: self.settings.segment_bytes,
        };
        loop {
            (session.has_archived, session.disputed_since_ms) = (false, None);
            let Err(error) = self.follow(&mut session).await else { return Ok(()) };
            match &error {
                // A new connection may succeed where a working one was rejected, as when auth is enabled.
                Error::Fatal(_) if !session.has_archived => return Err(error),
                Error::Conflict(text) => {
                    let (count, last_ms) = session.conflicts;
                    let count = if self.now_ms() - last_ms < CONFLICT_MEMORY_MS { count + 1 } else { 1 };
                    session.conflicts = (count, self.now_ms());
                    if !session.has_written || count > CONFLICTS_MAX {
                        return Err(Error::Conflict(format!("{text}; run one archiver for each archive")));
                    }
                    // The other archiver may have deleted the upload.
                    self.shared().next_snapshot = NextSnapshot::None;
                }
                Error::Unsupported(text)
                    if session.segment_bytes <= SEGMENT_BYTES_MIN && !session.has_archived =>
                {
                    let size_bytes = self.attempted_segment_bytes.load(Ordering::Relaxed);
                    return Err(Error::Fatal(format!(
                        "the storage does not take a segment of {size_bytes} bytes: {text}; a revision cannot be split, so \
                         allow larger requests in the service and in any proxy"
                    )));
                }
                Error::Unsupported(_) => {
                    session.segment_bytes = (session.segment_bytes / 4).max(SEGMENT_BYTES_MIN);
                }
                _ => {}
            }
            self.report_retry(&error);
            self.wait(&self.wake_log, RETRY_DELAY_MS).await;
            if self.shared().is_stopping && !session.has_archived {
                return Ok(());
            }
        }
    }

    /// Archives over one connection, until `stop` or the first error.
    async fn follow(&self, session: &mut Session) -> Result<(), Error> {
        let connection = in_time(&*self.archive.clock, self.source.connect()).await?;
        let tail = Tail::read(&self.archive).await?;
        let last_writer =
            tail.segment().map(|last| last.writer_id).filter(|id| *id != self.settings.writer_id);
        if !session.has_written {
            session.predecessor = last_writer.or(session.predecessor);
        } else if session.conflicts.0 > 0 && last_writer.is_some() && last_writer == session.predecessor {
            // The archiver that this one has continued is still running.
            session.has_written = false;
            return Err(self.archive.conflict());
        }
        if last_writer.is_some() {
            // The other archiver has counted the time since this one's last sample.
            session.sampled_at_ms = None;
        }
        // A full sample can complete the snapshot that was uploaded before it.
        let (mut uploaded, mut is_last) = (self.uploaded(), self.shared().is_stopping);
        let end = tail.segment().map_or((0, 0), |last| (last.time_ms, anchor::revision(last)));
        let (mut sample, mut asked_at_ms) = self.sample(session, &*connection, true, end).await?;
        let (mut log, mut changes) = self.resume(session, &*connection, &sample, &tail).await?;
        loop {
            let next_at_ms = asked_at_ms + self.settings.interval_ms;
            self.write_cut(&mut log, &mut changes, sample).await?;
            (session.has_archived, session.has_written) = (true, true);
            if let Some(uploaded) = uploaded {
                self.complete_snapshot(&mut log, uploaded, asked_at_ms).await?;
            }
            self.publish(&log, asked_at_ms)?;
            if is_last {
                return Ok(());
            }
            self.request_snapshot_if_due(&connection, &log);
            if session
                .disputed_since_ms
                .is_some_and(|since_ms| self.now_ms() - since_ms >= session.dispute_max_ms)
            {
                session.dispute_max_ms *= 2;
                return Err(Error::Transient("the member's clock may be the wrong one".to_owned()));
            }
            self.read_changes_until(next_at_ms, &mut log, &mut changes).await?;
            (uploaded, is_last) = (self.uploaded(), self.shared().is_stopping);
            let is_full = uploaded.is_some() || is_last;
            (sample, asked_at_ms) =
                self.sample(session, &*connection, is_full, (log.segment.time_ms, 0)).await?;
        }
    }

    fn uploaded(&self) -> Option<Manifest> {
        match &self.shared().next_snapshot {
            NextSnapshot::Uploaded(manifest) => Some(manifest.clone()),
            _ => None,
        }
    }

    /// Also returns the monotonic time of the request.
    async fn sample(
        &self,
        session: &mut Session,
        connection: &dyn Connection,
        is_full: bool,
        (archive_ms, past_revision): (i64, i64),
    ) -> Result<(TimedSample, i64), Error> {
        let (clock, asked_at_ms) = (&*self.archive.clock, self.now_ms());
        let state = in_time(clock, connection.sample(is_full, past_revision)).await?;
        if state.fingerprints.is_empty() {
            return Err(Error::Transient("the cluster is still starting".to_owned()));
        }
        let (wall_ms, monotonic_ms) = (clock.wall_ms(), clock.monotonic_ms());
        // Both readings are rounded down.
        let round_trip_ms = monotonic_ms - asked_at_ms + 1;
        let reading = Reading { wall_ms, monotonic_ms, round_trip_ms, member_ms: state.time_ms };
        let dating = session.timekeeper.date(reading, archive_ms);
        if let Some(problem) = dating.problem() {
            self.report(&problem);
        }
        let is_disputed = matches!(dating, Dating::Disputed(_));
        session.disputed_since_ms = is_disputed.then(|| session.disputed_since_ms.unwrap_or(monotonic_ms));
        let pause_ms = monotonic_ms - session.sampled_at_ms.replace(monotonic_ms).unwrap_or(monotonic_ms);
        let elapsed_ms = pause_ms.clamp(0, self.settings.interval_ms + PAUSE_MAX_MS);
        let time_ms = dating.time_ms().filter(|_| round_trip_ms <= TOLERANCE_MS);
        let between_ms = time_ms.map(|time_ms| reading.bounds_ms(time_ms));
        Ok((TimedSample { state, is_full, between_ms, elapsed_ms }, asked_at_ms))
    }

    async fn resume(
        &self,
        session: &mut Session,
        connection: &dyn Connection,
        sample: &TimedSample,
        tail: &Tail,
    ) -> Result<(LogWriter, Changes), Error> {
        let (archive, settings) = (&self.archive, &self.settings);
        let writer =
            (settings.writer_id, self.shared().head.map(|head| head.position).filter(|head| head.number > 1));
        let Resumed { mut segment, changes, gap, closing } =
            resume(archive, (connection, &sample.state), tail, writer).await?;
        if tail.is_encrypted() && settings.recipients.is_none() {
            let location = &archive.location;
            return Err(Error::Fatal(format!(
                "archive {location} is encrypted; name its public keys with --encrypt-to"
            )));
        }
        let (retention, warning) = settings.retention.resolve(tail);
        // Format 1 counted by the wall clock, which may have been ahead.
        (segment.retention, segment.elapsed_ms) =
            (retention, segment.elapsed_ms.min(archive.clock.wall_ms().max(0)));
        segment.endpoints = settings.endpoints.iter().map(|url| segment.identity.hash_of(url)).collect();
        let (position, elapsed_ms) = (segment.position, segment.elapsed_ms);
        let base = self.find_base(tail, position).await?;
        {
            let mut shared = self.shared();
            // A full archive may have no room for a segment before it is trimmed.
            shared.wants_trim |= shared.head.is_none();
            shared.head = Some(Head::before(&segment));
            shared.has_rival = false;
            shared.base = base.filter(|base| Some(base.position) != shared.damaged);
            shared.status.snapshot_at_ms = shared.base.as_ref().map(|base| {
                let dated_age_ms =
                    sample.between_ms.filter(|_| !base.is_undated).map(|(now_ms, _)| now_ms - base.time_ms);
                self.now_ms() - dated_age_ms.unwrap_or(0).max(elapsed_ms - base.elapsed_ms)
            });
            if shared.base.is_none() {
                shared.status.restorable = None;
            }
        }
        self.wake_audit.notify_one();
        self.wake_maintenance.notify_one();
        let (recipients, interval_ms) = (settings.recipients.clone(), settings.interval_ms);
        let (segment_bytes, attempted_bytes) =
            (session.segment_bytes, Arc::clone(&self.attempted_segment_bytes));
        let settings = WriterSettings { recipients, interval_ms, segment_bytes, attempted_bytes };
        if let Some(closing) = closing {
            LogWriter::new(archive.clone(), settings.clone(), closing).write().await?;
        }
        if let Some(gap) = gap {
            self.shared().status.gaps += 1;
            self.say(&format!("error: {gap}; the archive has a gap until the next snapshot is complete"));
        }
        let (location, revision) = (&archive.location, segment.after_revision);
        let kept = retention.map_or("everything".to_owned(), |retention| retention.describe());
        self.say(&format!(
            "archiving to {location} after revision {revision}, in chain {}; keeping {kept}; the source is cluster {:x}",
            position.chain, segment.identity.cluster_id
        ));
        if let Some(warning) =
            warning.filter(|_| !std::mem::replace(&mut session.has_announced_retention, true))
        {
            self.say(&format!("warning: {warning}"));
        }
        Ok((LogWriter::new(archive.clone(), settings, segment).after(tail.segment()), changes))
    }

    /// The chain's newest snapshot, if its objects are present.
    async fn find_base(&self, tail: &Tail, head: Position) -> Result<Option<Manifest>, Error> {
        let newest =
            tail.manifests.values().flatten().rfind(|manifest| manifest.position.chain == head.chain);
        let Some(newest) = newest else { return Ok(None) };
        if let Err((_, problem)) = split_damage(Needed::list(&self.archive, newest, head).await)? {
            self.report(&format!("{problem}; taking a new snapshot"));
            return Ok(None);
        }
        Ok(Some(newest.clone()))
    }

    async fn write_cut(
        &self,
        log: &mut LogWriter,
        changes: &mut Changes,
        sample: TimedSample,
    ) -> Result<(), Error> {
        let wanted = sample.state.revision;
        let is_far_behind = wanted - log.segment.last_revision() > PROGRESS_REVISIONS_MIN;
        while log.segment.last_revision() < wanted {
            match changes.received.pop_front() {
                Some(revision) => self.retry_if_full(log.append(revision).await, log).await?,
                None => {
                    changes.received = in_time(&*self.archive.clock, changes.feed.next_batch()).await?.into()
                }
            }
            if is_far_behind {
                self.archive
                    .reporter
                    .progress(&|| format!("revision {} of {wanted}", log.segment.last_revision()));
            }
        }
        if log.segment.last_revision() > wanted {
            return Err(Error::Transient(format!("the cluster has gone back to revision {wanted}")));
        }
        if sample.between_ms.is_some_and(|(_, time_ms)| log.is_behind(time_ms)) {
            self.report(&format!(
                "the archive reaches {}, which the clock has not; backups get no time until it does; correct the clock \
                 or, if it is right, use an empty location",
                time::format(log.segment.time_ms)
            ));
        }
        self.retry_if_full(log.cut(sample).await, log).await
    }

    /// Keeps a rejected segment while room is made. A new connection would lose it if the cluster compacted meanwhile.
    async fn retry_if_full(&self, mut written: Result<(), Error>, log: &mut LogWriter) -> Result<(), Error> {
        for _ in 0..FULL_RETRIES_MAX {
            let Err(error @ Error::Full(_)) = &written else { break };
            self.report_retry(error);
            self.wait(&self.wake_log, RETRY_DELAY_MS).await;
            written = log.write().await;
        }
        written
    }

    /// Reading the feed between samples keeps the watcher synced, so that a compaction cannot overtake it.
    async fn read_changes_until(
        &self,
        until_ms: i64,
        log: &mut LogWriter,
        changes: &mut Changes,
    ) -> Result<(), Error> {
        while self.uploaded().is_none() && !self.shared().is_stopping {
            while let Some(revision) = changes.received.pop_front() {
                self.retry_if_full(log.append(revision).await, log).await?;
            }
            let left_ms = until_ms - self.now_ms();
            if left_ms <= 0 {
                break;
            }
            tokio::select! {
                biased;
                () = self.wait(&self.wake_log, left_ms) => {}
                batch = changes.feed.next_batch() => changes.received = batch?.into(),
            }
        }
        Ok(())
    }

    /// Announces the cut that was just made to the other loops and the metrics.
    fn publish(&self, log: &LogWriter, asked_at_ms: i64) -> Result<(), Error> {
        let (mut shared, next) = (self.shared(), &log.segment);
        if shared.has_rival {
            return Err(self.archive.conflict());
        }
        shared.log_shortage = Shortage::default();
        shared.head = Some(Head::before(next));
        if !shared.is_audit_failing && !shared.is_read_back_failing {
            shared.status.restorable = shared.base.is_some().then_some((next.after_revision, asked_at_ms));
        }
        Ok(())
    }

    fn request_snapshot_if_due(&self, connection: &Arc<dyn Connection>, log: &LogWriter) {
        let (mut shared, now_ms) = (self.shared(), self.now_ms());
        let is_due = match (&shared.base, shared.status.snapshot_at_ms) {
            (Some(base), Some(at_ms)) => {
                now_ms - at_ms >= self.settings.snapshot_interval_ms
                    || log.written_bytes > base.snapshot_bytes.max(LOG_BYTES_MIN)
                    || base.recipients != self.settings.recipients.as_ref().map_or(0, Recipients::digest)
                    || shared.is_space_low
            }
            _ => true,
        };
        let is_idle = matches!(shared.next_snapshot, NextSnapshot::None);
        if is_due && is_idle && shared.snapshot_not_before_ms.is_none_or(|at_ms| now_ms >= at_ms) {
            // Only the archiver that wrote the previous segment uses this position.
            shared.next_snapshot = NextSnapshot::Uploading(log.segment.position);
            shared.snapshot_request = Some(Arc::clone(connection));
            self.wake_snapshots.notify_one();
        }
    }

    /// Writes the manifest of an uploaded snapshot. The last segment must be a full cut that was sampled after the upload.
    async fn complete_snapshot(
        &self,
        log: &mut LogWriter,
        uploaded: Manifest,
        asked_at_ms: i64,
    ) -> Result<(), Error> {
        let next = &log.segment;
        if uploaded.position.chain != next.position.chain {
            self.shared().next_snapshot = NextSnapshot::None;
            return Ok(());
        }
        assert!(uploaded.position < next.position, "a snapshot's cut follows its position");
        let manifest = Manifest {
            identity: next.identity,
            ready_number: next.position.number - 1,
            revision: next.after_revision,
            time_ms: next.time_ms,
            elapsed_ms: next.elapsed_ms,
            retention: next.retention,
            is_undated: !log.is_dated(),
            recipients: self.settings.recipients.as_ref().map_or(0, Recipients::digest),
            ..uploaded
        };
        let (bytes, _) = format::encode(&manifest, Compression::fast());
        match self.archive.write(Kind::Manifest, manifest.position, bytes).await {
            // An earlier attempt was stored after all, with an earlier cut. That one is valid too.
            Ok(()) | Err(Error::Conflict(_)) => {}
            Err(error) => return Err(error),
        }
        let (size_bytes, revision) = (manifest.snapshot_bytes, manifest.revision);
        self.say(&format!("archived a snapshot of {size_bytes} bytes, restorable from revision {revision}"));
        log.written_bytes = 0;
        let mut shared = self.shared();
        (shared.next_snapshot, shared.base) = (NextSnapshot::None, Some(manifest));
        (shared.status.snapshot_at_ms, shared.is_space_low, shared.wants_trim) =
            (Some(asked_at_ms), false, true);
        self.wake_audit.notify_one();
        self.wake_maintenance.notify_one();
        Ok(())
    }
}
