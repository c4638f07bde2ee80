//! I24: the term and the vote of a member that continues from a peer's state.

use crate::ids::MemberId;
use crate::membership::Member;
use crate::raft::HardState;
use std::collections::BTreeMap;

/// `None` until enough of the `others` have reported their `terms`. `stored` is `None` if the WAL has lost it.
///
/// A candidate persists its term before it asks for votes. A lost vote is therefore in a term that some other voter has reached,
/// and the member spends its vote in the highest on itself.
pub fn hard_state(
    me: MemberId,
    stored: Option<HardState>,
    others: &[Member],
    terms: &BTreeMap<MemberId, u64>,
) -> Option<HardState> {
    let term = terms.values().copied().max().unwrap_or(0);
    match stored {
        Some(stored) => Some(raised_to(stored, term)),
        None if others.iter().any(|other| !other.is_learner && !terms.contains_key(&other.id)) => None,
        None => Some(HardState { term, vote: me, commit: 0 }),
    }
}

/// A later term frees the vote.
pub fn raised_to(hard_state: HardState, term: u64) -> HardState {
    if term > hard_state.term { HardState { term, vote: MemberId(0), ..hard_state } } else { hard_state }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lost_vote_needs_the_term_of_every_voter() {
        let others = [(2, false), (3, false), (4, true)]
            .map(|(id, is_learner)| Member::new(MemberId(id), Vec::new(), is_learner));
        let state = |term, vote, commit| Some(HardState { term, vote: MemberId(vote), commit });
        for (stored, terms, expected) in [
            (None, &[(2, 5), (4, 5)][..], None),
            (None, &[(2, 5), (3, 7)], state(7, 1, 0)),
            (state(5, 3, 9), &[(2, 4)], state(5, 3, 9)),
            (state(5, 3, 9), &[(2, 5)], state(5, 3, 9)),
            (state(5, 3, 9), &[(2, 6)], state(6, 0, 9)),
        ] {
            let terms = terms.iter().map(|(id, term)| (MemberId(*id), *term)).collect();
            assert_eq!(
                hard_state(MemberId(1), stored, &others, &terms),
                expected,
                "{stored:?} with {terms:?}"
            );
        }
    }
}
