//! The replacement of a member that has lost its data, as a sequence of ordinary membership changes.
//!
//! 1. A learner is added whose ID is derived from the old member's. This records the intent in the log.
//! 2. The old member is removed.
//! 3. The learner gets the old member's peer URLs. Two members cannot share a URL, so until then the
//!    learner's URLs have a trailing slash.
//! 4. The learner is promoted once it has caught up, unless it replaces a learner.
//!
//! Each step is derived from the membership alone, so any leader can continue after the first step, and
//! earlier releases can apply all of them.

use crate::ids::MemberId;
use crate::membership::{Member, MembershipChange};
use std::collections::{BTreeMap, BTreeSet};
use twox_hash::XxHash3_128;

/// The bits of a new member's ID that count cancelled attempts. Each attempt needs its own ID, because IDs
/// are never reused.
const ATTEMPT_BITS: u64 = 0xff;
/// The suffix that marks a URL as reserved for the new member until step 3. No URL that an operator registers
/// ends in this character.
const RESERVED_SUFFIX: char = '/';

/// A cluster's current and former members.
#[derive(Clone, Copy, Debug)]
pub struct Replacements<'a> {
    pub(crate) members: &'a BTreeMap<MemberId, Member>,
    pub(crate) removed: &'a BTreeSet<MemberId>,
}

/// One member's replacement by another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Replacement {
    pub old: MemberId,
    pub new: MemberId,
    /// Whether the new member will be promoted to a voter.
    pub is_promoted: bool,
}

fn first_id(old: MemberId, is_promoted: bool) -> MemberId {
    let hash = XxHash3_128::oneshot_with_seed(is_promoted.into(), &old.0.to_le_bytes());
    let id = MemberId(hash as u64 & !ATTEMPT_BITS);
    if old.is_witness() { id.to_witness() } else { id }
}

/// A member's peer URLs without `RESERVED_SUFFIX`, as they are after step 3.
pub fn final_urls(member: &Member) -> Vec<String> {
    member.peer_urls.iter().map(|url| url.trim_end_matches(RESERVED_SUFFIX).to_owned()).collect()
}

impl<'a> Replacements<'a> {
    /// Wraps a membership that is not part of a `State`.
    pub fn of(members: &'a BTreeMap<MemberId, Member>, removed: &'a BTreeSet<MemberId>) -> Replacements<'a> {
        Replacements { members, removed }
    }

    /// The replacement in which `new` is the new member, if any.
    pub fn of_new(&self, new: MemberId) -> Option<Replacement> {
        let others = self.members.keys().chain(self.removed).filter(|old| **old != new);
        let mut candidates =
            others.flat_map(|&old| [true, false].map(|is_promoted| Replacement { old, new, is_promoted }));
        candidates.find(|candidate| first_id(candidate.old, candidate.is_promoted).0 == new.0 & !ATTEMPT_BITS)
    }

    /// The replacement of `old` by a current member, whether finished or not.
    pub fn of_old(&self, old: MemberId) -> Option<Replacement> {
        self.members.keys().filter_map(|new| self.of_new(*new)).find(|found| found.old == old)
    }

    /// The replacements whose new member has yet to start or to be promoted.
    pub fn unfinished(&self) -> Vec<Replacement> {
        let learners = self.members.values().filter(|member| member.is_learner);
        let unfinished =
            |new: &Member| self.of_new(new.id).filter(|found| found.is_promoted || new.incarnation.is_none());
        learners.filter_map(unfinished).collect()
    }

    /// Returns the first change of a replacement (step 1), which adds a learner at these URLs.
    pub fn begin(&self, old: &Member, mut peer_urls: Vec<String>) -> MembershipChange {
        let id = self.new_id(old, 0);
        peer_urls
            .iter_mut()
            .filter(|url| old.peer_urls.contains(url))
            .for_each(|url| url.push(RESERVED_SUFFIX));
        peer_urls.sort();
        MembershipChange::Add { id, peer_urls, is_learner: true }
    }

    /// Returns the ID that replaces `old` after a quorum recovery at `unix_ms`.
    ///
    /// The history that the recovery abandons may have replaced `old` too, and the leader would take the
    /// resulting member for its own. A recovery therefore starts in the upper half of the attempts. The time
    /// makes it unlikely that two recoveries from the same state choose the same ID.
    pub(crate) fn id_after_recovery(&self, old: &Member, unix_ms: u64) -> MemberId {
        const HALF: u64 = ATTEMPT_BITS.div_ceil(2);
        self.new_id(old, HALF + unix_ms % HALF)
    }

    /// Returns the first ID for a replacement of `old` that has not been removed.
    fn new_id(&self, old: &Member, first_attempt: u64) -> MemberId {
        let is_promoted = !old.is_learner || self.of_new(old.id).is_some_and(|earlier| earlier.is_promoted);
        let first = first_id(old.id, is_promoted);
        let mut ids =
            (0..=ATTEMPT_BITS).map(|count| MemberId(first.0 | ((first_attempt + count) & ATTEMPT_BITS)));
        ids.find(|id| !self.removed.contains(id)).unwrap_or(first)
    }

    /// Whether a `member update` has moved the old member away from a URL that the new one has reserved.
    /// Continuing the replacement would undo that update.
    pub(crate) fn has_moved(&self, Replacement { old, new, .. }: Replacement) -> bool {
        let mut reserved =
            self.members[&new].peer_urls.iter().filter_map(|url| url.strip_suffix(RESERVED_SUFFIX));
        reserved.any(|url| self.members[&old].peer_urls.iter().all(|own| own != url))
    }

    /// The next change that must precede the new member's start: removing the old member (step 2) or updating
    /// the URLs (step 3).
    pub fn next_preparation(&self, Replacement { old, new, .. }: Replacement) -> Option<MembershipChange> {
        if self.members.contains_key(&old) {
            return Some(MembershipChange::Remove(old));
        }
        let new = self.members.get(&new)?;
        let peer_urls = final_urls(new);
        let mut others = self.members.values().filter(|other| other.id != new.id);
        let is_taken = others.any(|other| other.peer_urls.iter().any(|url| peer_urls.contains(url)));
        (peer_urls != new.peer_urls && !is_taken)
            .then_some(MembershipChange::Update { id: new.id, peer_urls })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(id: MemberId, is_learner: bool) -> Member {
        Member::new(id, vec!["http://a:1".to_owned()], is_learner)
    }

    /// Begins a replacement of `old`, and returns it.
    fn begin(old: &Member, removed: &[MemberId]) -> Replacement {
        let (members, removed) = ([(old.id, old.clone())].into(), removed.iter().copied().collect());
        let all = Replacements { members: &members, removed: &removed };
        all.of_new(all.begin(old, old.peer_urls.clone()).member()).expect("the ID is derived")
    }

    #[test]
    fn new_member_inherits_role() {
        for (id, is_learner) in [(MemberId(7), false), (MemberId(7), true), (MemberId(7).to_witness(), false)]
        {
            let first = begin(&member(id, is_learner), &[]);
            assert_eq!(
                (first.old, first.is_promoted, first.new.is_witness()),
                (id, !is_learner, id.is_witness())
            );
            let second = begin(&member(first.new, true), &[id]);
            assert_eq!(
                (second.old, second.is_promoted),
                (first.new, !is_learner),
                "it lost its data as a learner"
            );
        }
    }

    #[test]
    fn recovery_avoids_the_ids_of_other_histories() {
        let old = member(MemberId(7), false);
        let (members, removed) = (BTreeMap::new(), [old.id].into());
        let all = Replacements { members: &members, removed: &removed };
        let mut cancelled = Vec::new();
        for _ in 0..128 {
            cancelled.push(begin(&old, &cancelled).new);
        }
        let ids = BTreeSet::from_iter((1_000..1_128).map(|unix_ms| all.id_after_recovery(&old, unix_ms)));
        assert_eq!(ids.len(), 128);
        for new in ids {
            assert!(!cancelled.contains(&new), "{new}");
            assert_eq!(all.of_new(new), Some(Replacement { old: old.id, new, is_promoted: true }));
        }
    }

    #[test]
    fn has_moved_checks_only_reserved_urls() {
        for (url, has_moved) in [("http://a:1/", false), ("http://b:1", false), ("http://b:1/", true)] {
            let old = member(MemberId(7), false);
            let begun = begin(&old, &[]);
            let members =
                [(old.id, old), (begun.new, Member::new(begun.new, vec![url.to_owned()], true))].into();
            assert_eq!(Replacements::of(&members, &BTreeSet::new()).has_moved(begun), has_moved, "{url}");
        }
    }

    #[test]
    fn cancelled_replacement_can_be_retried() {
        let old = member(MemberId(7), false);
        let first = begin(&old, &[]);
        assert_eq!(begin(&old, &[first.new]), Replacement { new: MemberId(first.new.0 + 1), ..first });
    }
}
