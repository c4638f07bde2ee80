//! Metrics of snapshots received from peers.

use crate::clock::Stopwatch;
use crate::metrics::{Bounds, Names};
use detcd_engine::ids::MemberId;
use prometheus::{Histogram, HistogramVec, IntCounterVec, IntGauge, IntGaugeVec};

/// Metrics of incoming snapshots, labelled by sender ID.
#[derive(Clone, Debug)]
pub(super) struct IncomingMetrics {
    in_flight: IntGaugeVec,
    received: IntCounterVec,
    not_received: IntCounterVec,
    receive: HistogramVec,
    received_bytes: IntCounterVec,
    save: Histogram,
    being_applied: IntGauge,
}

/// Tracks one incoming snapshot. Dropping it without calling `received` counts as a failure.
#[derive(Debug)]
pub(crate) struct IncomingSnapshot {
    metrics: IncomingMetrics,
    from: [String; 1],
    began: Stopwatch,
    is_being_applied: bool,
    has_arrived: bool,
}

impl IncomingMetrics {
    pub(super) fn new(names: Names<'_>) -> IncomingMetrics {
        IncomingMetrics {
            in_flight: names.gauges(
                "etcd_network_snapshot_receive_inflights_total",
                "Number of snapshots currently being received from a peer.",
                &["From"],
            ),
            received: names.counters(
                "etcd_network_snapshot_receive_success",
                "Total snapshots received completely from a peer.",
                &["From"],
            ),
            not_received: names.counters(
                "etcd_network_snapshot_receive_failures",
                "Total incoming snapshot transfers that were aborted or rejected.",
                &["From"],
            ),
            receive: names.histograms(
                "etcd_network_snapshot_receive_total_duration_seconds",
                "Time to receive a snapshot and install it.",
                &["From"],
                Bounds::doubling(0.1, 10),
            ),
            received_bytes: names.counters(
                "detcd_snapshot_received_bytes_total",
                "Total bytes of snapshot data accepted from a peer.",
                &["From"],
            ),
            save: names.histogram(
                "etcd_snap_db_save_total_duration_seconds",
                "Time from the first chunk of a received snapshot until it is durable.",
                Bounds::doubling(0.1, 10),
            ),
            being_applied: names.gauge(
                "etcd_server_snapshot_apply_in_progress_total",
                "Whether a snapshot from the leader is being applied (1) or not (0).",
            ),
        }
    }

    /// Initializes a peer's time series to zero.
    pub(super) fn knows(&self, from: &str) {
        self.in_flight.with_label_values(&[from]);
        self.receive.with_label_values(&[from]);
        for counters in [&self.received, &self.not_received, &self.received_bytes] {
            counters.with_label_values(&[from]);
        }
    }

    /// Starts tracking a snapshot when its first chunk arrives.
    pub(super) fn begin(&self, from: MemberId) -> IncomingSnapshot {
        let from = [from.to_string()];
        self.in_flight.with_label_values(&from).inc();
        let (metrics, began) = (self.clone(), Stopwatch::start());
        IncomingSnapshot { metrics, from, began, is_being_applied: false, has_arrived: false }
    }
}

impl IncomingSnapshot {
    /// Counts the bytes of an accepted chunk.
    pub(crate) fn piece(&self, bytes: usize) {
        self.metrics.received_bytes.with_label_values(&self.from).inc_by(bytes as u64);
    }

    /// Records that the snapshot is durable and about to be applied.
    pub(crate) fn saved(&mut self) {
        self.metrics.save.observe(self.began.elapsed().as_secs_f64());
        self.metrics.being_applied.inc();
        self.is_being_applied = true;
    }

    /// Records success: the engine has installed the snapshot, or was already up to date.
    pub(crate) fn received(mut self) {
        self.has_arrived = true;
    }
}

impl Drop for IncomingSnapshot {
    fn drop(&mut self) {
        let IncomingMetrics { in_flight, received, not_received, receive, being_applied, .. } = &self.metrics;
        in_flight.with_label_values(&self.from).dec();
        being_applied.sub(i64::from(self.is_being_applied));
        if self.has_arrived {
            received.with_label_values(&self.from).inc();
            receive.with_label_values(&self.from).observe(self.began.elapsed().as_secs_f64());
        } else {
            not_received.with_label_values(&self.from).inc();
        }
    }
}
