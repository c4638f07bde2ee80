//! I27: decides which ID a running member assigns to an *applicant*: a member that has no data and is
//! identified only by its peer URLs.

use crate::ids::MemberId;
use crate::membership::Member;
use crate::replacement::Replacements;

/// The response to a member that requests an ID. It depends on which member is registered at the requester's
/// peer URLs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Placement<'a> {
    /// No member is registered at these URLs, so a removed member cannot rejoin.
    Unregistered,
    /// The registered member replaces an old member that has not been removed yet.
    Premature,
    /// The requester takes the registered member's ID.
    Grant(&'a Member),
    /// The response identifies the member to replace, and the requester retries with that ID.
    Name(&'a Member),
    /// Begin replacing the registered member, provided that the requester responds at its URLs.
    Replace(&'a Member),
}

/// The member that has one of these URLs. Reserved URLs do not match, because they cannot be dialed.
pub fn registered_at<'a>(cluster: Replacements<'a>, peer_urls: &[String]) -> Option<&'a Member> {
    cluster.members.values().find(|member| member.peer_urls.iter().any(|url| peer_urls.contains(url)))
}

/// Decides the response. `cluster` must be up to date. `named` is the member ID that the requesting process
/// received in its previous response.
pub fn decide<'a>(cluster: Replacements<'a>, peer_urls: &[String], named: MemberId) -> Placement<'a> {
    let Some(found) = registered_at(cluster, peer_urls) else { return Placement::Unregistered };
    let predecessor = cluster.of_new(found.id).map(|replacement| replacement.old);
    if predecessor.is_some_and(|old| cluster.members.contains_key(&old)) {
        return Placement::Premature;
    }
    // An earlier process may already have used the new ID. That is ruled out if this process was given the
    // old member's ID, because the old member is removed before the new one can start.
    let is_unused = predecessor.is_none_or(|old| old == named);
    if found.incarnation.is_none() && is_unused {
        Placement::Grant(found)
    } else if found.id == named && cluster.of_old(found.id).is_none() {
        Placement::Replace(found)
    } else {
        Placement::Name(found)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::Incarnation;
    use std::collections::{BTreeMap, BTreeSet};

    #[test]
    fn id_is_granted_only_to_process_that_saw_predecessor() {
        let (urls, nobody) = (vec!["own".to_owned()], MemberId(0));
        let old =
            Member { incarnation: Some(Incarnation(1)), ..Member::new(MemberId(1), urls.clone(), false) };
        let (members, removed) = (BTreeMap::from([(old.id, old.clone())]), BTreeSet::new());
        let before = Replacements::of(&members, &removed);
        assert_eq!(decide(before, &["other".to_owned()], nobody), Placement::Unregistered);
        assert_eq!(decide(before, &urls, nobody), Placement::Name(&old));
        assert_eq!(decide(before, &urls, old.id), Placement::Replace(&old));

        let new = Member::new(before.begin(&old, urls.clone()).member(), urls.clone(), true);
        let (members, removed) = (BTreeMap::from([(new.id, new.clone())]), BTreeSet::from([old.id]));
        let after = Replacements::of(&members, &removed);
        assert_eq!(decide(after, &urls, old.id), Placement::Grant(&new));
        assert_eq!(decide(after, &urls, nobody), Placement::Name(&new));
        assert_eq!(decide(after, &urls, new.id), Placement::Replace(&new));
    }
}
