//! Metrics of client requests and watch events.

use super::{Bounds, MILLISECONDS, Names};
use detcd_engine::request::AuthRequest::{Authenticate, Change, IsSomebody, MayAdminister, PasswordOf, Read};
use detcd_engine::request::{AuthChange, AuthRead, MembershipChange, Request};
use prometheus::{Histogram, IntCounter, IntCounterVec, IntGauge};
use std::collections::BTreeMap;
use std::time::Duration;

/// Defines the request kinds from pairs of a label and the pattern that it matches.
macro_rules! kinds {
    ($($kind:literal = $request:pat),* $(,)?) => {
        const KINDS: &[&str] = &[$($kind),*];

        impl Kind {
            /// Classifies a request.
            pub fn of(request: &Request) -> Kind {
                Kind(match request { $($request => $kind),* })
            }
        }
    };
}

// The labels are etcd's. Requests that etcd does not count have detcd-specific labels.
kinds! {
    "Range" = Request::Range(_),
    "Put" = Request::Put(_),
    "DeleteRange" = Request::DeleteRange(_),
    "Txn" = Request::Txn(_),
    "Compaction" = Request::Compact(_),
    "LeaseGrant" = Request::LeaseGrant(_),
    "LeaseRevoke" = Request::LeaseRevoke(_),
    "LeaseKeepAlive" = Request::LeaseKeepAlive(_),
    "LeaseTimeToLive" = Request::LeaseTimeToLive(_),
    "LeaseLeases" = Request::LeaseLeases,
    "MemberList" = Request::MemberList { .. },
    "MemberAdd" = Request::Membership(MembershipChange::Add { .. }),
    "MemberRemove" = Request::Membership(MembershipChange::Remove(_)),
    "MemberPromote" = Request::Membership(MembershipChange::Promote(_)),
    "MemberUpdate" = Request::Membership(MembershipChange::Update { .. }),
    "MoveLeader" = Request::MoveLeader(_),
    "Alarm" = Request::Alarm(_),
    "Downgrade" = Request::Downgrade(_),
    "AuthEnable" = Request::Auth(Change(AuthChange::Enable)),
    "AuthDisable" = Request::Auth(Change(AuthChange::Disable)),
    "AuthUserAdd" = Request::Auth(Change(AuthChange::UserAdd { .. })),
    "AuthUserDelete" = Request::Auth(Change(AuthChange::UserDelete(_))),
    "AuthUserChangePassword" = Request::Auth(Change(AuthChange::UserChangePassword { .. })),
    "AuthUserGrantRole" = Request::Auth(Change(AuthChange::UserGrantRole { .. })),
    "AuthUserRevokeRole" = Request::Auth(Change(AuthChange::UserRevokeRole { .. })),
    "AuthRoleAdd" = Request::Auth(Change(AuthChange::RoleAdd(_))),
    "AuthRoleDelete" = Request::Auth(Change(AuthChange::RoleDelete(_))),
    "AuthRoleGrantPermission" = Request::Auth(Change(AuthChange::RoleGrantPermission { .. })),
    "AuthRoleRevokePermission" = Request::Auth(Change(AuthChange::RoleRevokePermission { .. })),
    "AuthStatus" = Request::Auth(Read(AuthRead::Status)),
    "AuthUserList" = Request::Auth(Read(AuthRead::UserList)),
    "AuthRoleList" = Request::Auth(Read(AuthRead::RoleList)),
    "AuthUserGet" = Request::Auth(Read(AuthRead::UserGet(_))),
    "AuthRoleGet" = Request::Auth(Read(AuthRead::RoleGet(_))),
    "Authenticate" = Request::Auth(Authenticate(_)),
    "AuthCheck" = Request::Auth(PasswordOf(_) | MayAdminister | IsSomebody),
}

/// Successes and failures of one kind.
#[derive(Debug)]
struct ByOutcome {
    ok: Histogram,
    failed: Histogram,
}

/// Client request and watch metrics.
#[derive(Debug)]
pub struct RequestMetrics {
    durations: BTreeMap<&'static str, ByOutcome>,
    range: ByOutcome,
    ranges: IntCounter,
    hash: Histogram,
    full_hash: Histogram,
    backup: Histogram,
    events_sent: IntCounter,
    events_pending: IntGauge,
    promotions: IntCounter,
    /// Failed learner promotions, labelled by error message.
    promotions_refused: IntCounterVec,
}

/// The type of a request, as used in metric labels.
#[derive(Clone, Copy, Debug)]
pub struct Kind(&'static str);

impl RequestMetrics {
    pub(super) fn new(names: Names<'_>) -> RequestMetrics {
        let durations = names.histograms(
            "etcd_server_request_duration_seconds",
            "Request latency until the result is known, excluding the evaluation of large ranges.",
            &["type", "success"],
            MILLISECONDS,
        );
        let range = names.histograms(
            "etcd_server_range_duration_seconds",
            "Time to evaluate a range, excluding the wait for the read index.",
            &["success"],
            Bounds::doubling(0.0001, 20),
        );
        let by_outcome = |kind: &str| ByOutcome {
            ok: durations.with_label_values(&[kind, "true"]),
            failed: durations.with_label_values(&[kind, "false"]),
        };
        RequestMetrics {
            durations: KINDS.iter().map(|kind| (*kind, by_outcome(kind))).collect(),
            range: ByOutcome {
                ok: range.with_label_values(&["true"]),
                failed: range.with_label_values(&["false"]),
            },
            ranges: names.counter(
                "detcd_reads_total",
                "Total ranges and read-only transactions evaluated for this member's clients.",
            ),
            hash: names.histogram(
                "etcd_mvcc_hash_rev_duration_seconds",
                "Time to compute the hash at a revision (HashKV).",
                Bounds::doubling(0.01, 15),
            ),
            full_hash: names.histogram(
                "etcd_mvcc_hash_duration_seconds",
                "Time to compute the hash of the whole state (Hash).",
                Bounds::doubling(0.01, 15),
            ),
            backup: names.histogram(
                "etcd_disk_backend_snapshot_duration_seconds",
                "Duration of backups that the client read completely.",
                Bounds::doubling(0.01, 17),
            ),
            events_sent: names.counter("etcd_debugging_mvcc_events_total", "Total events sent to watchers."),
            events_pending: names.gauge(
                "etcd_debugging_mvcc_pending_events_total",
                "Number of events queued on watch streams but not yet sent.",
            ),
            promotions: names.counter(
                "etcd_server_learner_promote_successes",
                "Total successful learner promotions requested through this member.",
            ),
            promotions_refused: names.counters(
                "etcd_server_learner_promote_failures",
                "Total failed learner promotions requested through this member.",
                &["Reason"],
            ),
        }
    }

    /// Records a request's outcome and latency.
    pub fn decided(&self, kind: Kind, is_ok: bool, took: Duration) {
        self.durations[kind.0].observe(is_ok, took);
    }

    /// Records the evaluation of a read.
    pub fn evaluated(&self, is_ok: bool, took: Duration) {
        self.ranges.inc();
        self.range.observe(is_ok, took);
    }

    /// The number of reads evaluated so far.
    pub fn reads(&self) -> u64 {
        self.ranges.get()
    }

    /// Records the time to hash a revision.
    pub(crate) fn hashed(&self, took: Duration) {
        self.hash.observe(took.as_secs_f64());
    }

    /// Records the time to hash the whole state.
    pub(crate) fn hashed_all(&self, took: Duration) {
        self.full_hash.observe(took.as_secs_f64());
    }

    /// Records the duration of a completed backup.
    pub(crate) fn backed_up(&self, took: Duration) {
        self.backup.observe(took.as_secs_f64());
    }

    /// Counts a learner promotion, or its failure with the reason.
    pub(crate) fn promoted(&self, outcome: Result<(), &str>) {
        match outcome {
            Ok(()) => self.promotions.inc(),
            Err(reason) => self.promotions_refused.with_label_values(&[reason]).inc(),
        }
    }

    /// Counts events that were queued on a watch stream.
    pub(crate) fn events_queued(&self, events: usize) {
        self.events_pending.add(events as i64);
    }

    /// Counts events that left a watch stream's queue, either to be sent or because the stream closed.
    pub(crate) fn events_taken(&self, events: usize, are_sent: bool) {
        self.events_pending.sub(events as i64);
        if are_sent {
            self.events_sent.inc_by(events as u64);
        }
    }
}

impl ByOutcome {
    fn observe(&self, is_ok: bool, took: Duration) {
        let histogram = if is_ok { &self.ok } else { &self.failed };
        histogram.observe(took.as_secs_f64());
    }
}
