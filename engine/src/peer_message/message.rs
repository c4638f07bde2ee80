//! The engine's view of a message. `PeerBody` is released and cannot grow, so newer kinds are defined here.

use super::PeerBody;
use crate::history::History;
use crate::ids::{LeaseId, MemberId};
use crate::time::Time;
use bytes::Bytes;

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Message {
    /// A kind that has its own frame.
    Plain(PeerBody),
    Probe(Probe),
    Report(Report),
    /// A `ReadIndex` that also confirms the leader in the sender's term.
    ReadIndexInTerm {
        attempt: u64,
        term: u64,
    },
    /// The sender holds the leases of a restored cluster, except these.
    StandbyHolding(Vec<LeaseId>),
    StandbyEnded,
    /// For a witness: the pieces of a snapshot that has only the members.
    Roster(Vec<Bytes>),
}

/// Which messages and rules a member knows. The cluster version cannot tell, because it is etcd's.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Protocol(pub(super) u64);

impl Protocol {
    /// Release c29e6e2c: all kinds above, witnesses and replacements. Earlier releases send no probes or reports.
    pub(crate) const WITNESS: Protocol = Protocol(1);
    /// Release 0.1.1: reports name unreachable members.
    pub(crate) const CURRENT: Protocol = Protocol(2);
}

/// Requests a report. The recipient uses the other fields only if the sender is its leader.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Probe {
    /// On the sender's clock.
    pub(crate) sent_at: Time,
    pub(crate) protocol: Protocol,
    /// Some member still needs the entries after this index.
    pub(crate) needed_after: u64,
    /// The leader may hand over, so the others should measure their links.
    pub(crate) wants_links: bool,
    /// The voters with free disk space are no quorum.
    pub(crate) is_quorum_full: bool,
    /// The term in which the sender accepts `ReadIndexInTerm`, or 0 if it does not lead.
    pub(crate) leader_term: u64,
    pub(crate) all_support_witness: bool,
    pub(crate) is_degraded: bool,
    /// The first revision that a lagging watcher of any member needs.
    pub(crate) needed_revision: Option<i64>,
}

/// How well a member could lead.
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
    /// It handed leadership over recently.
    pub(crate) is_resting: bool,
    /// It has measured good links to a quorum.
    pub(crate) has_good_links: bool,
    /// Some of its values cannot be read.
    pub(crate) is_damaged: bool,
    /// `--leader-priority`.
    pub(crate) priority: u64,
    /// The members that do not answer its probes. Empty unless it is measuring its links.
    pub(crate) unreachable: Vec<MemberId>,
    /// Its boot count, from release 0.1.1 on.
    pub(crate) boot: Option<u32>,
    /// NOSPACE is raised, but it is well below its limits. Releases before 0.1.2 never say so.
    pub(crate) has_clear_room: bool,
    /// The first revision that one of its lagging watchers needs.
    pub(crate) needed_revision: Option<i64>,
}

/// What one member tells another about itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Claim {
    /// Committed.
    pub(crate) history: History,
    /// It hears a leader, which has committed an entry of its term.
    pub(crate) has_quorum: bool,
    /// No later entry of the history is a client's.
    pub(crate) last_write_index: u64,
    /// What this history records of the other member.
    pub(crate) other: Standing,
}

/// What a history records of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Standing {
    /// It is a member, with this data directory or with none yet.
    Member = 0,
    /// It is a member, with another data directory.
    OtherDirectory = 1,
    Removed = 2,
    NeverAdded = 3,
}
