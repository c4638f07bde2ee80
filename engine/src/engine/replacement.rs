//! The leader's part of a member's [replacement](crate::replacement).

use super::Engine;
use crate::cluster::Rejection;
use crate::command::Command;
use crate::ids::MemberId;
use crate::membership::{ChangeRules, MembershipChange};
use crate::replacement::Replacement;
use crate::state::State;

/// The rules for a replacement's membership changes. The new member takes an existing slot, so
/// `--max-learners` does not apply.
const RULES: ChangeRules = ChangeRules { is_strict: true, learners_max: u32::MAX };

/// The member whose replacement this change begins.
pub(super) fn replaced_by(state: &State, change: &MembershipChange) -> Option<MemberId> {
    let MembershipChange::Add { id, is_learner: true, .. } = change else { return None };
    Some(state.replacements().of_new(*id)?.old)
}

impl Engine {
    /// Checks a client's membership change, and returns the rules to apply it with.
    pub(super) fn admit_change(&self, change: &MembershipChange) -> Result<ChangeRules, Rejection> {
        match replaced_by(&self.state, change) {
            Some(_) if self.cluster.leader_supports_replacement(&self.raft) => Ok(RULES),
            Some(old) => Err(Rejection::OldLeader(old)),
            None => self.cluster.admit_witness(&self.raft, change).map(|()| self.config.change_rules),
        }
    }

    /// Proposes the next step of an unfinished replacement.
    pub(super) fn continue_replacements(&mut self) {
        if self.now < self.backoff.replacement
            || !self.raft.can_change_members()
            || self.proposals.changes_waiting() > 0
        {
            return;
        }
        self.backoff.replacement = self.now.plus_ms(self.config.heartbeat_interval_ms);
        let mut steps = self
            .state
            .replacements()
            .unfinished()
            .into_iter()
            .filter_map(|found| Some((found.old, self.next_step(found)?)));
        if let Some((old, change)) = steps.find(|(_, change)| self.state.keeps_quorum(change, RULES).is_ok())
        {
            // I27
            let evicts =
                change == MembershipChange::Remove(old) && !self.cluster.peers.is_silent(self.now, old);
            assert!(!evicts, "member {old} is being replaced although it is not silent");
            self.propose_own(Command::Membership(change, RULES));
        }
    }

    fn next_step(&self, replacement: Replacement) -> Option<MembershipChange> {
        let Replacement { old, new, is_promoted } = replacement;
        match self.state.replacements().next_preparation(replacement) {
            Some(MembershipChange::Remove(_))
                if self.cluster.peers.is_alive(self.now, old)
                    || self.state.replacements().has_moved(replacement) =>
            {
                probe!("replacement_cancelled");
                Some(MembershipChange::Remove(new))
            }
            Some(MembershipChange::Remove(_)) if !self.cluster.peers.is_silent(self.now, old) => None,
            Some(change) => Some(change),
            None => {
                let has_started = self.state.members()[&new].incarnation.is_some()
                    && self.cluster.peers.is_alive(self.now, new);
                let has_caught_up =
                    self.raft.is_ready_to_vote(new) && (new.is_witness() || !self.raft.is_far_behind(new));
                probe!("replacement_promoted", is_promoted && has_started && has_caught_up);
                (is_promoted && has_started && has_caught_up).then_some(MembershipChange::Promote(new))
            }
        }
    }
}
