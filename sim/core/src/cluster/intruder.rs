//! Injects forged snapshots. Either a non-member sends one to the peer port, or one is in a member's
//! directory at startup, as left by releases that stored a snapshot before checking its sender.
//!
//! Most forged senders know only the cluster and member IDs, which every client receives, and invent an
//! incarnation and a term. Some have eavesdropped on the leader and use its incarnation and term, so they are
//! admitted, but they send another cluster's snapshot. There is no stronger guarantee: an attacker that can
//! eavesdrop and forge can act as the leader, and only TLS prevents that.
//!
//! A member must reject the snapshot by its last chunk, must not keep it under a snapshot's file name, and
//! must not start from a planted file. Its state hash reveals a violation.

use super::{Cluster, SNAPSHOTS};
use crate::check::Promise;
use bytes::Bytes;
use detcd_engine::frame;
use detcd_engine::ids::{ClusterId, Incarnation, MemberId};
use detcd_engine::membership::InitialCluster;
use detcd_engine::peer_message::{PeerBody, PeerMessage};
use detcd_engine::raft::{RaftMessage, RaftMessageKind, SnapshotMeta};
use detcd_engine::request::{Request, Response};
use detcd_engine::snapshot::Writer;
use detcd_engine::state::State;
use madsim::time::timeout;
use server_sim::disk::snapshot_file::SnapshotName;
use server_sim::peer::pb::SnapshotChunk;
use std::path::Path;
use std::time::Duration;

/// An index that no run reaches.
const FORGED_INDEX: u64 = 1 << 40;
/// A term that no run reaches.
const FORGED_TERM: u64 = 1 << 30;
const FORGED_INCARNATION: Incarnation = Incarnation(0xbad);
const NO_MEMBER: MemberId = MemberId(0xbad);
/// The timeout of a member list request.
const LIST_TIMEOUT: Duration = Duration::from_millis(200);

/// The parameters of a forged snapshot transfer, as in `Fault::SendSnapshot`.
#[derive(Clone, Copy, Debug)]
pub struct Intruder {
    /// The index of the receiver.
    pub member: usize,
    /// The offset from the receiver's index to that of the claimed sender.
    pub from: usize,
    /// Whether the sender impersonates the leader, using its term and incarnation.
    pub overhears: bool,
    /// The number of chunks that the snapshot is split into.
    pub pieces: usize,
    /// The number of chunks that are sent.
    pub sent: usize,
}

/// A snapshot of a state that no member had.
struct Planted {
    meta: SnapshotMeta,
    bytes: Bytes,
}

impl Planted {
    /// Forges a snapshot of the cluster's initial state at `index` and `term`. Also returns its state hash.
    fn of(cluster: &InitialCluster, index: u64, term: u64) -> (Planted, u128) {
        let voters = cluster.members.keys().copied().collect();
        let meta = SnapshotMeta { index, term, voters, learners: Vec::new() };
        let state = State::first(cluster).forged_at(index, term);
        let hash = state.hash();
        let mut writer = Writer::new(meta.clone(), state.view());
        let pieces: Vec<Vec<u8>> = std::iter::from_fn(|| writer.next_piece()).collect();
        (Planted { meta, bytes: pieces.concat().into() }, hash)
    }
}

impl Cluster {
    /// Sends a forged snapshot to a member, and checks that it is rejected and leaves no file.
    pub async fn snapshot_is_sent(self, intruder: Intruder) {
        let Intruder { member, from, overhears, pieces, sent } = intruder;
        let who = match overhears {
            true => self.leader_identity(member).await,
            false => {
                let place = (member + from) % self.size();
                let id = if place == member { NO_MEMBER } else { self.id(place) };
                Some((id, FORGED_INCARNATION, FORGED_TERM))
            }
        };
        let Some((from, incarnation, term)) = who else { return };
        // Only the member itself can distinguish a snapshot of another cluster from the leader's.
        let foreign = InitialCluster { id: ClusterId(self.cluster_id().0 ^ 1), ..self.0.initial.clone() };
        let (Planted { meta, bytes }, hash) = Planted::of(&foreign, FORGED_INDEX, term.min(FORGED_TERM));
        self.agreement().forbid_state(hash);
        let announcement = PeerMessage {
            from,
            from_incarnation: incarnation,
            to: self.id(member),
            to_incarnation: None,
            body: PeerBody::Raft(RaftMessage {
                kind: RaftMessageKind::Snapshot,
                term,
                snapshot: Some(meta),
                ..RaftMessage::default()
            }),
        };
        let announcement = Bytes::from(frame::encode(&announcement, self.cluster_id()));
        let piece_bytes = bytes.len().div_ceil(pieces);
        let Some((node, inbox)) = self.network().inbox(self.id(member)) else { return };
        let mut at = 0;
        for number in 1..=sent.max(1) {
            let end = bytes.len().min(at + piece_bytes);
            let last = end == bytes.len();
            let chunk = SnapshotChunk {
                announcement: announcement.clone(),
                offset: at as u64,
                piece: bytes.slice(at..end),
                last,
            };
            let inbox = inbox.clone();
            let answer = node.spawn(async move { inbox.deliver_chunk(chunk).await }).await;
            // The member has exited.
            let Ok(ack) = answer else { return };
            let taken = format_args!("piece {number} of {pieces} of a snapshot of {from}'s: {ack:?}");
            self.trace().event("intruder", format_args!("member {member}: {taken}"), &[]);
            let how = || format!("member {member} took {taken}, overheard: {overhears}");
            // Another forged transfer may have sent part of the same snapshot. The response then has that
            // transfer's offset.
            let is_whole = last && ack.offset == end as u64;
            assert!(ack.refused || (overhears && !is_whole), "{}", Promise::Planted.broken(how()));
            if ack.refused || ack.offset != end as u64 {
                break;
            }
            at = end;
        }
        self.check_no_forged_file(member);
    }

    /// Checks that the member has no snapshot file with a forged index.
    fn check_no_forged_file(&self, member: usize) {
        for name in self.machine(member).names(Path::new(SNAPSHOTS)) {
            let index = name.split_once('-').and_then(|(index, _)| u64::from_str_radix(index, 16).ok());
            let is_planted = index.is_some_and(|index| index >= FORGED_INDEX) && name.ends_with(".snap");
            let how = || format!("member {member} holds {name}");
            assert!(!is_planted, "{}", Promise::Planted.broken(how()));
        }
    }

    /// Whether the machine has a planted snapshot that no member has reached, and a damaged WAL that cannot
    /// show that the snapshot is foreign. Such a member must keep its files and stop.
    pub(super) fn may_own_planted(&self, member: usize) -> bool {
        let (machine, suffix) = (self.machine(member), format!("-{FORGED_TERM:016x}.snap"));
        let is_ahead = |name: &String| {
            let index = name.strip_suffix(&suffix).and_then(|index| u64::from_str_radix(index, 16).ok());
            index.is_some_and(|index| index > self.agreement().newest())
        };
        machine.has_damaged_log() && machine.names(Path::new(SNAPSHOTS)).iter().any(is_ahead)
    }

    /// Cuts the machine's power and plants a forged snapshot on its disk. Returns whether the member was up.
    pub fn snapshot_is_left(&self, member: usize, ahead: u64) -> bool {
        let applied = self.handle(member).map(|handle| handle.status().applied);
        if self.is_lost(member) || !self.kill(member) {
            return false;
        }
        let index = applied.unwrap_or(1) + ahead;
        let (Planted { meta, bytes }, hash) = Planted::of(&self.0.initial, index, FORGED_TERM);
        self.agreement().forbid_state(hash);
        let path = SnapshotName::of(&meta).path(Path::new(SNAPSHOTS));
        let is_left = self.machine(member).leave(&path, &bytes);
        self.trace().event("intruder", format_args!("{} is left: {is_left}", path.display()), &[]);
        true
    }

    /// Returns the leader's ID, incarnation and term.
    async fn leader_identity(&self, member: usize) -> Option<(MemberId, Incarnation, u64)> {
        let (place, term) = self.leader().filter(|(place, _)| *place != member)?;
        let handle = self.handle(place)?;
        let asked = handle.request(Request::MemberList { linearizable: false }, false);
        let answer = timeout(LIST_TIMEOUT, asked).await.map(|answer| answer.map(|reply| reply.response));
        let Ok(Ok(Response::MemberList(members))) = answer else { return None };
        let leader = members.iter().find(|one| one.id == self.id(place))?;
        Some((leader.id, leader.incarnation?, term))
    }
}
