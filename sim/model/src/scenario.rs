//! What one search explores: the members, the one disk loss, the one membership change, and the bounds.

use detcd_engine::ids::{ClusterId, Incarnation, MemberId};
use detcd_engine::membership::{InitialCluster, Member, MembershipChange};
use detcd_engine::replacement::Replacements;
use std::collections::{BTreeMap, BTreeSet};

/// How the victim loses data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Loss {
    /// It starts from any earlier state.
    OldImage,
    /// Checksums show that its state, its log or its vote is gone.
    Corruption,
    /// It starts empty with `--auto-rejoin`.
    Disk,
}

/// The membership change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Change {
    None,
    AddVoter,
    /// Of the second founder, which is never the victim.
    RemoveVoter,
    /// Of the victim, once it has applied for that.
    Replace,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Scenario {
    pub(crate) founders: usize,
    /// The last founder is one.
    pub(crate) has_witness: bool,
    pub(crate) victim: usize,
    pub(crate) loss: Loss,
    pub(crate) change: Change,
    pub(crate) terms_max: u8,
    /// By all leaders together, besides those of the membership change.
    pub(crate) entries_max: u8,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Membership {
    pub(crate) members: BTreeMap<MemberId, Member>,
    removed: BTreeSet<MemberId>,
}

impl Membership {
    pub(crate) fn replacements(&self) -> Replacements<'_> {
        Replacements::of(&self.members, &self.removed)
    }

    pub(crate) fn cluster(&self) -> InitialCluster {
        InitialCluster { id: ClusterId(1), members: self.members.clone() }
    }

    fn with(mut self, change: MembershipChange) -> Membership {
        match change {
            MembershipChange::Add { id, peer_urls, is_learner } => {
                self.members.insert(id, Member::new(id, peer_urls, is_learner));
            }
            MembershipChange::Remove(id) => {
                self.members.remove(&id);
                self.removed.insert(id);
            }
            MembershipChange::Promote(id) => {
                _ = self.members.entry(id).and_modify(|it| it.is_learner = false)
            }
            MembershipChange::Update { id, peer_urls } => {
                self.members.entry(id).and_modify(|it| it.peer_urls = peer_urls);
            }
        }
        self
    }
}

pub(crate) fn urls(place: usize) -> Vec<String> {
    vec![format!("http://m{place}")]
}

impl Scenario {
    /// Every combination for three founders. Five are needed before a lost vote can matter.
    pub(crate) fn all(terms_max: u8, entries_max: u8) -> Vec<Scenario> {
        let mut all = Vec::new();
        for (has_witness, victim) in [(false, 0), (true, 0), (true, 2)] {
            let scenario = |loss, change| Scenario {
                founders: 3,
                has_witness,
                victim,
                loss,
                change,
                terms_max,
                entries_max,
            };
            for loss in [Loss::OldImage, Loss::Corruption] {
                all.extend([Change::AddVoter, Change::RemoveVoter].map(|change| scenario(loss, change)));
            }
            all.push(scenario(Loss::Disk, Change::Replace));
        }
        let (loss, change, terms_max) = (Loss::Corruption, Change::None, terms_max.min(2));
        all.push(Scenario {
            founders: 5,
            has_witness: false,
            victim: 0,
            loss,
            change,
            terms_max,
            entries_max: 1,
        });
        all
    }

    /// The IDs by place, and the membership after each entry of the change. A new member comes after the founders.
    pub(crate) fn expand(&self) -> (Vec<MemberId>, Vec<Membership>) {
        let id = |place: usize| match MemberId(place as u64 + 1) {
            id if self.has_witness && place + 1 == self.founders => id.to_witness(),
            id => id,
        };
        let mut ids = Vec::from_iter((0..self.founders).map(id));
        let founder = |(place, id): (usize, &MemberId)| {
            let (name, incarnation) = (format!("m{place}"), Some(Incarnation(1)));
            (*id, Member { name, incarnation, ..Member::new(*id, urls(place), false) })
        };
        let first =
            Membership { members: ids.iter().enumerate().map(founder).collect(), ..Membership::default() };
        let later = match self.change {
            Change::None => Vec::new(),
            Change::AddVoter => {
                let (id, peer_urls) = (id(self.founders), urls(self.founders));
                ids.push(id);
                vec![first.clone().with(MembershipChange::Add { id, peer_urls, is_learner: false })]
            }
            Change::RemoveVoter => vec![first.clone().with(MembershipChange::Remove(ids[1]))],
            Change::Replace => {
                let add = first.replacements().begin(&first.members[&ids[self.victim]], urls(self.victim));
                let (new, added) = (add.member(), first.clone().with(add));
                ids.push(new);
                // The removal and the update of the URLs share an entry here, because the update changes no quorum.
                let (replacement, mut prepared) = (added.replacements().unfinished()[0], added.clone());
                while let Some(step) = prepared.replacements().next_preparation(replacement) {
                    prepared = prepared.with(step);
                }
                vec![added, prepared.clone(), prepared.with(MembershipChange::Promote(new))]
            }
        };
        (ids, [vec![first], later].concat())
    }
}
