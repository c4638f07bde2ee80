//! What waits, and how far behind it is: requests and messages, watchers, other members, views that are held.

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
            "What waits for the main loop (requests of clients, watches, messages of members, work done by the member's own \
             tasks), and long reads that wait for a thread.",
            lengths.map(|(queue, length)| labelled(length as f64, "queue", queue)).to_vec(),
        ),
        gauge(
            "detcd_watch_lag_revisions",
            "How many revisions the watcher is behind that is furthest behind.",
            vec![number(MetricType::GAUGE, measurements.watch_lag_revisions as f64)],
        ),
        gauge(
            "detcd_oldest_view_seconds",
            "For how long the oldest view is held of those that long reads, hashes, backups and snapshots hold.",
            vec![number(MetricType::GAUGE, oldest_view.as_secs_f64())],
        ),
    ];
    // A family without a value is no family.
    if !measurements.unacknowledged.is_empty() {
        let of_members = measurements.unacknowledged.iter();
        families.push(gauge(
            "detcd_peer_lag_entries",
            "How many entries of the log a member has not acknowledged to this one, which leads.",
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
