//! Metrics of snapshots that this member sends as leader.

use crate::metrics::{Bounds, Names};
use detcd_engine::ids::MemberId;
use prometheus::{HistogramVec, IntCounterVec, IntGaugeVec};
use std::time::Duration;

/// Metrics of outgoing snapshots, labelled by receiver ID.
#[derive(Debug)]
pub(crate) struct SendingMetrics {
    in_flight: IntGaugeVec,
    sent: IntCounterVec,
    not_sent: IntCounterVec,
    send: HistogramVec,
    acknowledged_bytes: IntCounterVec,
}

impl SendingMetrics {
    pub(super) fn new(names: Names<'_>) -> SendingMetrics {
        SendingMetrics {
            in_flight: names.gauges(
                "etcd_network_snapshot_send_inflights_total",
                "Number of snapshots currently being sent to a peer.",
                &["To"],
            ),
            sent: names.counters(
                "etcd_network_snapshot_send_success",
                "Total snapshots sent successfully to a peer.",
                &["To"],
            ),
            not_sent: names.counters(
                "etcd_network_snapshot_send_failures",
                "Total failed snapshot transfers to a peer.",
                &["To"],
            ),
            send: names.histograms(
                "etcd_network_snapshot_send_total_duration_seconds",
                "Duration of successful snapshot transfers to a peer.",
                &["To"],
                Bounds::doubling(0.1, 10),
            ),
            acknowledged_bytes: names.counters(
                "detcd_snapshot_sent_bytes_total",
                "Total bytes of snapshot data acknowledged by a peer.",
                &["To"],
            ),
        }
    }

    /// Initializes a peer's time series to zero.
    pub(super) fn knows(&self, to: &str) {
        self.in_flight.with_label_values(&[to]);
        self.send.with_label_values(&[to]);
        for counters in [&self.sent, &self.not_sent, &self.acknowledged_bytes] {
            counters.with_label_values(&[to]);
        }
    }

    /// Records the start of a transfer.
    pub(crate) fn begin(&self, to: MemberId) {
        self.in_flight.with_label_values(&[to.to_string()]).inc();
    }

    /// Counts bytes that the receiver has acknowledged.
    pub(crate) fn acknowledged(&self, to: MemberId, bytes: usize) {
        self.acknowledged_bytes.with_label_values(&[to.to_string()]).inc_by(bytes as u64);
    }

    /// Records the end of a transfer.
    pub(crate) fn end(&self, to: MemberId, has_arrived: bool, took: Duration) {
        let to = [to.to_string()];
        self.in_flight.with_label_values(&to).dec();
        if has_arrived {
            self.sent.with_label_values(&to).inc();
            self.send.with_label_values(&to).observe(took.as_secs_f64());
        } else {
            self.not_sent.with_label_values(&to).inc();
        }
    }
}
