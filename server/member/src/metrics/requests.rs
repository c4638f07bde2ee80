//! Metrics of client requests and watch events.

use super::{Bounds, MILLISECONDS, Names};
use detcd_engine::request::AuthRequest::{Authenticate, Change, IsSomebody, MayAdminister, PasswordOf, Read};
use detcd_engine::request::{AuthChange, AuthRead, MembershipChange, Request};
use prometheus::{Histogram, IntCounter, IntCounterVec, IntGauge};
use std::collections::BTreeMap;
use std::time::Duration;

/// Each kind of request by its name, and how it is told.
macro_rules! kinds {
    ($($kind:literal = $request:pat),* $(,)?) => {
        const KINDS: &[&str] = &[$($kind),*];

        impl Kind {
            /// What is asked.
            pub fn of(request: &Request) -> Kind {
                Kind(match request { $($request => $kind),* })
            }
        }
    };
}

// By etcd's names. Of what etcd does not count as one, the name is our own.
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

/// Of clients' requests and watches.
#[derive(Debug)]
pub struct RequestMetrics {
    durations: BTreeMap<&'static str, ByOutcome>,
    range: ByOutcome,
    ranges: IntCounter,
    hash: Histogram,
    hash_of_all: Histogram,
    backup: Histogram,
    events_sent: IntCounter,
    events_pending: IntGauge,
    promotions: IntCounter,
    /// By the refusal's text.
    promotions_refused: IntCounterVec,
}

/// A request that waits for its answer.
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
            hash_of_all: names.histogram(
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

    /// A request was decided.
    pub fn decided(&self, kind: Kind, is_ok: bool, took: Duration) {
        self.durations[kind.0].observe(is_ok, took);
    }

    /// A read was evaluated.
    pub fn evaluated(&self, is_ok: bool, took: Duration) {
        self.ranges.inc();
        self.range.observe(is_ok, took);
    }

    /// How many reads were evaluated.
    pub fn reads(&self) -> u64 {
        self.ranges.get()
    }

    /// The hash of a revision was computed.
    pub(crate) fn hashed(&self, took: Duration) {
        self.hash.observe(took.as_secs_f64());
    }

    /// The hash of a whole state was computed.
    pub(crate) fn hashed_all(&self, took: Duration) {
        self.hash_of_all.observe(took.as_secs_f64());
    }

    /// A client has all of a backup.
    pub(crate) fn backed_up(&self, took: Duration) {
        self.backup.observe(took.as_secs_f64());
    }

    /// A learner was promoted, or not for this reason.
    pub(crate) fn promoted(&self, outcome: Result<(), &str>) {
        match outcome {
            Ok(()) => self.promotions.inc(),
            Err(reason) => self.promotions_refused.with_label_values(&[reason]).inc(),
        }
    }

    /// So many events wait for their stream.
    pub(crate) fn events_wait(&self, events: usize) {
        self.events_pending.add(events as i64);
    }

    /// A stream took so many of them, to be sent; or it is gone, and they are not.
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
