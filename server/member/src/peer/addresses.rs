//! Peer addresses. Holds the membership that the engine last reported, and a few non-members that still need
//! responses: a leader that joined while this member was behind, and a removed member that does not know of
//! its removal. Non-members announce their own address when they open a frame stream.

use super::certificates::{Certificate, Identities};
use super::pb::{Process, Sighting, SnapshotAck, SnapshotChunk};
use crate::line_limit::LineLimit;
use detcd_engine::ids::{Incarnation, MemberId};
use detcd_engine::membership::Member;
use detcd_engine::peer_message::PeerMessage;
use detcd_engine::time::Time;
use std::collections::{BTreeMap, VecDeque};
use std::mem::take;
use std::sync::{Arc, Mutex, MutexGuard};
use tokio::sync::{Notify, mpsc, oneshot};

/// The maximum number of non-members whose addresses are kept. The oldest is evicted first.
pub(super) const NON_MEMBERS_MAX: usize = 8;
/// The maximum total length of a non-member's peer URLs.
const URLS_BYTES_MAX: usize = 4096;
/// An allowance for the headers of a frame, its entry and its command.
const WRITE_HEADERS_BYTES: u64 = 1024;

/// The address book, shared by all tasks that communicate with peers.
#[derive(Debug)]
pub(crate) struct Addresses {
    me: MemberId,
    known: Mutex<Known>,
}

#[derive(Debug, Default)]
struct Known {
    /// This member's peer URLs. Kept after its removal, because the peer that reports the removal may no
    /// longer have them.
    own: Vec<String>,
    others: BTreeMap<MemberId, Vec<String>>,
    voters: Vec<MemberId>,
    non_members: VecDeque<(MemberId, Vec<String>)>,
    incoming: BTreeMap<MemberId, Incoming>,
    identities: Identities,
    /// The frame size limit of each member that ran an earlier release when it last responded.
    frame_limits: BTreeMap<MemberId, usize>,
}

/// The state of a member's connection to this one.
#[derive(Debug, Default)]
struct Incoming {
    /// The member's incarnation in the replicated state. Set when a message addressed to that incarnation is
    /// sent.
    recorded: Option<Incarnation>,
    subscription: Option<Subscription>,
    pinged: Arc<Notify>,
    sighting: Sighting,
    lines: LineLimit,
}

/// A peer's subscription to this member's messages (see `grpc::fallback`). Dropping it ends the subscriber's
/// calls.
#[derive(Debug)]
struct Subscription {
    incarnation: Incarnation,
    messages: mpsc::Sender<PeerMessage>,
    chunks: Option<ChunkQueue>,
}

/// Snapshot chunks for a subscriber, each with the sender for its acknowledgement.
pub(super) type ChunkQueue = mpsc::Sender<(SnapshotChunk, oneshot::Sender<SnapshotAck>)>;

impl Addresses {
    pub(crate) fn new(me: MemberId, members: &[Member]) -> Addresses {
        let addresses = Addresses { me, known: Mutex::default() };
        addresses.set_members(members);
        addresses
    }

    /// Replaces the membership. Removed members are kept as non-members, so that they can be notified.
    pub(crate) fn set_members(&self, members: &[Member]) {
        let mut known = self.lock();
        let mut others: BTreeMap<_, _> =
            members.iter().map(|member| (member.id, member.peer_urls.clone())).collect();
        known.identities = Identities::of(members);
        known.voters = members.iter().filter(|member| !member.is_learner).map(|member| member.id).collect();
        known.own = others.remove(&self.me).unwrap_or(take(&mut known.own));
        let mut left = std::mem::replace(&mut known.others, others);
        left.retain(|id, _| !known.others.contains_key(id));
        left.into_iter().for_each(|(id, urls)| known.note_non_member(id, urls));
        let Known { others, non_members, incoming, frame_limits, .. } = &mut *known;
        frame_limits.retain(|id, _| others.contains_key(id));
        incoming.retain(|id, _| others.contains_key(id));
        non_members.retain(|(id, _)| !others.contains_key(id));
    }

    pub(crate) fn set_frame_limit(&self, id: MemberId, limit_bytes: Option<usize>) {
        let mut known = self.lock();
        // A witness needs no limit, because it receives no values.
        match limit_bytes.filter(|_| known.others.contains_key(&id) && !id.is_witness()) {
            Some(limit_bytes) => known.frame_limits.insert(id, limit_bytes),
            None => known.frame_limits.remove(&id),
        };
    }

    /// Returns a member whose release cannot receive a write of this size, and which would therefore stop
    /// replicating.
    pub(crate) fn too_old_for(&self, write_bytes: u64) -> Option<MemberId> {
        let frame_bytes = write_bytes + WRITE_HEADERS_BYTES;
        self.lock()
            .frame_limits
            .iter()
            .find(|(_, limit_bytes)| frame_bytes > **limit_bytes as u64)
            .map(|(id, _)| *id)
    }

    pub(super) fn check_certificate(
        &self,
        certificate: &Certificate,
        claimed: MemberId,
    ) -> Result<(), tonic::Status> {
        self.lock().identities.check(certificate, claimed)
    }

    /// Records the URLs that a sender announced, if it is not a member.
    pub(super) fn note(&self, from: MemberId, urls: Vec<String>) {
        let mut known = self.lock();
        let bytes: usize = urls.iter().map(String::len).sum();
        if from != self.me && !known.others.contains_key(&from) && bytes <= URLS_BYTES_MAX {
            known.note_non_member(from, urls);
        }
    }

    /// Replaces the member's subscription. Returns `false` if another incarnation is recorded or subscribed.
    pub(super) fn subscribe(
        &self,
        id: MemberId,
        incarnation: Incarnation,
        messages: mpsc::Sender<PeerMessage>,
    ) -> bool {
        let mut known = self.lock();
        let subscribed = known.subscription(id).map(|open| open.incarnation);
        let Some(incoming) = known.incoming(id) else { return false };
        let is_accepted = incoming.recorded.or(subscribed).is_none_or(|expected| expected == incarnation);
        if is_accepted {
            incoming.subscription = Some(Subscription { incarnation, messages, chunks: None });
        }
        is_accepted
    }

    /// Adds a snapshot queue to the member's subscription. Returns `false` if that incarnation is not
    /// subscribed.
    pub(super) fn subscribe_to_chunks(
        &self,
        id: MemberId,
        incarnation: Incarnation,
        chunks: ChunkQueue,
    ) -> bool {
        let mut known = self.lock();
        let subscription = known.subscription(id).filter(|open| open.incarnation == incarnation);
        subscription.map(|open| open.chunks = Some(chunks)).is_some()
    }

    /// Stores the incarnation that the cluster has recorded for a member, and ends any other incarnation's
    /// subscription.
    pub(super) fn record(&self, id: MemberId, incarnation: Incarnation) {
        if let Some(incoming) = self.lock().incoming(id) {
            incoming.recorded = Some(incarnation);
            incoming.subscription.take_if(|open| open.incarnation != incarnation);
        }
    }

    pub(super) fn subscription(&self, id: MemberId) -> Option<mpsc::Sender<PeerMessage>> {
        Some(self.lock().subscription(id)?.messages.clone())
    }

    pub(super) fn chunk_subscription(&self, id: MemberId) -> Option<ChunkQueue> {
        self.lock().subscription(id)?.chunks.clone()
    }

    /// Records a ping from a member. Returns the result of this member's own pings to that member's
    /// registered URLs.
    pub(super) fn pinged_by(&self, id: MemberId) -> Option<Sighting> {
        let mut known = self.lock();
        let incoming = known.incoming(id)?;
        incoming.pinged.notify_one();
        Some(incoming.sighting)
    }

    /// Returns the number of a ping that is about to be sent to the member's registered URLs.
    pub(super) fn count_ping(&self, id: MemberId) -> u64 {
        self.lock().incoming(id).map_or(0, |incoming| {
            incoming.sighting.sent_pings += 1;
            incoming.sighting.sent_pings
        })
    }

    pub(super) fn note_ping_response(&self, id: MemberId, ping: u64, process: Option<Process>) {
        if let Some(Incoming { sighting, .. }) =
            self.lock().incoming(id).filter(|it| it.sighting.answered_ping < ping)
        {
            (sighting.answered_ping, sighting.process) = (ping, process);
        }
    }

    /// Whether a duplicate process of this member could form a quorum with the voters that have never
    /// responded to this process. Voters that have responded are not counted, because they would report the
    /// duplicate.
    pub(super) fn unreached_voters_are_quorum(&self) -> bool {
        let Known { voters, incoming, .. } = &*self.lock();
        let has_responded = |id: &MemberId| incoming.get(id).is_some_and(|it| it.sighting.answered_ping > 0);
        let unreached = voters.iter().filter(|id| **id != self.me && !has_responded(id)).count();
        voters.contains(&self.me) && unreached > 0 && unreached + 1 > voters.len() / 2
    }

    /// Returns once the member has pinged this one since the previous call.
    pub(super) async fn next_ping(&self, id: MemberId) {
        let pinged = self.lock().incoming(id).map(|incoming| Arc::clone(&incoming.pinged));
        pinged.unwrap_or_default().notified().await;
    }

    /// Rate-limits the log lines about each member's connections.
    pub(super) fn may_log(&self, id: MemberId, now: Time) -> bool {
        self.lock().incoming(id).is_some_and(|incoming| incoming.lines.due(now).is_some())
    }

    /// This member's peer URLs.
    pub(super) fn own(&self) -> Vec<String> {
        self.lock().own.clone()
    }

    pub(super) fn of_non_member(&self, id: MemberId) -> Option<Vec<String>> {
        let known = self.lock();
        known.non_members.iter().find(|(other, _)| *other == id).map(|(_, urls)| urls.clone())
    }

    /// Whether `id` is a member other than this one.
    pub(super) fn is_other(&self, id: MemberId) -> bool {
        self.lock().others.contains_key(&id)
    }

    /// The number of other members.
    pub(super) fn others(&self) -> usize {
        self.lock().others.len()
    }

    fn lock(&self) -> MutexGuard<'_, Known> {
        self.known.lock().expect("no panic while it is held")
    }
}

impl Known {
    /// The state of the incoming connection from `id`. `None` unless `id` is another member.
    fn incoming(&mut self, id: MemberId) -> Option<&mut Incoming> {
        self.others.contains_key(&id).then(|| self.incoming.entry(id).or_default())
    }

    fn subscription(&mut self, id: MemberId) -> Option<&mut Subscription> {
        self.incoming.get_mut(&id)?.subscription.as_mut().filter(|open| !open.messages.is_closed())
    }

    fn note_non_member(&mut self, id: MemberId, urls: Vec<String>) {
        self.non_members.retain(|(known, _)| *known != id);
        if self.non_members.len() == NON_MEMBERS_MAX {
            self.non_members.pop_front();
        }
        self.non_members.push_back((id, urls));
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    fn url(id: u64) -> Vec<String> {
        vec![format!("http://m{id}:2380")]
    }

    /// The addresses of member 1 in a cluster with these members.
    pub(in crate::peer) fn of(members: &[u64]) -> Addresses {
        Addresses::new(MemberId(1), &listed(members))
    }

    fn listed(members: &[u64]) -> Vec<Member> {
        let member = |id: &u64| Member::new(MemberId(*id), url(*id), false);
        members.iter().map(member).collect()
    }

    #[test]
    fn removed_member_stays_reachable() {
        let addresses = of(&[1, 2, 3]);
        assert_eq!((addresses.own(), addresses.others(), addresses.is_other(MemberId(3))), (url(1), 2, true));
        addresses.set_members(&listed(&[1, 2]));
        assert_eq!((addresses.others(), addresses.is_other(MemberId(3))), (1, false));
        assert_eq!(addresses.of_non_member(MemberId(3)), Some(url(3)));
    }

    #[test]
    fn unreached_voters_are_quorum_until_enough_respond() {
        for (voters, needed) in [(1, 0), (2, 1), (3, 2), (4, 2), (5, 3)] {
            let addresses = of(&Vec::from_iter(1..=voters));
            for id in (2..2 + needed).map(MemberId) {
                assert!(addresses.unreached_voters_are_quorum(), "{voters} voters, before {id}");
                addresses.note_ping_response(id, addresses.count_ping(id), None);
            }
            assert!(!addresses.unreached_voters_are_quorum(), "{voters} voters");
        }
    }

    #[test]
    fn remaining_members_do_not_evict_removed_one() {
        let members: Vec<u64> = (1..=2 * NON_MEMBERS_MAX as u64).collect();
        let addresses = of(&members);
        addresses.set_members(&listed(&[&members[..1], &members[2..]].concat()));
        assert_eq!(addresses.of_non_member(MemberId(2)), Some(url(2)));
    }

    #[test]
    fn first_subscriber_is_kept_until_another_incarnation_is_recorded() {
        let (addresses, id) = (of(&[1, 2]), MemberId(2));
        let subscribe = |incarnation| {
            let (queue, messages) = mpsc::channel(1);
            addresses.subscribe(id, Incarnation(incarnation), queue).then_some(messages)
        };
        let pulls =
            |incarnation| addresses.subscribe_to_chunks(id, Incarnation(incarnation), mpsc::channel(1).0);
        assert!(!pulls(7), "chunks need a subscription");
        let first = subscribe(7).expect("nothing is recorded");
        assert!(subscribe(8).is_none() && !pulls(8) && pulls(7));
        addresses.record(id, Incarnation(8));
        assert!(first.is_closed() && addresses.subscription(id).is_none());
        assert!(subscribe(7).is_none() && !pulls(7));
        let recorded = subscribe(8).expect("it has the recorded incarnation");
        addresses.record(id, Incarnation(8));
        assert!(!recorded.is_closed());
    }

    #[test]
    fn non_member_count_and_url_length_are_limited() {
        let addresses = of(&[1, 2]);
        // The membership takes precedence over the URLs that a member announces.
        addresses.note(MemberId(2), url(9));
        addresses.note(MemberId(4), vec!["x".repeat(URLS_BYTES_MAX + 1)]);
        assert_eq!([2, 4].map(|id| addresses.of_non_member(MemberId(id))), [None, None]);
        let longest = vec!["x".repeat(URLS_BYTES_MAX)];
        addresses.note(MemberId(5), longest.clone());
        assert_eq!(addresses.of_non_member(MemberId(5)), Some(longest));
        (10..19).for_each(|id| addresses.note(MemberId(id), url(id)));
        assert_eq!([10, 11].map(|id| addresses.of_non_member(MemberId(id))), [None, Some(url(11))]);
        addresses.set_members(&listed(&[2, 11]));
        assert_eq!(addresses.of_non_member(MemberId(11)), None, "it is a member now");
        assert_eq!(addresses.own(), url(1), "a removed member keeps its own URLs");
    }
}
