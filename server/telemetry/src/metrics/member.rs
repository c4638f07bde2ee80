//! Exports the engine's counters, sizes and identity under etcd's metric names.

use super::family::{family, labelled, number};
use detcd_engine::engine::{Counters, LEASE_TTL_CLASSES, LeaseTtls, Measurements, Status};
use detcd_engine::request::AlarmKind;
use detcd_member::handle::MemberHandle;
use detcd_member::wire::maintenance::ETCD_VERSION;
use prometheus::proto::{Bucket, Histogram, Metric, MetricFamily, MetricType};
use std::time::SystemTime;

/// What is looked at.
struct Seen {
    status: Status,
    measurements: Measurements,
    reads: u64,
    /// In seconds since 1970; 0 where none was finished since the start.
    last_compaction_secs: u64,
}

impl Seen {
    fn counters(&self) -> &Counters {
        &self.measurements.counters
    }
}

/// Name, type, help, value. Some that end in `_total` are gauges: etcd has them so.
type Row = (&'static str, MetricType, &'static str, fn(&Seen) -> u64);

use MetricType::{COUNTER, GAUGE};

/// What every member knows at once.
const OF_STATUS: &[Row] = &[
    (
        "etcd_debugging_auth_revision",
        GAUGE,
        "Auth revision: the number of changes to users, roles and permissions.",
        |seen| seen.status.auth_revision,
    ),
    (
        "etcd_debugging_mvcc_compact_revision",
        GAUGE,
        "Compaction revision, the oldest readable one; 0 before the first compaction.",
        |seen| u64::try_from(seen.status.compacted_revision).unwrap_or(0),
    ),
    ("etcd_debugging_mvcc_current_revision", GAUGE, "Current revision.", |seen| {
        seen.status.revision.unsigned_abs()
    }),
    (
        "etcd_mvcc_db_total_size_in_bytes",
        GAUGE,
        "Size of keys, values and history in bytes, including compacted data that is not yet freed.",
        |seen| seen.status.state_bytes.saturating_add(seen.status.forgotten_bytes),
    ),
    (
        "etcd_mvcc_db_total_size_in_use_in_bytes",
        GAUGE,
        "Size of keys, values and history in bytes, excluding compacted data.",
        |seen| seen.status.state_bytes,
    ),
    (
        "detcd_live_bytes",
        GAUGE,
        "Size of the current versions of all keys in bytes, excluding history.",
        |seen| seen.status.live_bytes,
    ),
    (
        "etcd_debugging_mvcc_db_compaction_last",
        GAUGE,
        "Unix time at which a compaction last finished freeing memory; 0 if none has.",
        |seen| seen.last_compaction_secs,
    ),
    ("etcd_server_has_leader", GAUGE, "Whether this member knows a leader.", |seen| {
        u64::from(seen.status.leader.is_some())
    }),
    ("etcd_server_is_leader", GAUGE, "Whether this member is the leader.", |seen| {
        u64::from(seen.status.is_leader)
    }),
    ("etcd_server_is_learner", GAUGE, "Whether this member is a learner.", |seen| {
        u64::from(seen.status.is_learner)
    }),
    ("etcd_server_proposals_applied_total", GAUGE, "Index of the last applied log entry.", |seen| {
        seen.status.applied
    }),
    ("etcd_server_proposals_committed_total", GAUGE, "Index of the last committed log entry.", |seen| {
        seen.status.committed
    }),
    ("etcd_server_quota_backend_bytes", GAUGE, "--quota-backend-bytes.", |seen| seen.status.quota_bytes),
];

/// What the main loop is asked for.
const OF_MEASUREMENTS: &[Row] = &[
    ("etcd_debugging_lease_granted_total", COUNTER, "Leases granted.", |seen| seen.counters().leases_granted),
    (
        "etcd_debugging_lease_renewed_total",
        COUNTER,
        "Lease renewals handled by this member as leader.",
        |seen| seen.counters().leases_renewed,
    ),
    ("etcd_debugging_lease_revoked_total", COUNTER, "Leases revoked or expired.", |seen| {
        seen.counters().leases_ended
    }),
    ("etcd_debugging_server_lease_expired_total", COUNTER, "Leases expired.", |seen| {
        seen.counters().leases_expired
    }),
    ("etcd_debugging_mvcc_db_compaction_keys_total", COUNTER, "Key versions freed by compaction.", |seen| {
        seen.counters().compacted_versions
    }),
    ("etcd_debugging_mvcc_keys_total", GAUGE, "Number of keys.", |seen| seen.measurements.keys),
    ("etcd_debugging_mvcc_slow_watcher_total", GAUGE, "Watchers with unsent events.", |seen| {
        seen.measurements.slow_watchers
    }),
    (
        "etcd_debugging_mvcc_total_put_size_in_bytes",
        GAUGE,
        "Total size of the keys and values of all puts in bytes.",
        |seen| seen.counters().put_bytes,
    ),
    ("etcd_debugging_mvcc_watch_stream_total", GAUGE, "Open watch streams.", |seen| {
        seen.measurements.watch_streams
    }),
    ("etcd_debugging_mvcc_watcher_total", GAUGE, "Active watchers.", |seen| seen.measurements.watchers),
    ("etcd_mvcc_delete_total", COUNTER, "DeleteRange operations applied.", |seen| seen.counters().deletes),
    ("etcd_mvcc_put_total", COUNTER, "Puts applied.", |seen| seen.counters().puts),
    (
        "etcd_mvcc_range_total",
        COUNTER,
        "Range requests evaluated by this member, plus ranges in applied transactions.",
        |seen| seen.counters().txn_ranges + seen.reads,
    ),
    ("etcd_mvcc_txn_total", COUNTER, "Applied transactions with more than one operation.", |seen| {
        seen.counters().txns
    }),
    ("etcd_server_leader_changes_seen_total", COUNTER, "Leader changes observed by this member.", |seen| {
        seen.counters().leader_changes
    }),
    ("etcd_server_proposals_failed_total", COUNTER, "Client proposals that timed out.", |seen| {
        seen.counters().proposals_failed
    }),
    ("etcd_server_proposals_pending", GAUGE, "Client proposals waiting to be applied.", |seen| {
        seen.measurements.proposals_pending
    }),
    (
        "etcd_server_heartbeat_send_failures_total",
        COUNTER,
        "Times that this member, as leader, sent heartbeats more than one interval late.",
        |seen| seen.counters().heartbeats_late,
    ),
    (
        "etcd_server_read_indexes_failed_total",
        COUNTER,
        "Linearizable reads that timed out waiting for the leader's confirmation.",
        |seen| seen.counters().reads_failed,
    ),
    (
        "etcd_server_slow_read_indexes_total",
        COUNTER,
        "Equal to etcd_server_read_indexes_failed_total; detcd does not count slow reads separately.",
        |seen| seen.counters().reads_failed,
    ),
];

/// `measurements` are left out where the main loop did not tell them.
pub(super) fn families(member: &MemberHandle, measurements: Option<Measurements>) -> Vec<MetricFamily> {
    let has_measurements = measurements.is_some();
    let seen = Seen {
        status: member.status(),
        measurements: measurements.unwrap_or_default(),
        reads: member.metrics().requests.reads(),
        last_compaction_secs: member.metrics().tasks.since_compaction().map_or(0, |since| {
            let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
            now.saturating_sub(since).as_secs()
        }),
    };
    let rows = OF_STATUS.iter().chain(if has_measurements { OF_MEASUREMENTS } else { &[] });
    let mut families: Vec<MetricFamily> = rows
        .map(|(name, kind, help, value)| family(name, *kind, help, vec![number(*kind, value(&seen) as f64)]))
        .collect();
    if has_measurements {
        families.push(lease_ttls(&seen.counters().lease_ttls));
    }
    families.extend(names(member, &seen.status));
    families
}

/// What is told by labels.
fn names(member: &MemberHandle, status: &Status) -> Vec<MetricFamily> {
    let one =
        |name, help, label: &str, value: &str| family(name, GAUGE, help, vec![labelled(&[(label, value)])]);
    let id = member.member_id().to_string();
    let mut names = vec![
        one("etcd_server_id", "This member's ID, as a label.", "server_id", &id),
        one(
            "etcd_server_version",
            "The etcd version that this member reports, as a label.",
            "server_version",
            ETCD_VERSION,
        ),
    ];
    if status.is_ready {
        let version = status.cluster_version.to_string();
        names.push(one(
            "etcd_cluster_version",
            "The cluster version, as a label.",
            "cluster_version",
            &version,
        ));
    }
    if !status.alarms.is_empty() {
        let raised = status.alarms.iter().map(|alarm| {
            let kind = match alarm.kind {
                AlarmKind::NoSpace => "NOSPACE",
                AlarmKind::Corrupt => "CORRUPT",
            };
            labelled(&[("server_id", &alarm.member.to_string()), ("alarm_type", kind)])
        });
        names.push(family("etcd_debugging_server_alarms", GAUGE, "Active alarms.", raised.collect()));
    }
    names
}

fn lease_ttls(ttls: &LeaseTtls) -> MetricFamily {
    let mut histogram = Histogram::default();
    let mut below = 0;
    let bucket = |class: usize| {
        below += ttls.classes[class];
        let mut bucket = Bucket::default();
        bucket.set_upper_bound((1_u64 << class) as f64);
        bucket.set_cumulative_count(below);
        bucket
    };
    histogram.set_bucket((0..LEASE_TTL_CLASSES).map(bucket).collect());
    histogram.set_sample_count(ttls.classes.iter().sum());
    histogram.set_sample_sum(ttls.sum_secs as f64);
    let mut metric = Metric::default();
    metric.set_histogram(histogram);
    family(
        "etcd_debugging_lease_ttl_total",
        MetricType::HISTOGRAM,
        "TTLs of granted leases in seconds.",
        vec![metric],
    )
}
