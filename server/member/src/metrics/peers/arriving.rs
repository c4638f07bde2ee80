//! Snapshots that other members send to this one.

use crate::clock::Stopwatch;
use crate::metrics::{Bounds, Names};
use detcd_engine::ids::MemberId;
use prometheus::{Histogram, HistogramVec, IntCounterVec, IntGauge, IntGaugeVec};

/// Labels are the senders' ids.
#[derive(Clone, Debug)]
pub(super) struct ArrivingMetrics {
    in_flight: IntGaugeVec,
    received: IntCounterVec,
    not_received: IntCounterVec,
    receive: HistogramVec,
    received_bytes: IntCounterVec,
    save: Histogram,
    being_applied: IntGauge,
}

/// A snapshot on its way in. It has failed where this is dropped before it was said to be received.
#[derive(Debug)]
pub(crate) struct Arriving {
    metrics: ArrivingMetrics,
    from: [String; 1],
    began: Stopwatch,
    is_being_applied: bool,
    has_arrived: bool,
}

impl ArrivingMetrics {
    pub(super) fn new(names: Names<'_>) -> ArrivingMetrics {
        ArrivingMetrics {
            in_flight: names.gauges(
                "etcd_network_snapshot_receive_inflights_total",
                "Snapshots that are being received from a member.",
                &["From"],
            ),
            received: names.counters(
                "etcd_network_snapshot_receive_success",
                "Snapshots that a member sent and that arrived whole.",
                &["From"],
            ),
            not_received: names.counters(
                "etcd_network_snapshot_receive_failures",
                "Snapshots that a member began to send and that were given up or refused.",
                &["From"],
            ),
            receive: names.histograms(
                "etcd_network_snapshot_receive_total_duration_seconds",
                "How long it took to receive snapshots, until the member went on from them.",
                &["From"],
                Bounds::doubling(0.1, 10),
            ),
            received_bytes: names.counters(
                "detcd_snapshot_received_bytes_total",
                "Bytes of snapshots that came from a member and were taken.",
                &["From"],
            ),
            save: names.histogram(
                "etcd_snap_db_save_total_duration_seconds",
                "How long it took until snapshots that a leader sent were durable, from their first piece on.",
                Bounds::doubling(0.1, 10),
            ),
            being_applied: names.gauge(
                "etcd_server_snapshot_apply_in_progress_total",
                "Whether the state is being replaced by a snapshot that a leader sent: 1, or 0.",
            ),
        }
    }

    /// Its figures are there, at zero at first.
    pub(super) fn knows(&self, from: &str) {
        self.in_flight.with_label_values(&[from]);
        self.receive.with_label_values(&[from]);
        for counters in [&self.received, &self.not_received, &self.received_bytes] {
            counters.with_label_values(&[from]);
        }
    }

    /// The first piece came.
    pub(super) fn begin(&self, from: MemberId) -> Arriving {
        let from = [from.to_string()];
        self.in_flight.with_label_values(&from).inc();
        let (metrics, began) = (self.clone(), Stopwatch::start());
        Arriving { metrics, from, began, is_being_applied: false, has_arrived: false }
    }
}

impl Arriving {
    /// So much more of it was taken.
    pub(crate) fn piece(&self, bytes: usize) {
        self.metrics.received_bytes.with_label_values(&self.from).inc_by(bytes as u64);
    }

    /// All of it is durable, and the engine is about to take it.
    pub(crate) fn saved(&mut self) {
        self.metrics.save.observe(self.began.elapsed().as_secs_f64());
        self.metrics.being_applied.inc();
        self.is_being_applied = true;
    }

    /// The engine has it, or had as much already.
    pub(crate) fn received(mut self) {
        self.has_arrived = true;
    }
}

impl Drop for Arriving {
    fn drop(&mut self) {
        let ArrivingMetrics { in_flight, received, not_received, receive, being_applied, .. } = &self.metrics;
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
