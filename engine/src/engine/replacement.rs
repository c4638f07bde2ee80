//! The leader's part of a member's [replacement](crate::replacement).

use super::Engine;
use crate::command::Command;
use crate::ids::MemberId;
use crate::membership::{ChangeRules, MembershipChange};
use crate::replacement::Replacement;
use crate::request::RequestError;

/// In election timeouts: how long a member must be silent before it is replaced.
const SILENT_TIMEOUTS: u64 = 2;
/// The new member takes an existing place, so `--max-learners` does not apply.
const RULES: ChangeRules = ChangeRules { is_strict: true, learners_max: u32::MAX };

impl Engine {
    /// The member whose replacement this change begins.
    pub(super) fn replaced_by(&self, change: &MembershipChange) -> Option<MemberId> {
        let MembershipChange::Add { id, is_learner: true, .. } = change else { return None };
        Some(self.state.replacements().of_new(*id)?.old)
    }

    /// The rules of a client's change.
    pub(super) fn admit_change(&self, change: &MembershipChange) -> Result<ChangeRules, RequestError> {
        match self.replaced_by(change) {
            Some(_) if self.is_leader_current() => Ok(RULES),
            None if self.admits_witness(change) => Ok(self.config.change_rules),
            _ => Err(RequestError::Unhealthy),
        }
    }

    /// I27: whether this leader has listened for long enough, and not heard the member.
    pub(super) fn is_silent(&self, member: MemberId) -> bool {
        let since = self.heard_at.get(&member).copied().unwrap_or_default().max(self.leadership.since);
        member != self.config.member
            && self.now.ms_since(since) >= SILENT_TIMEOUTS * self.config.election_timeout_ms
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
        let mut steps =
            self.state.replacements().unfinished().into_iter().filter_map(|found| self.next_step(found));
        if let Some(change) = steps.find(|change| self.state.keeps_quorum(change, RULES).is_ok()) {
            self.propose_own(Command::Membership(change, RULES));
        }
    }

    fn next_step(&self, replacement: Replacement) -> Option<MembershipChange> {
        let Replacement { old, new, is_promoted } = replacement;
        match self.state.replacements().next_preparation(replacement) {
            Some(MembershipChange::Remove(_))
                if self.is_heard(old) || self.state.replacements().has_moved(replacement) =>
            {
                probe!("replacement_cancelled");
                Some(MembershipChange::Remove(new))
            }
            Some(MembershipChange::Remove(_)) if !self.is_silent(old) => None,
            Some(change) => Some(change),
            None => {
                let has_started = self.state.members()[&new].incarnation.is_some() && self.is_heard(new);
                let has_caught_up =
                    self.is_ready_to_vote(new) && (new.is_witness() || !self.raft.is_far_behind(new));
                probe!("replacement_promoted", is_promoted && has_started && has_caught_up);
                (is_promoted && has_started && has_caught_up).then_some(MembershipChange::Promote(new))
            }
        }
    }
}
