//! Peer traffic metrics. Labels are member IDs in hexadecimal, as in etcd.

mod arriving;
mod sending;

pub(crate) use arriving::IncomingSnapshot;

use super::{Bounds, Names};
use arriving::IncomingMetrics;
use detcd_engine::ids::MemberId;
use prometheus::{Histogram, HistogramVec, IntCounterVec, IntGaugeVec};
use sending::SendingMetrics;

/// Peer transport metrics.
#[derive(Debug)]
pub struct PeerMetrics {
    sent_bytes: IntCounterVec,
    sent_failures: IntCounterVec,
    received_bytes: IntCounterVec,
    received_failures: IntCounterVec,
    active: IntGaugeVec,
    known: IntGaugeVec,
    disconnected: IntCounterVec,
    /// Metrics of outgoing snapshots.
    pub(crate) sending: SendingMetrics,
    arriving: IncomingMetrics,
    round_trip: HistogramVec,
}

impl PeerMetrics {
    pub(super) fn new(names: Names<'_>) -> PeerMetrics {
        PeerMetrics {
            sent_bytes: names.counters(
                "etcd_network_peer_sent_bytes_total",
                "Total bytes of messages sent to a peer.",
                &["To"],
            ),
            sent_failures: names.counters(
                "etcd_network_peer_sent_failures_total",
                "Total messages dropped because the peer was unreachable or too slow.",
                &["To"],
            ),
            received_bytes: names.counters(
                "etcd_network_peer_received_bytes_total",
                "Total bytes of messages received from a peer.",
                &["From"],
            ),
            received_failures: names.counters(
                "etcd_network_peer_received_failures_total",
                "Total failures of incoming message streams from a peer.",
                &["From"],
            ),
            active: names.gauges(
                "etcd_network_active_peers",
                "Whether messages can currently be sent to a peer (1) or not (0).",
                &["Local", "Remote"],
            ),
            known: names.gauges(
                "etcd_network_known_peers",
                "Set to 1 for each known member, including this one.",
                &["Local", "Remote"],
            ),
            disconnected: names.counters(
                "etcd_network_disconnected_peers_total",
                "Total disconnections of outgoing message streams to a peer.",
                &["Local", "Remote"],
            ),
            sending: SendingMetrics::new(names),
            arriving: IncomingMetrics::new(names),
            round_trip: names.histograms(
                "etcd_network_peer_round_trip_time_seconds",
                "Round-trip time of a ping to a peer, measured once a second.",
                &["To"],
                Bounds::doubling(0.0001, 16),
            ),
        }
    }

    /// Adds this member to the known peers metric, as etcd does.
    pub fn is(&self, local: MemberId) {
        self.known.with_label_values(&[local.to_string(), local.to_string()]).set(1);
    }

    /// Marks a new peer as known, and initializes its time series.
    pub fn knows(&self, local: MemberId, remote: MemberId) {
        let (from, to) = (local.to_string(), remote.to_string());
        self.known.with_label_values(&[&from, &to]).set(1);
        self.active.with_label_values(&[&from, &to]).set(0);
        self.disconnected.with_label_values(&[&from, &to]);
        for counters in [&self.sent_bytes, &self.sent_failures] {
            counters.with_label_values(&[&to]);
        }
        self.round_trip.with_label_values(&[&to]);
        self.sending.knows(&to);
        self.arriving.knows(&to);
        for counters in [&self.received_bytes, &self.received_failures] {
            counters.with_label_values(&[&to]);
        }
    }

    /// Records that a peer was removed from the cluster.
    pub fn forgets(&self, local: MemberId, remote: MemberId) {
        self.known.with_label_values(&[local.to_string(), remote.to_string()]).set(0);
    }

    /// Records that the outgoing stream to a peer has connected.
    pub fn connected(&self, local: MemberId, remote: MemberId) {
        self.active.with_label_values(&[local.to_string(), remote.to_string()]).set(1);
    }

    /// Records that the outgoing stream to a peer has disconnected.
    pub fn disconnected(&self, local: MemberId, remote: MemberId) {
        let labels = [local.to_string(), remote.to_string()];
        self.active.with_label_values(&labels).set(0);
        self.disconnected.with_label_values(&labels).inc();
    }

    /// The histogram of ping round-trip times to a peer.
    pub(crate) fn round_trips(&self, to: MemberId) -> Histogram {
        self.round_trip.with_label_values(&[to.to_string()])
    }

    /// Counts a message from another member.
    pub(crate) fn received(&self, from: MemberId, bytes: usize) {
        self.received_bytes.with_label_values(&[from.to_string()]).inc_by(bytes as u64);
    }

    /// Counts a message sent to a peer.
    pub fn sent(&self, to: &str, bytes: usize) {
        self.sent_bytes.with_label_values(&[to]).inc_by(bytes as u64);
    }

    /// Counts a message to a peer that was dropped.
    pub fn not_sent(&self, to: &str) {
        self.sent_failures.with_label_values(&[to]).inc();
    }

    /// Counts a failure of an incoming stream from a peer.
    pub fn not_received(&self, from: MemberId) {
        self.received_failures.with_label_values(&[from.to_string()]).inc();
    }

    /// Tracks an incoming snapshot until the returned guard is dropped.
    pub(crate) fn receiving_snapshot(&self, from: MemberId) -> IncomingSnapshot {
        self.arriving.begin(from)
    }
}
