//! Queue and lag metrics: pending requests and messages, watcher lag, peer lag and the age of held views.

use super::family::{family, number, with_labels};
use detcd_engine::engine::Measurements;
use detcd_member::handle::{MemberHandle, QueueLengths};
use prometheus::proto::{Metric, MetricFamily, MetricType};

/// As the main loop told it.
pub(super) fn families(
    member: &MemberHandle,
    measurements: &Measurements,
    queues: QueueLengths,
) -> Vec<MetricFamily> {
    let gauge = |name, help, values| family(name, MetricType::GAUGE, help, values);
    let QueueLengths { requests, watches, messages, done } = queues;
    let reads = member.reads_waiting();
    let lengths = [
        ("requests", requests),
        ("watches", watches),
        ("messages", messages),
        ("done", done),
        ("reads", reads),
    ];
    let oldest_view = member.metrics().views.oldest().unwrap_or_default();
    let mut families = vec![
        gauge(
            "detcd_queue_length",
            "Items queued for the main loop (client requests, watches, peer messages, results of \
             background tasks), and long reads waiting for a thread.",
            lengths.map(|(queue, length)| labelled(length as f64, "queue", queue)).to_vec(),
        ),
        gauge(
            "detcd_watch_lag_revisions",
            "Lag of the slowest watcher in revisions.",
            vec![number(MetricType::GAUGE, measurements.watch_lag_revisions as f64)],
        ),
        gauge(
            "detcd_oldest_view_seconds",
            "Age of the oldest view held by a long read, hash, backup or snapshot, in seconds.",
            vec![number(MetricType::GAUGE, oldest_view.as_secs_f64())],
        ),
    ];
    // A family without a value is no family.
    if !measurements.unacknowledged.is_empty() {
        let of_members = measurements.unacknowledged.iter();
        families.push(gauge(
            "detcd_peer_lag_entries",
            "Log entries that each peer has not acknowledged; reported by the leader.",
            of_members
                .map(|(member, entries)| labelled(*entries as f64, "To", &member.to_string()))
                .collect(),
        ));
    }
    families
}

fn labelled(value: f64, name: &str, label: &str) -> Metric {
    with_labels(number(MetricType::GAUGE, value), &[(name, label)])
}
