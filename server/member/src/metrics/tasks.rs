//! Metrics of the member's internal tasks: the main loop, the WAL and snapshots.

use super::{Bounds, MILLISECONDS, Names};
use crate::clock::Stopwatch;
use detcd_engine::interface::{HandoverCause, Health};
use prometheus::{Gauge, Histogram, IntCounter, IntCounterVec, IntGauge};
use std::panic::AssertUnwindSafe;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// The default for `--warning-apply-duration`.
const SLOW_TURN_MS: u64 = 100;

/// Metrics of the member's internal tasks.
#[derive(Debug)]
pub struct TaskMetrics {
    pub(crate) turn: Histogram,
    turn_inputs: Histogram,
    slow_turns: IntCounter,
    slow_turn_ms: AtomicU64,
    log_batch: Histogram,
    log_round: Histogram,
    checkpoint: Histogram,
    damaged_files: IntCounter,
    /// Indexed by `DiskWork`.
    disk_waits: [Gauge; 4],
    degraded: IntGauge,
    /// Wrapped in `AssertUnwindSafe` so that `TaskMetrics`, which is in the stable API, keeps its auto
    /// traits.
    handovers: AssertUnwindSafe<IntCounterVec>,
    /// In milliseconds, to match etcd.
    compaction_ms: Histogram,
    last_compaction: Mutex<Option<Stopwatch>>,
}

impl TaskMetrics {
    pub(super) fn new(names: Names<'_>) -> TaskMetrics {
        let turn = names.histograms(
            "etcd_server_apply_duration_seconds",
            "Duration of main loop iterations, each of which may apply many commands.",
            &["version", "op", "success"],
            Bounds::doubling(0.0001, 20),
        );
        let disk_waits = names.register(prometheus::GaugeVec::new(
            prometheus::Opts::new(
                "detcd_disk_wait_seconds",
                "How long the disk operation in progress has been running, or 0.",
            ),
            &["operation"],
        ));
        let handovers = names.counters(
            "detcd_leader_handovers_total",
            "Total attempts to hand leadership over because of this member's disk, network or priority.",
            &["cause"],
        );
        for cause in HandoverCause::ALL {
            handovers.with_label_values(&[cause.name()]).reset();
        }
        TaskMetrics {
            disk_waits: ["wal", "snapshot", "value_read", "catch_up_read"].map(|name| disk_waits.with_label_values(&[name])),
            degraded: names.gauge("detcd_cluster_degraded", "Whether writes depend on the witness, because a data member is missing or behind."),
            handovers: AssertUnwindSafe(handovers),
            turn: turn.with_label_values(&["v3", "Turn", "true"]),
            turn_inputs: names.histogram(
                "detcd_main_loop_turn_inputs",
                "Number of requests, messages and other inputs per main loop iteration.",
                Bounds::doubling(1.0, 13),
            ),
            slow_turns: names.counter(
                "etcd_server_slow_apply_total",
                "Total main loop iterations that took longer than --warning-apply-duration.",
            ),
            slow_turn_ms: AtomicU64::new(SLOW_TURN_MS),
            log_batch: names.histogram(
                "detcd_wal_batch_writes",
                "Number of writes per WAL fsync.",
                Bounds::doubling(1.0, 11),
            ),
            log_round: names.histogram(
                "etcd_disk_backend_commit_duration_seconds",
                "Time to make a batch of entries durable: the WAL write, the fsync and the handoff to the disk thread.",
                MILLISECONDS,
            ),
            checkpoint: names.histogram(
                "etcd_debugging_snap_save_total_duration_seconds",
                "Time to write a snapshot of the state in the background.",
                MILLISECONDS,
            ),
            damaged_files: names.counter(
                "detcd_damaged_files_total",
                "Total corrupt files found in the data directory, counted again on every scan.",
            ),
            compaction_ms: names.histogram(
                "etcd_debugging_mvcc_db_compaction_total_duration_milliseconds",
                "Time until a compaction has freed its memory, which it does incrementally.",
                Bounds::doubling(100.0, 14),
            ),
            last_compaction: Mutex::default(),
        }
    }

    pub(crate) fn set_health(&self, health: &Health) {
        for (gauge, waited_ms) in self.disk_waits.iter().zip(health.waited_ms) {
            gauge.set(Duration::from_millis(waited_ms).as_secs_f64());
        }
        self.degraded.set(health.is_degraded.into());
    }

    pub(crate) fn handed_over(&self, cause: &str) {
        self.handovers.with_label_values(&[cause]).inc();
    }

    /// Sets the duration above which a main loop iteration counts as slow.
    pub fn call_slow_after(&self, turn: Duration) {
        self.slow_turn_ms.store(u64::try_from(turn.as_millis()).unwrap_or(u64::MAX), Ordering::Relaxed);
    }

    /// Records a main loop iteration. Returns the slow threshold if the iteration exceeded it.
    pub(crate) fn record_turn(&self, inputs: usize, took: Duration) -> Option<Duration> {
        self.turn.observe(took.as_secs_f64());
        self.turn_inputs.observe(inputs as f64);
        let expected = Duration::from_millis(self.slow_turn_ms.load(Ordering::Relaxed));
        let is_slow = took > expected;
        self.slow_turns.inc_by(u64::from(is_slow));
        is_slow.then_some(expected)
    }

    /// Records that a batch of WAL writes is durable.
    pub(crate) fn persisted(&self, writes: usize, took: Duration) {
        self.log_batch.observe(writes as f64);
        self.log_round.observe(took.as_secs_f64());
    }

    /// Records that a physical compaction has finished.
    pub(crate) fn compacted(&self, took_ms: u64) {
        self.compaction_ms.observe(took_ms as f64);
        *self.last_compaction.lock().expect("no panic while it is held") = Some(Stopwatch::start());
    }

    /// The time since the last compaction finished, or `None` if none has since startup.
    pub fn since_compaction(&self) -> Option<Duration> {
        let last = *self.last_compaction.lock().expect("no panic while it is held");
        last.map(Stopwatch::elapsed)
    }

    /// Counts corrupt files.
    pub(crate) fn count_damaged(&self, files: usize) {
        self.damaged_files.inc_by(files as u64);
    }

    /// Records the time to write a checkpoint.
    pub(crate) fn checkpointed(&self, took: Duration) {
        self.checkpoint.observe(took.as_secs_f64());
    }
}
