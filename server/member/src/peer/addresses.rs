//! Peer addresses. Holds the membership that the engine last reported, and a few non-members that still need responses:
//! a leader that joined while this member was behind, and a removed member that does not know of its removal.
//! Non-members announce their own address when they open a frame stream.

use crate::line_limit::LineLimit;
use detcd_engine::ids::MemberId;
use detcd_engine::membership::Member;
use detcd_engine::peer_message::PeerMessage;
use detcd_engine::time::Time;
use std::collections::{BTreeMap, VecDeque};
use std::mem::take;
use std::sync::{Mutex, MutexGuard};
use tokio::sync::mpsc;

/// Senders that are no members; the one heard of first is forgotten for the next.
pub(super) const STRANGERS_MAX: usize = 8;
/// All peer URLs of such a one together.
const URLS_BYTES_MAX: usize = 4096;

/// Shared by all that deal with other members.
#[derive(Debug)]
pub(crate) struct Addresses {
    me: MemberId,
    known: Mutex<Known>,
}

#[derive(Debug, Default)]
struct Known {
    /// Once it was removed, where this member was reached last: whoever is to tell it may have forgotten.
    own: Vec<String>,
    others: BTreeMap<MemberId, Vec<String>>,
    strangers: VecDeque<(MemberId, Vec<String>)>,
    incoming: BTreeMap<MemberId, Incoming>,
}

/// The state of a member's connection to this one.
#[derive(Debug, Default)]
struct Incoming {
    /// See `grpc::fallback`.
    subscription: Option<mpsc::Sender<PeerMessage>>,
    lines: LineLimit,
}

impl Addresses {
    pub(crate) fn new(me: MemberId, members: &[Member]) -> Addresses {
        let addresses = Addresses { me, known: Mutex::default() };
        addresses.set_members(members);
        addresses
    }

    /// The members are these from now on. Those that left may have to be told so.
    pub(crate) fn set_members(&self, members: &[Member]) {
        let mut known = self.lock();
        let mut others: BTreeMap<_, _> =
            members.iter().map(|member| (member.id, member.peer_urls.clone())).collect();
        known.own = others.remove(&self.me).unwrap_or(take(&mut known.own));
        let mut left = std::mem::replace(&mut known.others, others);
        left.retain(|id, _| !known.others.contains_key(id));
        left.into_iter().for_each(|(id, urls)| known.note_stranger(id, urls));
        let Known { others, strangers, incoming, .. } = &mut *known;
        incoming.retain(|id, _| others.contains_key(id));
        strangers.retain(|(id, _)| !others.contains_key(id));
    }

    /// What a sender says of itself.
    pub(super) fn note(&self, from: MemberId, urls: Vec<String>) {
        let mut known = self.lock();
        let bytes: usize = urls.iter().map(String::len).sum();
        if from != self.me && !known.others.contains_key(&from) && bytes <= URLS_BYTES_MAX {
            known.note_stranger(from, urls);
        }
    }

    /// Replaces the member's subscription.
    pub(super) fn subscribe(&self, id: MemberId, queue: mpsc::Sender<PeerMessage>) {
        self.lock().incoming.entry(id).or_default().subscription = Some(queue);
    }

    pub(super) fn subscription(&self, id: MemberId) -> Option<mpsc::Sender<PeerMessage>> {
        self.lock().incoming.get(&id)?.subscription.clone().filter(|queue| !queue.is_closed())
    }

    /// Rate-limits the lines about each member's connections.
    pub(super) fn may_log(&self, id: MemberId, now: Time) -> bool {
        let mut known = self.lock();
        known.others.contains_key(&id) && known.incoming.entry(id).or_default().lines.due(now).is_some()
    }

    /// Where this member is reached.
    pub(super) fn own(&self) -> Vec<String> {
        self.lock().own.clone()
    }

    pub(super) fn of_stranger(&self, id: MemberId) -> Option<Vec<String>> {
        let known = self.lock();
        known.strangers.iter().find(|(stranger, _)| *stranger == id).map(|(_, urls)| urls.clone())
    }

    /// Whether this is another member.
    pub(super) fn is_other(&self, id: MemberId) -> bool {
        self.lock().others.contains_key(&id)
    }

    /// How many other members there are.
    pub(super) fn others(&self) -> usize {
        self.lock().others.len()
    }

    fn lock(&self) -> MutexGuard<'_, Known> {
        self.known.lock().expect("no panic while it is held")
    }
}

impl Known {
    fn note_stranger(&mut self, id: MemberId, urls: Vec<String>) {
        self.strangers.retain(|(known, _)| *known != id);
        if self.strangers.len() == STRANGERS_MAX {
            self.strangers.pop_front();
        }
        self.strangers.push_back((id, urls));
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    fn url(id: u64) -> Vec<String> {
        vec![format!("http://m{id}:2380")]
    }

    /// Member 1 of a cluster of these.
    pub(in crate::peer) fn of(members: &[u64]) -> Addresses {
        Addresses::new(MemberId(1), &listed(members))
    }

    fn listed(members: &[u64]) -> Vec<Member> {
        let member = |id: &u64| Member::new(MemberId(*id), url(*id), false);
        members.iter().map(member).collect()
    }

    #[test]
    fn a_member_that_left_is_still_reached() {
        let addresses = of(&[1, 2, 3]);
        assert_eq!((addresses.own(), addresses.others(), addresses.is_other(MemberId(3))), (url(1), 2, true));
        addresses.set_members(&listed(&[1, 2]));
        assert_eq!((addresses.others(), addresses.is_other(MemberId(3))), (1, false));
        assert_eq!(addresses.of_stranger(MemberId(3)), Some(url(3)));
    }

    #[test]
    fn whoever_stays_takes_no_place_of_one_that_left() {
        let members: Vec<u64> = (1..=2 * STRANGERS_MAX as u64).collect();
        let addresses = of(&members);
        addresses.set_members(&listed(&[&members[..1], &members[2..]].concat()));
        assert_eq!(addresses.of_stranger(MemberId(2)), Some(url(2)));
    }

    #[test]
    fn strangers_are_few_and_what_they_say_is_short() {
        let addresses = of(&[1, 2]);
        // What a member says of itself counts less than what the cluster knows.
        addresses.note(MemberId(2), url(9));
        addresses.note(MemberId(4), vec!["x".repeat(URLS_BYTES_MAX + 1)]);
        assert_eq!([2, 4].map(|id| addresses.of_stranger(MemberId(id))), [None, None]);
        let longest = vec!["x".repeat(URLS_BYTES_MAX)];
        addresses.note(MemberId(5), longest.clone());
        assert_eq!(addresses.of_stranger(MemberId(5)), Some(longest));
        (10..19).for_each(|id| addresses.note(MemberId(id), url(id)));
        assert_eq!([10, 11].map(|id| addresses.of_stranger(MemberId(id))), [None, Some(url(11))]);
        addresses.set_members(&listed(&[2, 11]));
        assert_eq!(addresses.of_stranger(MemberId(11)), None, "it is a member now");
        assert_eq!(addresses.own(), url(1), "it was removed, and is to hear of it");
    }
}
