//! Records the cluster membership as applied by the data members.

use detcd_engine::ids::MemberId;
use detcd_engine::membership::Member;
use std::collections::BTreeMap;

/// Memberships, keyed by the applied index at which a member reported them.
#[derive(Clone, Debug, Default)]
pub(crate) struct Memberships(BTreeMap<u64, Vec<Member>>);

impl Memberships {
    pub(super) fn report(&mut self, applied: u64, members: &[Member]) {
        self.0.insert(applied, members.to_vec());
    }

    /// Returns the membership as of index `applied`.
    pub(crate) fn at(&self, applied: u64) -> &[Member] {
        self.0.range(..=applied).next_back().map_or(&[], |(_, members)| members)
    }

    pub(crate) fn newest(&self) -> &[Member] {
        self.at(u64::MAX)
    }

    pub(crate) fn was_removed(&self, id: MemberId) -> bool {
        self.newest().iter().all(|member| member.id != id)
    }
}
