//! The archiver: four loops that run concurrently in one task, and the state that they share.
//!
//! - `log` samples the cluster each interval, and writes the changes up to the sample as a segment.
//! - `upload_snapshots` stores the snapshots that `log` asks for.
//! - `audit` checks that the newest state can still be restored.
//! - `maintain` does the slow reads and all deletions.

mod log;
mod upkeep;

use crate::archive::Archive;
use crate::encryption::Recipients;
use crate::error::Error;
use crate::format::{Identity, Manifest, Position, Retention, Segment};
use crate::retention::RetentionFlags;
use crate::shortage::Shortage;
use crate::source::{Connection, Source};
use crate::timekeeper::SKEW_MAX_MS;
use std::collections::btree_map::{BTreeMap, Entry};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use tokio::sync::Notify;

/// How often an unchanged error is repeated.
const REPEAT_INTERVAL_MS: i64 = 60_000;
const SNAPSHOT_RETRY_DELAY_MS: i64 = 15_000;

/// The flags of `detcd backup`, and the sizes that the simulator reduces.
#[derive(Clone)]
#[non_exhaustive]
pub struct Settings {
    /// Must be random, and not 0.
    pub writer_id: u64,
    /// `--from`.
    pub endpoints: Vec<String>,
    /// `--interval`.
    pub interval_ms: i64,
    /// `--snapshot-interval`.
    pub snapshot_interval_ms: i64,
    /// `--max-clock-skew`.
    pub clock_skew_max_ms: i64,
    /// `--retention` and its companions.
    pub retention: RetentionFlags,
    /// `--encrypt-to`.
    pub recipients: Option<Recipients>,
    /// A segment is written early at this size.
    pub segment_bytes: usize,
    /// The size of a snapshot's parts.
    pub part_bytes: u64,
}

impl Settings {
    /// The defaults.
    pub fn new(writer_id: u64) -> Settings {
        Settings {
            writer_id,
            endpoints: Vec::new(),
            interval_ms: 1000,
            snapshot_interval_ms: 3_600_000,
            clock_skew_max_ms: SKEW_MAX_MS,
            retention: RetentionFlags::default(),
            recipients: None,
            segment_bytes: 16 << 20,
            part_bytes: 8 << 20,
        }
    }
}

/// The archiver's metrics.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct Status {
    /// The revision that a restore without a target reaches, and the monotonic time at which it was current. `None` while
    /// that restore would fail, or is not known to succeed.
    pub restorable: Option<(i64, i64)>,
    /// The monotonic time of the newest intact snapshot.
    pub snapshot_at_ms: Option<i64>,
    /// Failed operations and detected faults.
    pub failures: u64,
    /// Chains that were begun because the previous one could not be continued.
    pub gaps: u64,
    /// Times that history within the retention period was deleted to make room.
    pub evictions: u64,
}

/// The end of the log, once the cluster is known to be the archive's.
#[derive(Clone, Copy)]
struct Head {
    /// Of the next segment.
    position: Position,
    elapsed_ms: i64,
    retention: Option<Retention>,
    identity: Identity,
}

impl Head {
    fn before(&Segment { position, elapsed_ms, retention, identity, .. }: &Segment) -> Head {
        Head { position, elapsed_ms, retention, identity }
    }
}

/// The progress of the next snapshot.
#[derive(Default)]
enum NextSnapshot {
    #[default]
    None,
    Uploading(Position),
    /// It waits for a full cut, and then gets its manifest.
    Uploaded(Manifest),
}

#[derive(Default)]
struct Shared {
    status: Status,
    head: Option<Head>,
    /// The current chain's newest snapshot, unless it or its log is damaged.
    base: Option<Manifest>,
    /// The last snapshot that was rejected as `base`.
    damaged: Option<Position>,
    next_snapshot: NextSnapshot,
    snapshot_request: Option<Arc<dyn Connection>>,
    snapshot_not_before_ms: Option<i64>,
    /// The only snapshot must be replaced while there is room for another.
    is_space_low: bool,
    /// While the audit or the read-back fails, the restorable state does not advance.
    is_audit_failing: bool,
    is_read_back_failing: bool,
    wants_read_back: bool,
    wants_trim: bool,
    wants_room: bool,
    log_shortage: Shortage,
    snapshot_shortage: Shortage,
    /// Another archiver has written objects after `head`, or has begun the archive again.
    has_rival: bool,
    is_stopping: bool,
    /// When each kind of error was last printed.
    reported_at_ms: BTreeMap<String, i64>,
}

/// Appends a cluster's history to an archive.
pub struct Archiver {
    archive: Archive,
    source: Arc<dyn Source>,
    settings: Settings,
    shared: Mutex<Shared>,
    attempted_segment_bytes: Arc<AtomicU64>,
    wake_log: Notify,
    wake_snapshots: Notify,
    wake_audit: Notify,
    wake_maintenance: Notify,
}

impl Archiver {
    /// Nothing happens before `run`.
    pub fn new(archive: Archive, source: Arc<dyn Source>, settings: Settings) -> Archiver {
        Archiver {
            archive,
            source,
            settings,
            shared: Mutex::default(),
            attempted_segment_bytes: Arc::default(),
            wake_log: Notify::new(),
            wake_snapshots: Notify::new(),
            wake_audit: Notify::new(),
            wake_maintenance: Notify::new(),
        }
    }

    /// Archives until `stop`, or until an error that retrying cannot resolve.
    pub async fn run(&self) -> Result<(), Error> {
        // At startup, a failure is more likely a wrong setting than an outage.
        self.archive.chains().await?;
        tokio::select! {
            biased;
            ended = Box::pin(self.write_log()) => ended,
            error = Box::pin(self.upload_snapshots()) => Err(error),
            never = Box::pin(self.audit()) => match never {},
            never = Box::pin(self.maintain()) => match never {},
        }
    }

    /// Makes `run` return after a last cut.
    pub fn stop(&self) {
        self.shared().is_stopping = true;
        self.wake_log.notify_one();
    }

    /// The current metrics.
    pub fn status(&self) -> Status {
        self.shared().status
    }

    fn shared(&self) -> MutexGuard<'_, Shared> {
        self.shared.lock().expect("no panic while it is held")
    }

    fn now_ms(&self) -> i64 {
        self.archive.clock.monotonic_ms()
    }

    fn say(&self, text: &str) {
        self.archive.reporter.say(text);
    }

    /// Counts a failure, and prints it unless one that differs only in its numbers was printed recently.
    fn report(&self, failure: &str) {
        let (mut shared, now_ms) = (self.shared(), self.now_ms());
        shared.status.failures += 1;
        shared.reported_at_ms.retain(|_, at_ms| now_ms - *at_ms < REPEAT_INTERVAL_MS);
        let kind = failure.replace(|character: char| character.is_ascii_digit(), "");
        if let Entry::Vacant(unreported) = shared.reported_at_ms.entry(kind) {
            unreported.insert(now_ms);
            drop(shared);
            self.say(&format!("error: {failure}"));
        }
    }

    /// Reports a failure that is followed by another attempt.
    fn report_retry(&self, error: &Error) {
        self.report(&format!("{error}; retrying"));
        if let Error::Full(_) = error {
            let mut shared = self.shared();
            shared.log_shortage.rejected(self.attempted_segment_bytes.load(Ordering::Relaxed));
            shared.wants_room = true;
            self.wake_maintenance.notify_one();
        }
    }

    /// Stops relying on a snapshot, which makes a new one due.
    fn reject_base(&self, base: &Manifest, problem: &str) {
        let mut shared = self.shared();
        if shared.base.take_if(|current| current.position == base.position).is_none() {
            return;
        }
        shared.damaged = Some(base.position);
        // Nothing is audited until the next snapshot, which must not count before the storage is known to be readable.
        shared.is_audit_failing = true;
        (shared.status.restorable, shared.status.snapshot_at_ms) = (None, None);
        drop(shared);
        self.report(&format!("{problem}; taking a new snapshot"));
    }

    /// Waits for a notification, but no longer than this.
    async fn wait(&self, wake: &Notify, duration_ms: i64) {
        tokio::select! {
            biased;
            () = wake.notified() => {}
            () = self.archive.clock.sleep(duration_ms) => {}
        }
    }
}
