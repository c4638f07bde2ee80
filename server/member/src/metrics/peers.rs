//! Peer traffic metrics. Labels are member IDs in hexadecimal, as in etcd.

mod arriving;
mod sending;

pub(crate) use arriving::Arriving;

use super::{Bounds, Names};
use arriving::ArrivingMetrics;
use detcd_engine::ids::MemberId;
use prometheus::{Histogram, HistogramVec, IntCounterVec, IntGaugeVec};
use sending::SendingMetrics;

/// Of the way to the other members.
#[derive(Debug)]
pub struct PeerMetrics {
    sent_bytes: IntCounterVec,
    sent_failures: IntCounterVec,
    received_bytes: IntCounterVec,
    received_failures: IntCounterVec,
    active: IntGaugeVec,
    known: IntGaugeVec,
    disconnected: IntCounterVec,
    /// Snapshots on their way out.
    pub(crate) sending: SendingMetrics,
    arriving: ArrivingMetrics,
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
            arriving: ArrivingMetrics::new(names),
            round_trip: names.histograms(
                "etcd_network_peer_round_trip_time_seconds",
                "Round-trip time of a ping to a peer, measured once a second.",
                &["To"],
                Bounds::doubling(0.0001, 16),
            ),
        }
    }

    /// This member itself is one of those it knows, as in etcd.
    pub fn is(&self, local: MemberId) {
        self.known.with_label_values(&[local.to_string(), local.to_string()]).set(1);
    }

    /// Messages to this member are meant to be sent from now on, to where it was not before: its figures are there.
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

    /// It is no member any more.
    pub fn forgets(&self, local: MemberId, remote: MemberId) {
        self.known.with_label_values(&[local.to_string(), remote.to_string()]).set(0);
    }

    /// A stream of messages to a member is open.
    pub fn connected(&self, local: MemberId, remote: MemberId) {
        self.active.with_label_values(&[local.to_string(), remote.to_string()]).set(1);
    }

    /// It broke.
    pub fn disconnected(&self, local: MemberId, remote: MemberId) {
        let labels = [local.to_string(), remote.to_string()];
        self.active.with_label_values(&labels).set(0);
        self.disconnected.with_label_values(&labels).inc();
    }

    /// The response times of pings.
    pub(crate) fn round_trips(&self, to: MemberId) -> Histogram {
        self.round_trip.with_label_values(&[to.to_string()])
    }

    /// Counts a message from another member.
    pub(crate) fn received(&self, from: MemberId, bytes: usize) {
        self.received_bytes.with_label_values(&[from.to_string()]).inc_by(bytes as u64);
    }

    /// A message of so many bytes went to a member.
    pub fn sent(&self, to: &str, bytes: usize) {
        self.sent_bytes.with_label_values(&[to]).inc_by(bytes as u64);
    }

    /// A message to a member was given up.
    pub fn not_sent(&self, to: &str) {
        self.sent_failures.with_label_values(&[to]).inc();
    }

    /// A stream of messages from a member broke.
    pub fn not_received(&self, from: MemberId) {
        self.received_failures.with_label_values(&[from.to_string()]).inc();
    }

    /// A snapshot is on its way from a member, until what is answered here is dropped.
    pub(crate) fn receiving_snapshot(&self, from: MemberId) -> Arriving {
        self.arriving.begin(from)
    }
}
