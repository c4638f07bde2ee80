//! Peer messages as the engine handles them. `PeerBody` is public API and cannot gain variants, so newer
//! kinds are defined here.

use super::PeerBody;
use crate::history::History;
use crate::ids::{LeaseId, MemberId};
use crate::time::Time;
use bytes::Bytes;

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Message {
    /// A message that has its own frame type.
    Plain(PeerBody),
    Probe(Probe),
    Report(Report),
    /// A `ReadIndex` that also confirms the leader in the sender's term.
    ReadIndexInTerm {
        attempt: u64,
        term: u64,
    },
    /// The sender is keeping the leases of a restored cluster from expiring, except for the listed ones (see
    /// `engine::standby`).
    StandbyHolding(Vec<LeaseId>),
    StandbyEnded,
    /// For a witness: the chunks of a snapshot that contains only the membership.
    Roster(Vec<Bytes>),
}

/// The peer protocol level that a member supports. It is separate from the cluster version, which is an etcd
/// version.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Protocol(pub(super) u64);

impl Protocol {
    /// The level of release c29e6e2c, which supports all `Message` kinds, witnesses and member replacement.
    /// Earlier releases send no probes or reports.
    pub(crate) const WITNESS: Protocol = Protocol(1);
    /// The level of release 0.1.1, in which reports list unreachable members.
    pub(crate) const CURRENT: Protocol = Protocol(2);
}

/// Requests a report. The recipient uses the other fields only if the sender is its leader.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Probe {
    /// The send time, on the sender's clock.
    pub(crate) sent_at: Time,
    pub(crate) protocol: Protocol,
    /// Some member still needs the entries after this index.
    pub(crate) needed_after: u64,
    /// The leader is considering a leadership transfer, so the other members should measure their links.
    pub(crate) wants_links: bool,
    /// The voters with free disk space do not form a quorum.
    pub(crate) is_quorum_full: bool,
    /// The term in which the sender accepts `ReadIndexInTerm`, or 0 if it is not the leader.
    pub(crate) leader_term: u64,
    pub(crate) all_support_witness: bool,
    pub(crate) is_degraded: bool,
    /// The first revision that a lagging watcher of any member needs.
    pub(crate) needed_revision: Option<i64>,
}

/// A member's response to a probe, which describes its fitness to lead.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Report {
    /// The probe's `sent_at`.
    pub(crate) probed_at: Time,
    pub(crate) protocol: Protocol,
    /// Pessimistic latencies, indexed by `DiskWork`.
    pub(crate) latency_ms: [u64; 4],
    pub(crate) is_full: bool,
    /// A disk operation is overdue.
    pub(crate) is_stalled: bool,
    /// The member recently transferred its leadership.
    pub(crate) is_in_cooldown: bool,
    /// The member has measured good links to a quorum.
    pub(crate) has_good_links: bool,
    /// Some of the member's values cannot be read.
    pub(crate) is_damaged: bool,
    /// `--leader-priority`.
    pub(crate) priority: u64,
    /// The peers that do not respond to the sender's probes. Empty unless the sender is measuring its links.
    pub(crate) unreachable: Vec<MemberId>,
    /// Its boot count, from release 0.1.1 on.
    pub(crate) boot: Option<u32>,
    /// NOSPACE is raised, but the member is well below its limits. Releases before 0.1.2 never set this.
    pub(crate) has_ample_room: bool,
    /// The first revision that one of its lagging watchers needs.
    pub(crate) needed_revision: Option<i64>,
}

/// A member's description of its own history, sent to a peer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Claim {
    /// The sender's committed history.
    pub(crate) history: History,
    /// Whether the sender is in contact with a leader that has committed an entry of its term.
    pub(crate) has_quorum: bool,
    /// The history has no client writes after this index.
    pub(crate) last_write_index: u64,
    /// The recipient's status in the sender's history.
    pub(crate) other: Standing,
}

/// A member's status in a history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Standing {
    /// The member is registered with the same incarnation, or has not published one yet.
    Member = 0,
    /// The member is registered with a different incarnation.
    OtherDirectory = 1,
    Removed = 2,
    NeverAdded = 3,
}
