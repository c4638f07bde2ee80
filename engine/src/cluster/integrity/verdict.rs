//! Decides how a member reacts to another member's history. Both members derive their verdicts from the same
//! pair of `Claim`s. A *side* is the set of members that share one history.

use crate::history::Relation;
use crate::peer_message::{Claim, Standing};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// Keep running, because the other history's members cannot serve or will stop themselves.
    Continue,
    /// Raise the alarm as soon as this history has a quorum, and serve no requests until then.
    Alarm,
    /// Stop participating in Raft, so that this member's data is not overwritten.
    Isolate,
}

/// Returns the index of the fork and the verdict for the member with the `own` claim, or `None` if no fork is
/// known.
pub(super) fn judge(own: &Claim, theirs: &Claim) -> Option<(u64, Verdict)> {
    let relation = own.history.compare(&theirs.history);
    // If one history is a prefix of a later recovery and still has a quorum, its next entry will be a fork.
    // Report the fork now, so that the entry is never acknowledged.
    let is_passed_over = |one: &Claim, other: &Claim| {
        let last_index = one.history.last_index();
        (relation == Relation::Prefix && one.has_quorum && other.history.was_chosen_after(last_index))
            .then_some(last_index + 1)
    };
    let index = relation.fork_index().or(is_passed_over(own, theirs)).or(is_passed_over(theirs, own))?;
    // A fork matters only if the member's incarnation is accepted on the other side. Otherwise that side
    // rejects the member's messages, and cannot form a quorum with it.
    let is_accepted = match theirs.other {
        Standing::OtherDirectory => own.other == Standing::Member && own.has_quorum,
        _ => own.other != Standing::OtherDirectory,
    };
    // The members of a superseded history always stop. The members of the superseding history must stop only
    // if the superseded one has writes after the fork.
    let has_no_later_writes = theirs.last_write_index < index;
    // A recovery removes every other member, including those whose addition the survivor had missed.
    let standing = match theirs.other {
        Standing::NeverAdded if theirs.history.was_chosen_after(index - 1) => Standing::Removed,
        standing => standing,
    };
    let verdict = match (own.has_quorum, theirs.has_quorum) {
        _ if !is_accepted => Verdict::Continue,
        // The other side's membership predates this member's addition.
        (_, true) if standing == Standing::NeverAdded => Verdict::Continue,
        // A history that has removed this member cannot overwrite it. This member's side may be a majority
        // that is temporarily leaderless.
        (false, true) if standing != Standing::Removed => Verdict::Isolate,
        (_, false) if own.history.supersedes(&theirs.history) => Verdict::Continue,
        (true, true) if own.history.supersedes(&theirs.history) && has_no_later_writes => Verdict::Continue,
        _ => Verdict::Alarm,
    };
    Some((index, verdict))
}

#[cfg(test)]
mod tests {
    use super::Standing::{Member, NeverAdded, OtherDirectory, Removed};
    use super::Verdict::{Alarm, Continue, Isolate};
    use super::*;
    use crate::history::{EpochId, History};

    /// Builds a history with one entry for each leader.
    fn led_by(leaders: &[u64]) -> History {
        let mut history = History::ending_at((1, 1));
        (2..).zip(leaders).for_each(|(term, id)| history.push(term, EpochId::from_number(*id)));
        history
    }

    /// Returns both members' verdicts. Each argument is a member's history, whether it has a quorum, and the
    /// other member's standing in it.
    #[track_caller]
    fn verdicts(one: (&History, bool, Standing), other: (&History, bool, Standing)) -> Option<[Verdict; 2]> {
        let [one, other] = [one, other].map(|(history, has_quorum, other)| Claim {
            history: history.clone(),
            has_quorum,
            last_write_index: history.last_index(),
            other,
        });
        let (first, second) = (judge(&one, &other), judge(&other, &one));
        assert_eq!(first.is_some(), second.is_some(), "only one side sees a fork");
        Some([first?.1, second?.1])
    }

    #[test]
    fn lag_and_removal_are_not_forks() {
        let (real, early) = (&led_by(&[1, 2]), &led_by(&[1]));
        assert_eq!(verdicts((real, true, Member), (early, true, Member)), None);
        assert_eq!(verdicts((real, true, Removed), (early, true, Member)), None);
    }

    #[test]
    fn stale_copy_stops_both_sides_unless_peer_was_added_later() {
        let (real, stale) = (&led_by(&[1, 2]), &led_by(&[1, 3]));
        assert_eq!(verdicts((stale, true, Member), (real, false, Member)), Some([Alarm, Isolate]));
        assert_eq!(verdicts((stale, false, Member), (real, false, Member)), Some([Alarm, Alarm]));
        assert_eq!(verdicts((stale, true, Removed), (real, false, Member)), Some([Alarm, Alarm]));
        assert_eq!(verdicts((stale, true, NeverAdded), (real, true, Member)), Some([Alarm, Continue]));
    }

    #[test]
    fn only_accepted_directory_raises_alarm() {
        let (real, other) = (&led_by(&[1, 2]), &led_by(&[4]));
        let empty_majority = (other, true, Member);
        assert_eq!(verdicts(empty_majority, (real, false, OtherDirectory)), Some([Alarm, Continue]));
        let trial = (other, false, OtherDirectory);
        assert_eq!(verdicts((real, true, OtherDirectory), trial), Some([Continue, Continue]));
        assert_eq!(verdicts((real, true, Removed), trial), Some([Continue, Continue]));
    }

    #[test]
    fn recovery_continues_unless_other_side_has_quorum() {
        let (real, early) = (&led_by(&[1, 2]), &led_by(&[1]));
        let [restored, other] = &[1, 2].map(|state| History::restored_at((2, 1), state));
        assert_eq!(verdicts((restored, true, Member), (other, false, Member)), Some([Continue, Isolate]));
        let mut recovered = early.clone();
        recovered.recover_at((1000, 9), 1);
        let survivor = (&recovered, true, Removed);
        assert_eq!(verdicts(survivor, (early, false, Member)), None);
        assert_eq!(verdicts(survivor, (real, false, Member)), Some([Continue, Alarm]));
        assert_eq!(verdicts(survivor, (real, true, Member)), Some([Alarm, Alarm]));
        assert_eq!(verdicts(survivor, (early, true, Member)), Some([Continue, Alarm]));
    }

    #[test]
    fn recovery_abandons_members_that_it_never_knew() {
        let mut recovered = led_by(&[1]);
        recovered.recover_at((1000, 9), 1);
        let abandoned = &led_by(&[1, 2]);
        for (survivor_has_quorum, has_quorum) in [(false, false), (false, true), (true, false), (true, true)]
        {
            let [removed, unknown] = [Removed, NeverAdded].map(|standing| {
                verdicts((&recovered, survivor_has_quorum, standing), (abandoned, has_quorum, Member))
            });
            assert_eq!(unknown, removed);
            assert_eq!(unknown.unwrap()[1], Alarm);
        }

        // An old image of the survivor has the recovery too, but before the fork.
        recovered.push(10, EpochId::from_number(3));
        let [real, stale] = &[4, 5].map(|id| {
            let mut history = recovered.clone();
            history.push(11, EpochId::from_number(id));
            history
        });
        assert_eq!(verdicts((stale, true, NeverAdded), (real, true, Member)), Some([Alarm, Continue]));
    }
}
