//! The part of the state that a witness may hold.

use super::{State, StateView};
use crate::membership::InitialCluster;

impl StateView {
    /// I26: returns a state with only the members and their versions, at the same log position. Everything
    /// else is as in a new cluster.
    #[doc(hidden)]
    #[must_use]
    pub fn for_witness(self) -> StateView {
        let StateView { cluster, members, removed, version, downgrade, applied, .. } = self;
        let first = State::first(&InitialCluster { members, id: cluster });
        State { removed, version, downgrade, ..first }.moved_to(applied).view()
    }
}

impl State {
    /// Replaces a witness's members and versions with the leader's. Returns whether anything changed.
    pub(crate) fn adopt_roster(&mut self, roster: State) -> bool {
        let before = self.hash();
        State {
            members: self.members,
            removed: self.removed,
            version: self.version,
            downgrade: self.downgrade,
            ..
        } = roster;
        self.hash() != before
    }
}
