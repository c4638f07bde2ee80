//! A member's role, which determines whether it holds data, votes and may lead.

use crate::membership::Member;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    Voter,
    Learner,
    /// A member that stores no data. Like any member, it does not vote until it is promoted from a learner.
    Witness {
        is_promoted: bool,
    },
}

impl Role {
    pub(crate) fn of(member: &Member) -> Role {
        match (member.id.is_witness(), member.is_learner) {
            (true, is_learner) => Role::Witness { is_promoted: !is_learner },
            (false, true) => Role::Learner,
            (false, false) => Role::Voter,
        }
    }

    pub(crate) fn holds_data(self) -> bool {
        matches!(self, Role::Voter | Role::Learner)
    }

    pub(crate) fn votes(self) -> bool {
        matches!(self, Role::Voter | Role::Witness { is_promoted: true })
    }

    pub(crate) fn may_lead(self) -> bool {
        self == Role::Voter
    }
}
