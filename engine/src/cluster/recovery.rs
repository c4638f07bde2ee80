//! I24: chooses the source of the state, and the term and vote, for a member with corrupt files.
//!
//! If the end of its log and its vote are intact, the member has lost nothing that it acknowledged, and can
//! use any state that its log continues from. Otherwise it may have lost acknowledged entries and a vote:
//!
//! - The state must come from a leader that a quorum of the other members has confirmed, and include that
//!   leader's whole log. Any entry that this member acknowledged is then in it, or can never be committed.
//! - A candidate persists its term before it requests votes. A lost vote is therefore in a term that some
//!   other voter has reached, so the member votes for itself in the highest such term. A voter that is also
//!   being repaired counts no votes, and a majority has seen any term that it won.

use crate::ids::MemberId;
use crate::membership::Member;
use crate::raft::HardState;

/// The status that a running peer reports.
#[derive(Clone, Debug)]
#[allow(missing_docs, reason = "as in its status")]
pub struct Report {
    pub member: MemberId,
    pub term: u64,
    pub is_leader: bool,
    pub applied_index: u64,
    pub members: Vec<Member>,
}

/// The intact parts of the member's WAL.
#[derive(Clone, Copy, Debug, Default)]
pub struct Remains {
    /// The stored hard state, or `None` if a later one may have been lost.
    pub hard_state: Option<HardState>,
    /// The index after which the log is intact up to its end.
    pub base_index: Option<u64>,
}

/// A repair plan: where to fetch a state from, and how new it must be.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Plan<'a> {
    /// The member to fetch the state from.
    pub source: &'a Member,
    /// The lowest acceptable index of the fetched state, such that the local log continues from it. If
    /// `None`, the state must include a confirmed leader's whole log.
    pub index_min: Option<u64>,
    hard_state: HardState,
}

/// Why a repair cannot proceed yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs, reason = "each has its message")]
pub enum Obstacle {
    #[error("no other member is running")]
    NoPeer,
    #[error("this member may have lost its vote, so every other voter must respond")]
    SilentVoter,
    #[error("the other members have no leader")]
    NoLeader,
    #[error("the source is no longer a member")]
    RemovedSource,
}

/// The report of the data member with the highest applied index.
pub fn newest(reports: &[Report]) -> Option<&Report> {
    reports.iter().filter(|report| !report.member.is_witness()).max_by_key(|report| report.applied_index)
}

/// Plans a repair. `repairing` lists the peers that respond, but cannot start either.
///
/// # Errors
/// The reports received so far are not sufficient to plan a safe repair.
pub fn plan<'a>(
    me: MemberId,
    remains: Remains,
    reports: &'a [Report],
    repairing: &[MemberId],
) -> Result<Plan<'a>, Obstacle> {
    let newest = newest(reports).ok_or(Obstacle::NoPeer)?;
    let mut others = newest.members.iter().filter(|member| member.id != me);
    let has_reported = |member: &Member| reports.iter().any(|report| report.member == member.id);
    let voters = newest.members.iter().filter(|member| !member.is_learner);
    let has_majority = 2 * voters.clone().filter(|voter| has_reported(voter)).count() > voters.count();
    let is_silent = |other: &Member| {
        !(other.is_learner || has_reported(other) || has_majority && repairing.contains(&other.id))
    };
    let term = reports.iter().map(|report| report.term).max().unwrap_or(0);
    let hard_state = match remains.hard_state {
        Some(stored) => raised_to(stored, term),
        None if others.clone().any(is_silent) => return Err(Obstacle::SilentVoter),
        None => HardState { term, vote: me, commit: 0 },
    };
    let is_continued = remains.base_index.is_some_and(|index| newest.applied_index >= index);
    let leader = reports.iter().filter(|report| report.is_leader).max_by_key(|report| report.term);
    let source = if is_continued { newest } else { leader.ok_or(Obstacle::NoLeader)? };
    let source = others.find(|member| member.id == source.member).ok_or(Obstacle::RemovedSource)?;
    let plan = Plan { source, index_min: is_continued.then_some(newest.applied_index), hard_state };
    check_plan(&plan, me, remains, reports);
    Ok(plan)
}

/// Asserts the rules at the top of this module. They hold whatever the WAL and the peers have reported.
fn check_plan(plan: &Plan<'_>, me: MemberId, remains: Remains, reports: &[Report]) {
    let HardState { term, vote, .. } = plan.hard_state;
    let cannot_vote_twice = match remains.hard_state {
        Some(stored) => term > stored.term || plan.hard_state == stored,
        None => vote == me && reports.iter().all(|report| report.term <= term),
    };
    assert!(cannot_vote_twice, "{plan:?} would free a vote of {remains:?}");
    let keeps_entries = match plan.index_min {
        Some(index_min) => remains.base_index.is_some_and(|base_index| base_index <= index_min),
        None => reports.iter().any(|report| report.member == plan.source.id && report.is_leader),
    };
    assert!(keeps_entries, "{plan:?} could lose acknowledged entries of {remains:?}");
}

impl Plan<'_> {
    /// Returns the hard state to start with after fetching a state at this index and term.
    pub fn hard_state(&self, index: u64, term: u64) -> HardState {
        let (planned, raised) = (self.hard_state, raised_to(self.hard_state, term));
        // I24
        assert!(
            raised.term > planned.term || raised == planned,
            "a repair would free the vote of {planned:?}"
        );
        HardState { commit: planned.commit.max(index), ..raised }
    }
}

/// Raises the term, which clears the vote.
fn raised_to(hard_state: HardState, term: u64) -> HardState {
    if term > hard_state.term { HardState { term, vote: MemberId(0), ..hard_state } } else { hard_state }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn state(term: u64, vote: u64, commit: u64) -> HardState {
        HardState { term, vote: MemberId(vote), commit }
    }

    /// Builds reports in which member 2 is the leader, member 3 has the highest applied index, and member 4
    /// is a learner.
    fn reports(terms: &[(u64, u64)]) -> Vec<Report> {
        let members = [1, 2, 3, 4].map(|id| Member::new(MemberId(id), Vec::new(), id == 4));
        let report = |&(id, term): &(u64, u64)| {
            let (applied_index, members) = (if id == 3 { 9 } else { 8 }, members.to_vec());
            Report { member: MemberId(id), term, is_leader: id == 2, applied_index, members }
        };
        terms.iter().map(report).collect()
    }

    #[test]
    fn lost_vote_needs_term_of_every_voter() {
        for (hard_state, terms, expected) in [
            (None, &[(2, 5), (4, 5)][..], Err(Obstacle::SilentVoter)),
            (None, &[(2, 5), (3, 7)], Ok(state(7, 1, 8))),
            (Some(state(5, 3, 9)), &[(2, 4)], Ok(state(5, 3, 9))),
            (Some(state(5, 3, 9)), &[(2, 5)], Ok(state(5, 3, 9))),
            (Some(state(5, 3, 9)), &[(2, 6)], Ok(state(6, 0, 9))),
        ] {
            let reports = reports(terms);
            let planned = plan(MemberId(1), Remains { hard_state, base_index: None }, &reports, &[]);
            assert_eq!(planned.map(|plan| plan.hard_state(8, 4)), expected, "{hard_state:?} with {terms:?}");
        }
    }

    #[test]
    fn voters_in_repair_need_not_report_if_a_majority_does() {
        for (terms, repairing, expected) in [
            (&[(2, 5), (3, 6), (4, 5)][..], &[MemberId(5)][..], Ok(state(6, 1, 8))),
            (&[(2, 5), (3, 6), (4, 5)], &[], Err(Obstacle::SilentVoter)),
            (&[(2, 5), (3, 6)], &[MemberId(4), MemberId(5)], Err(Obstacle::SilentVoter)),
        ] {
            let five = Vec::from_iter((1..=5).map(|id| Member::new(MemberId(id), Vec::new(), false)));
            let mut reports = reports(terms);
            reports.iter_mut().for_each(|report| report.members.clone_from(&five));
            let planned = plan(MemberId(1), Remains::default(), &reports, repairing);
            assert_eq!(planned.map(|plan| plan.hard_state(8, 4)), expected, "{terms:?} and {repairing:?}");
        }
    }

    #[test]
    fn log_without_base_state_needs_leader() {
        for (base_index, terms, expected) in [
            (Some(9), &[(2, 5), (3, 5)][..], Ok((3, Some(9)))),
            (Some(10), &[(2, 5), (3, 5)], Ok((2, None))),
            (None, &[(2, 5), (3, 5)], Ok((2, None))),
            (None, &[(3, 5)], Err(Obstacle::NoLeader)),
            (Some(9), &[], Err(Obstacle::NoPeer)),
        ] {
            let (remains, reports) =
                (Remains { hard_state: Some(state(5, 3, 9)), base_index }, reports(terms));
            let planned =
                plan(MemberId(1), remains, &reports, &[]).map(|plan| (plan.source.id.0, plan.index_min));
            assert_eq!(planned, expected, "{base_index:?} with {terms:?}");
        }
    }
}
