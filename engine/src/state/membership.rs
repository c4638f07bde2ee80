//! Applies membership changes, with etcd's checks in etcd's order (etcd `server/etcdserver/api/membership`).
//! The checks that need leader-only state are in `engine::membership`.

use super::State;
use crate::ids::MemberId;
use crate::membership::{ChangeRules, Member, MemberAttributes, MembershipChange};
use crate::request::RequestError;

impl State {
    /// Applies a change, or rejects it without any effect.
    pub(super) fn change_membership(
        &mut self,
        change: &MembershipChange,
        rules: ChangeRules,
    ) -> Result<(), RequestError> {
        self.keeps_quorum(change, rules)?;
        let id = change.member();
        if self.removed.contains(&id) {
            return Err(RequestError::MemberNotFound);
        }
        let is_known = self.members.contains_key(&id);
        match change {
            MembershipChange::Add { peer_urls, is_learner, .. } => {
                if is_known {
                    return Err(RequestError::MemberExists);
                }
                self.check_urls_unused(id, peer_urls)?;
                let learners = self.members.values().filter(|member| member.is_learner).count();
                if *is_learner && learners >= rules.learners_max as usize {
                    return Err(RequestError::TooManyLearners);
                }
                self.members.insert(id, Member::new(id, peer_urls.clone(), *is_learner));
            }
            MembershipChange::Remove(_) => {
                self.members.remove(&id).ok_or(RequestError::MemberNotFound)?;
                self.removed.insert(id);
                self.window.forget(id);
                self.settle_version();
            }
            MembershipChange::Promote(_) => {
                let member = self.members.get_mut(&id).ok_or(RequestError::MemberNotFound)?;
                if !std::mem::take(&mut member.is_learner) {
                    return Err(RequestError::MemberNotLearner);
                }
            }
            MembershipChange::Update { peer_urls, .. } => {
                if !is_known {
                    return Err(RequestError::MemberNotFound);
                }
                self.check_urls_unused(id, peer_urls)?;
                if let Some(member) = self.members.get_mut(&id) {
                    member.peer_urls.clone_from(peer_urls);
                }
            }
        }
        Ok(())
    }

    /// Checks that the started voters form a quorum after the change. A single-member cluster is exempt when
    /// it adds a voter, because it could never grow otherwise. Removing the last voter is rejected even
    /// without the strict check.
    pub(crate) fn keeps_quorum(
        &self,
        change: &MembershipChange,
        rules: ChangeRules,
    ) -> Result<(), RequestError> {
        let is_learner = |id| self.members.get(&id).is_some_and(|member| member.is_learner);
        let stay = |member: &&Member| !member.is_learner && *change != MembershipChange::Remove(member.id);
        let voters: Vec<&Member> = self.members.values().filter(stay).collect();
        let started = voters.iter().filter(|member| !member.name.is_empty()).count();
        let (voters, started) = match change {
            MembershipChange::Add { is_learner: false, .. } if (voters.len(), started) == (1, 1) => {
                return Ok(());
            }
            MembershipChange::Add { is_learner: false, .. } => (voters.len() + 1, started),
            // A promoted learner has caught up, so it has started.
            MembershipChange::Promote(_) => (voters.len() + 1, started + 1),
            MembershipChange::Remove(id) if !is_learner(*id) => (voters.len(), started),
            MembershipChange::Add { .. } | MembershipChange::Remove(_) | MembershipChange::Update { .. } => {
                return Ok(());
            }
        };
        let is_quorum = started > voters / 2;
        if voters > 0 && (is_quorum || !rules.is_strict) {
            Ok(())
        } else {
            Err(RequestError::NotEnoughStarted)
        }
    }

    fn check_urls_unused(&self, id: MemberId, peer_urls: &[String]) -> Result<(), RequestError> {
        let others = self.members.values().filter(|member| member.id != id);
        let is_taken = others.flat_map(|member| &member.peer_urls).any(|url| peer_urls.contains(url));
        if is_taken { Err(RequestError::PeerUrlExists) } else { Ok(()) }
    }

    /// Records a member's attributes. The first incarnation is permanent, and another one is ignored because
    /// it indicates a replaced disk.
    pub(super) fn set_attributes(&mut self, attributes: &MemberAttributes) {
        // I20
        if let Some(member) = self.members.get_mut(&attributes.id)
            && member.incarnation.is_none_or(|known| known == attributes.incarnation)
        {
            member.name.clone_from(&attributes.name);
            member.client_urls.clone_from(&attributes.client_urls);
            member.incarnation = Some(attributes.incarnation);
            member.release = Some(attributes.release);
            self.settle_version();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::membership::InitialCluster;

    /// Builds a cluster of started voters, unstarted voters and started learners, with IDs from 1 in that
    /// order.
    fn cluster(started: u64, silent: u64, learners: u64) -> State {
        let members = (1..=started + silent + learners).map(|id| {
            let mut member = Member::new(MemberId(id), vec![format!("http://m{id}")], id > started + silent);
            if id <= started || member.is_learner {
                member.name = format!("m{id}");
            }
            (member.id, member)
        });
        let mut state = State::first(&InitialCluster::new("token", [vec!["http://first".to_owned()]]));
        state.members = members.collect();
        state
    }

    #[test]
    fn change_requires_quorum_of_started_voters() {
        let add = |is_learner| MembershipChange::Add {
            id: MemberId(99),
            peer_urls: vec!["http://new".to_owned()],
            is_learner,
        };
        let allows = |(started, silent, learners), change: &MembershipChange, is_strict| {
            let rules = ChangeRules { is_strict, learners_max: 1 };
            cluster(started, silent, learners).keeps_quorum(change, rules).is_ok()
        };
        let remove = |id| MembershipChange::Remove(MemberId(id));
        let promote = |id| MembershipChange::Promote(MemberId(id));
        for (members, change, is_allowed, why) in [
            ((1, 0, 0), add(false), true, "a cluster of one may grow"),
            ((0, 1, 0), add(false), false, "not before that one has started"),
            ((1, 1, 0), add(false), false, "1 of 3"),
            ((2, 0, 0), add(false), true, "2 of 3"),
            ((2, 1, 0), add(false), false, "2 of 4"),
            ((3, 0, 0), add(false), true, "3 of 4"),
            ((1, 1, 0), add(true), true, "a learner has no vote"),
            ((1, 1, 1), promote(3), true, "2 of 3, the learner among them"),
            ((1, 2, 1), promote(4), false, "2 of 4"),
            ((2, 1, 0), remove(1), false, "1 of 2"),
            ((2, 1, 0), remove(3), true, "2 of 2"),
            ((1, 1, 1), remove(3), true, "a learner had no vote"),
            ((1, 0, 0), remove(1), false, "nobody would be left"),
        ] {
            assert_eq!(allows(members, &change, true), is_allowed, "{members:?} {change:?}: {why}");
            let without_check = is_allowed || members != (1, 0, 0);
            assert_eq!(allows(members, &change, false), without_check, "{members:?} {change:?}, not strict");
        }
    }

    #[test]
    fn first_incarnation_is_permanent() {
        use crate::ids::Incarnation;
        use crate::release::Release;

        let (mut state, id) = (cluster(0, 1, 0), MemberId(1));
        for (incarnation, name, expected) in
            [(7, "first", "first"), (8, "replaced", "first"), (7, "renamed", "renamed")]
        {
            state.set_attributes(&MemberAttributes {
                id,
                name: name.to_owned(),
                client_urls: Vec::new(),
                incarnation: Incarnation(incarnation),
                release: Release::THIS,
            });
            let member = &state.members[&id];
            assert_eq!((member.incarnation, member.name.as_str()), (Some(Incarnation(7)), expected));
        }
    }
}
