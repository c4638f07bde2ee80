//! Validates peer messages before they reach raft-rs.
//!
//! raft-rs 0.7.0 panics (`fatal!`) on some messages that a correct peer never sends, and trusts a few that it
//! should not. A member of another cluster, a wrong data directory, or a disk that lost persisted data must
//! not crash this member. Such messages are rejected here, with errors that include the values an operator
//! needs, so raft-rs sees only the inputs that it was designed for.
//! docs/raft-rs-hazards.md#messages-from-peers describes the effect of each.

use super::log::LogStore;
use super::{RaftMessage, RaftMessageKind, SnapshotMeta};
use crate::ids::MemberId;
use raft::Raft;

/// Terms and indexes at or above this are rejected. No cluster reaches it, and additions below it cannot
/// overflow.
pub(super) const TERM_OR_INDEX_LIMIT: u64 = 1 << 62;

/// The reason that a message was rejected. None is fatal, because Raft retransmits as needed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StepRefused {
    /// A message that a correct member of this release never sends.
    #[error("malformed {kind:?} from {from}: {problem}")]
    Malformed {
        /// The message type.
        kind: RaftMessageKind,
        /// The sender.
        from: MemberId,
        /// A description of the problem.
        problem: String,
    },
    /// The leader believes that this member has persisted entries that it lacks. Either its disk lost them,
    /// or another member is using its identity. This must be reported to operators, and the member must not
    /// vote.
    #[error(
        "leader {from} reports index {commit} as committed and stored on this member, but the local Raft log \
         {}",
        describe_loss(*commit, *last_index)
    )]
    LogLost {
        /// The leader.
        from: MemberId,
        /// The commit index in the leader's heartbeat.
        commit: u64,
        /// The last index of the local log.
        last_index: u64,
    },
    /// An acknowledgement of an entry that this leader does not have. Either the leader lost it, or the
    /// sender is faulty.
    #[error("{from} acknowledged index {index}, but this leader's Raft log ends at {last_index}")]
    AckBeyondLog {
        /// The sender.
        from: MemberId,
        /// The acknowledged index.
        index: u64,
        /// The last index of the local log.
        last_index: u64,
    },
    /// A rejection that arrived after a later acknowledgement. Harmless.
    #[error("stale rejection of index {index} from {from}, which has since acknowledged {matched}")]
    LateRejection {
        /// The sender.
        from: MemberId,
        /// The rejected index.
        index: u64,
        /// The highest index that the sender has acknowledged.
        matched: u64,
    },
    /// raft-rs cannot process this message while a log write or snapshot installation is pending. Harmless,
    /// and equivalent to a lost message.
    #[error("{kind:?} from {from} while a log write or snapshot installation is pending")]
    Unsettled {
        /// The message type.
        kind: RaftMessageKind,
        /// The sender.
        from: MemberId,
    },
    /// A snapshot from a member that is not the known leader of the current term. Harmless if the leader has
    /// just changed.
    #[error(
        "snapshot from {from}, which claims to lead term {term}, but the leader of term {own_term} is {}",
        leader.map_or("unknown".to_owned(), |leader| leader.to_string())
    )]
    NotTheLeader {
        /// The sender.
        from: MemberId,
        /// The term that the sender claims to lead.
        term: u64,
        /// The known leader, if any.
        leader: Option<MemberId>,
        /// This member's term.
        own_term: u64,
    },
    /// A response from a sender that is not in the local Raft configuration.
    #[error("{kind:?} from {from}, which is not a member")]
    NotAMember {
        /// The message type.
        kind: RaftMessageKind,
        /// The sender.
        from: MemberId,
    },
}

/// Describes how the local log lacks an acknowledged entry, for error messages.
pub(crate) fn describe_loss(acknowledged: u64, last_index: u64) -> String {
    match last_index < acknowledged {
        true => format!("ends at {last_index}"),
        false => "has an entry of another term at that index".to_owned(),
    }
}

/// Checks that a message is well-formed, independently of the Raft state.
pub(super) fn check_shape(me: MemberId, from: MemberId, message: &RaftMessage) -> Result<(), StepRefused> {
    let malformed = |problem: String| Err(StepRefused::Malformed { kind: message.kind, from, problem });
    if from == me || from == MemberId(0) {
        return malformed(format!("invalid sender {from} for recipient {me}"));
    }
    // raft-rs treats term 0 as a local message, and would skip all term checks.
    if message.term == 0 {
        return malformed("invalid term 0".to_owned());
    }
    let counters = [
        ("term", message.term),
        ("log_term", message.log_term),
        ("index", message.index),
        ("commit", message.commit),
        ("commit_term", message.commit_term),
        ("reject_hint", message.reject_hint),
    ];
    if let Some((name, value)) = counters.iter().find(|(_, value)| *value >= TERM_OR_INDEX_LIMIT) {
        return malformed(format!("{name} {value} is out of range"));
    }
    // Only `request_snapshot()` sets this field, and detcd never calls it.
    if message.request_snapshot != 0 {
        return malformed(format!("unsupported snapshot request from index {}", message.request_snapshot));
    }
    if (message.kind == RaftMessageKind::Snapshot) != message.snapshot.is_some() {
        return malformed(
            "snapshot metadata must be present in snapshot messages, and only in those".to_owned(),
        );
    }
    if message.kind != RaftMessageKind::Append && !message.entries.is_empty() {
        return malformed(format!("{} unexpected entries", message.entries.len()));
    }
    if me.is_witness() && message.entries.iter().any(|entry| !entry.data.is_empty()) {
        return malformed("this member is a witness, and accepts no data; upgrade the sender".to_owned());
    }
    check_entries(message).or_else(malformed)
}

/// Checks that the entries consecutively follow `message.index`, with valid, non-decreasing terms.
fn check_entries(message: &RaftMessage) -> Result<(), String> {
    if message.kind != RaftMessageKind::Append {
        return Ok(());
    }
    // raft-rs returns term 0 for any index that it lacks, so (index 900, term 0) "matches" a log of 5
    // entries: docs/raft-rs-hazards.md#terms-of-missing-entries.
    if (message.index == 0) != (message.log_term == 0) {
        return Err(format!(
            "invalid previous entry: index {} with term {}",
            message.index, message.log_term
        ));
    }
    let (mut index, mut term) = (message.index, message.log_term);
    for entry in &message.entries {
        if entry.index != index + 1 {
            return Err(format!("entry {} does not follow entry {index}", entry.index));
        }
        if entry.term == 0 || entry.term < term || entry.term > message.term {
            return Err(format!(
                "entry {} has invalid term {} after term {term} in a message of term {}",
                entry.index, entry.term, message.term
            ));
        }
        (index, term) = (entry.index, entry.term);
    }
    if index >= TERM_OR_INDEX_LIMIT {
        return Err(format!("entry index {index} is out of range"));
    }
    Ok(())
}

/// Validates snapshot metadata. raft-rs panics on an invalid membership.
pub(super) fn check_snapshot(me: MemberId, message_term: u64, meta: &SnapshotMeta) -> Result<(), String> {
    let SnapshotMeta { index, term, voters, learners } = meta;
    if *index == 0 || *index >= TERM_OR_INDEX_LIMIT || *term == 0 || *term > message_term {
        return Err(format!(
            "invalid snapshot index {index} or term {term} in a message of term {message_term}"
        ));
    }
    let ascending = |members: &[MemberId]| members.windows(2).all(|pair| pair[0] < pair[1]);
    if voters.is_empty() || !ascending(voters) || !ascending(learners) {
        return Err(format!("invalid membership: voters {voters:?} and learners {learners:?}"));
    }
    let mut members = voters.iter().chain(learners);
    if members.any(|member| *member == MemberId(0)) || voters.iter().any(|voter| learners.contains(voter)) {
        return Err(format!("invalid membership: voters {voters:?} and learners {learners:?}"));
    }
    if !voters.contains(&me) && !learners.contains(&me) {
        return Err(format!("{me} is not among voters {voters:?} or learners {learners:?}"));
    }
    Ok(())
}

/// I28: whether a heartbeat proves that this member lost entries. A heartbeat commits only entries that its
/// receiver has acknowledged (docs/raft-rs-hazards.md#lost-entries). `term_at_commit` is the term of the
/// receiver's entry, which in an old disk image may be from a deposed leader. Term 0 means unknown.
pub fn proves_loss(heartbeat: &RaftMessage, own_term: u64, last_index: u64, term_at_commit: u64) -> bool {
    let is_other_entry = term_at_commit > 0 && ![0, term_at_commit].contains(&heartbeat.commit_term);
    heartbeat.term >= own_term && (heartbeat.commit > last_index || is_other_entry)
}

/// Checks a well-formed message against the current Raft state. May lower a heartbeat's commit index or
/// adjust a rejection's hint.
pub(super) fn check_against_state(
    raft: &Raft<LogStore>,
    from: MemberId,
    message: &mut RaftMessage,
) -> Result<(), StepRefused> {
    let last_index = raft.raft_log.last_index();
    match message.kind {
        RaftMessageKind::Heartbeat => check_heartbeat(raft, from, message),
        // raft-rs validates these messages itself. For a stale leader's, it only sends a response.
        RaftMessageKind::Append | RaftMessageKind::Snapshot => Ok(()),
        RaftMessageKind::AppendResponse => check_append_response(raft, from, message, last_index),
        RaftMessageKind::Vote
        | RaftMessageKind::VoteResponse
        | RaftMessageKind::PreVote
        | RaftMessageKind::PreVoteResponse
        | RaftMessageKind::HeartbeatResponse
        | RaftMessageKind::TimeoutNow => Ok(()),
    }
}

/// Validates a heartbeat's commit index, which raft-rs would adopt without comparing terms.
fn check_heartbeat(
    raft: &Raft<LogStore>,
    from: MemberId,
    message: &mut RaftMessage,
) -> Result<(), StepRefused> {
    let (log, commit) = (&raft.raft_log, message.commit);
    let last_index = log.last_index();
    if proves_loss(message, raft.term, last_index, log.term(commit).unwrap_or(0)) {
        return Err(StepRefused::LogLost { from, commit, last_index });
    }
    // Earlier releases send no `commit_term`. Until the logs are known to match, only their appends advance
    // the commit index.
    if message.commit_term == 0 && log.last_term() != message.term {
        message.commit = commit.min(log.committed);
    }
    Ok(())
}

/// raft-rs trusts append responses, so check that they stay within the leader's log and do not retract an
/// earlier acknowledgement.
fn check_append_response(
    raft: &Raft<LogStore>,
    from: MemberId,
    message: &mut RaftMessage,
    last_index: u64,
) -> Result<(), StepRefused> {
    let is_for_this_leader = raft.state == raft::StateRole::Leader && message.term == raft.term;
    if !is_for_this_leader {
        return Ok(());
    }
    if message.index > last_index {
        return Err(StepRefused::AckBeyondLog { from, index: message.index, last_index });
    }
    let Some(progress) = raft.prs().get(from.0) else { return Ok(()) };
    let matched = progress.matched;
    if !message.reject {
        return Ok(());
    }
    // In the probe state, raft-rs lets a late rejection move `next` to or below `match`:
    // docs/raft-rs-hazards.md#late-rejections.
    if message.index <= matched {
        probe!("late_rejection");
        probe!(
            "late_rejection_of_the_probed_entry",
            progress.state != raft::ProgressState::Replicate && message.index + 1 == progress.next_idx
        );
        return Err(StepRefused::LateRejection { from, index: message.index, matched });
    }
    let probe = match message.log_term {
        0 => message.reject_hint,
        log_term => raft.raft_log.find_conflict_by_term(message.reject_hint, log_term).0,
    };
    if probe < matched {
        probe!("rejection_below_acknowledged");
        // Term 0 makes raft-rs use the hint as is, so it sets `next` to `matched + 1`.
        message.reject_hint = matched;
        message.log_term = 0;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn members(ids: &[u64]) -> Vec<MemberId> {
        ids.iter().copied().map(MemberId).collect()
    }

    /// Whether member 2 rejects this snapshot in a message of term 5.
    fn is_refused(index: u64, term: u64, voters: &[u64], learners: &[u64]) -> bool {
        let meta = SnapshotMeta { index, term, voters: members(voters), learners: members(learners) };
        check_snapshot(MemberId(2), 5, &meta).is_err()
    }

    #[test]
    fn snapshot_index_and_term_are_validated() {
        let last = TERM_OR_INDEX_LIMIT - 1;
        for (index, term) in [(1, 1), (1, 4), (1, 5), (last, 5)] {
            assert!(!is_refused(index, term, &[1, 2], &[]), "index {index} of term {term}");
        }
        for (index, term) in [(0, 1), (0, 0), (1, 0), (1, 6), (0, 6), (last + 1, 5), (u64::MAX, u64::MAX)] {
            assert!(is_refused(index, term, &[1, 2], &[]), "index {index} of term {term}");
        }
    }

    #[test]
    fn snapshot_membership_is_validated() {
        let good: [(&[u64], &[u64]); 4] = [(&[2], &[]), (&[1, 2, 9], &[]), (&[1], &[2]), (&[1, 3], &[2, 4])];
        for (voters, learners) in good {
            assert!(!is_refused(1, 1, voters, learners), "{voters:?} {learners:?}");
        }
        let bad: [(&[u64], &[u64]); 12] = [
            (&[], &[2]),
            (&[], &[]),
            (&[2, 1], &[]),
            (&[2, 2], &[]),
            (&[1], &[3, 2]),
            (&[1], &[2, 2]),
            (&[0, 2], &[]),
            (&[2], &[0]),
            (&[1, 2], &[2]),
            (&[1, 2], &[1]),
            (&[1], &[]),
            (&[1, 3], &[4]),
        ];
        for (voters, learners) in bad {
            assert!(is_refused(1, 1, voters, learners), "{voters:?} {learners:?}");
        }
    }
}
