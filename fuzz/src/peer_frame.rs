//! Frames from another member: any bytes are refused, or are exactly what their message is written as; and whatever
//! message comes, a member that gets it goes on.

use crate::cluster::Cluster;
use crate::draw::Draw;
use crate::split;
use bytes::{Bytes, BytesMut};
use detcd_engine::command::{Caller, Command, EntryBuilder, Proposal, encode};
use detcd_engine::frame;
use detcd_engine::ids::{CommandId, Incarnation, LeaseId, MemberId, RequestId};
use detcd_engine::input::Input;
use detcd_engine::membership::{InitialCluster, Member};
use detcd_engine::memory_member::{CLUSTER, MemoryMember, config, meta_of, write_snapshot};
use detcd_engine::peer_message::{LeaseRequest, LeaseResponse, PeerBody, PeerMessage};
use detcd_engine::raft::{EntryKind, LogEntry, RaftMessage, RaftMessageKind, SnapshotMeta};
use detcd_engine::release::FORMAT_MAX;
use detcd_engine::request::{LeaseTimeToLiveRequest, LeaseTimeToLiveResponse, RequestError};
use detcd_engine::state::State;
use detcd_engine::time::Time;

/// Magic number and format version: without them nothing else is looked at.
const HEAD: [u8; 8] = *b"dtpf\x01\0\0\0";
/// More would only repeat what few have shown.
const MESSAGES_MAX: usize = 64;

/// A frame as it is, and with its checksum put right; or generated messages to three data members and a witness.
pub fn run(input: &[u8]) {
    let (as_it_is, body) = split(input);
    if as_it_is {
        read(Bytes::copy_from_slice(body));
        let mut mended = HEAD.to_vec();
        mended.extend_from_slice(body.get(HEAD.len()..body.len().saturating_sub(4)).unwrap_or_default());
        let checksum = crc32c::crc32c(&mended);
        mended.extend_from_slice(&checksum.to_le_bytes());
        read(mended.into());
        return;
    }
    let mut draw = Draw::new(body);
    let mut cluster = Cluster::new(3, |_| {});
    if draw.flag() {
        cluster.settle();
    }
    cluster.turn_hostile();
    let mut witness = start_witness();
    for _ in 0..MESSAGES_MAX {
        if draw.is_empty() {
            break;
        }
        let message = message(&mut draw, &cluster);
        let bytes = frame::encode(&message, CLUSTER);
        let decoded = frame::decode(bytes.into(), CLUSTER, message.to).expect("written just now");
        assert_eq!(decoded, message, "a message survives its frame");
        let to = (message.to.0 - 1) as usize;
        cluster.step(to, Input::Peer(decoded));
        while cluster.persist_one(to) {}
        let now = Time::from_ms(cluster.now_ms());
        witness.receive(now, &PeerMessage { to: witness_id(), ..message });
        witness.take_effects();
        while witness.persist_one(now).is_some() {}
        if draw.below(8) == 0 {
            cluster.pass(1000);
            cluster.wake(to);
        }
    }
}

fn read(bytes: Bytes) {
    // Written for member 1 of the cluster all targets have.
    let Ok(message) = frame::decode(bytes.clone(), CLUSTER, MemberId(1)) else { return };
    assert!(frame::encode(&message, CLUSTER) == bytes, "another form of {message:?}");
    let mut cluster = Cluster::new(3, |_| {});
    cluster.turn_hostile();
    cluster.step(0, Input::Peer(message));
    cluster.pass(3000);
    cluster.wake(0);
}

/// Any message, to one of three members, with numbers near to what that member has seen.
pub(crate) fn message(draw: &mut Draw<'_>, cluster: &Cluster) -> PeerMessage {
    let to = draw.below(cluster.len());
    let from = if draw.below(16) == 15 { draw.unsigned() } else { draw.below(cluster.len()) as u64 + 1 };
    let status = cluster.engine(to).map(|engine| engine.status()).unwrap_or_default();
    let id = RequestId { member: MemberId(to as u64 + 1), boot: 1, counter: draw.unsigned() };
    let body = match draw.below(13) {
        0..=6 => PeerBody::Raft(raft(draw, status.term, status.last_index)),
        7 => {
            let command = |draw: &mut Draw<'_>| command(draw, MemberId(from));
            PeerBody::Forward((0..draw.below(4)).map(|_| command(draw)).collect())
        }
        8 => PeerBody::ReadIndex { attempt: draw.unsigned() },
        9 => {
            let index = draw.flag().then(|| near(draw, status.last_index));
            PeerBody::ReadIndexReply { attempt: draw.unsigned(), index }
        }
        10 => PeerBody::LeaseRequest { id, caller: Caller::Anonymous, request: lease_request(draw) },
        11 => PeerBody::LeaseResponse { id, response: lease_response(draw) },
        _ => notice(draw, cluster.now_ms(), status.applied),
    };
    let incarnation =
        |draw: &mut Draw<'_>| Incarnation(if draw.below(16) == 15 { draw.unsigned() } else { 1 });
    PeerMessage {
        from: MemberId(from),
        from_incarnation: incarnation(draw),
        to: MemberId(to as u64 + 1),
        to_incarnation: draw.flag().then(|| incarnation(draw)),
        body,
    }
}

/// The kinds that belong to no client request.
fn notice(draw: &mut Draw<'_>, now_ms: u64, applied: u64) -> PeerBody {
    match draw.below(12) {
        boot @ 0..=2 => {
            let numbers = (0..draw.below(4)).map(|_| draw.unsigned()).collect();
            PeerBody::CancelForward { boot: boot as u32, numbers }
        }
        3 => PeerBody::Removed,
        4 => PeerBody::HearsNoLeader,
        5 => PeerBody::StateHash { index: near(draw, applied), hash: draw.unsigned().into() },
        6 => {
            let state = state_with_witness(1 + draw.below(3) as u64);
            PeerBody::Forward(vec![write_snapshot(meta_of(&state), state.view().for_witness()).into()])
        }
        _ => {
            // Every tag and two unknown ones. In probes and reports, a time follows.
            let mut numbers = vec![draw.below(7) as u64, near(draw, now_ms)];
            numbers.extend((0..draw.below(18)).map(|_| draw.unsigned()));
            PeerBody::health(numbers)
        }
    }
}

fn witness_id() -> MemberId {
    MemberId(0).to_witness()
}

fn state_with_witness(data_members: u64) -> State {
    let ids = (1..=data_members).map(MemberId).chain([witness_id()]);
    let members = ids.map(|id| (id, Member::new(id, vec![format!("http://m{id}:2380")], false))).collect();
    State::first(&InitialCluster { members, id: CLUSTER })
}

fn start_witness() -> MemoryMember {
    let state = state_with_witness(2);
    let mut witness = MemoryMember::new(config(witness_id().0), &meta_of(&state), &state);
    witness.start(0, Time::ZERO);
    witness
}

fn near(draw: &mut Draw<'_>, near: u64) -> u64 {
    draw.near(near.cast_signed()).cast_unsigned()
}

fn command(draw: &mut Draw<'_>, from: MemberId) -> Bytes {
    if draw.below(8) == 0 {
        return draw.bytes(40);
    }
    known_command(draw, from).unwrap_or_default()
}

fn known_command(draw: &mut Draw<'_>, from: MemberId) -> Option<Bytes> {
    let command = crate::command_decode::command(draw)?;
    Some(proposal(draw, from, command))
}

fn proposal(draw: &mut Draw<'_>, from: MemberId, command: Command) -> Bytes {
    let id = CommandId { member: from, boot: draw.below(3) as u32, number: draw.unsigned() };
    encode(&mut BytesMut::new(), &Proposal { id, caller: Caller::Anonymous, command })
}

fn raft(draw: &mut Draw<'_>, term: u64, last_index: u64) -> RaftMessage {
    let kind = RaftMessageKind::ALL[draw.below(RaftMessageKind::ALL.len())];
    let mut message = RaftMessage {
        kind,
        term: near(draw, term),
        log_term: near(draw, term),
        index: near(draw, last_index),
        commit: near(draw, last_index),
        reject: draw.flag(),
        ..RaftMessage::default()
    };
    let which = draw.byte();
    if which & 1 != 0 {
        message.commit_term = near(draw, term);
        message.reject_hint = near(draw, last_index);
    }
    if which & 2 != 0 {
        message.context = draw.bytes(20);
    }
    if which & 4 != 0 && which & 8 != 0 {
        message.request_snapshot = draw.unsigned();
        message.priority = draw.number();
    }
    if kind == RaftMessageKind::Snapshot || which & 0x70 == 0x70 {
        message.snapshot = Some(SnapshotMeta {
            index: near(draw, last_index),
            term: near(draw, term),
            voters: vec![MemberId(1), MemberId(2), MemberId(3)],
            learners: Vec::new(),
        });
    }
    if kind == RaftMessageKind::Append {
        let mut index = message.index;
        for _ in 0..draw.below(4) {
            index = if draw.below(16) == 15 { draw.unsigned() } else { index.wrapping_add(1) };
            message.entries.push(entry(draw, term, index));
        }
    }
    message
}

fn entry(draw: &mut Draw<'_>, term: u64, index: u64) -> LogEntry {
    let is_change = draw.below(16) == 15;
    // A committed entry that cannot be read, or that is of another kind than it says, stops a member, by decision: a later
    // release wrote it, or a disk lied. So each is what it says.
    let mut data = EntryBuilder::new(FORMAT_MAX, 64);
    let command = if draw.below(4) == 0 { None } else { crate::command_decode::command(draw) };
    let kind = match &command {
        Some(Command::Membership(..)) => EntryKind::Membership,
        None if is_change => EntryKind::Membership,
        _ => EntryKind::Commands,
    };
    let data = command.map_or_else(Bytes::new, |command| {
        data.push(&proposal(draw, MemberId(2), command));
        data.finish()
    });
    LogEntry { term: near(draw, term), index, kind, data }
}

fn lease_request(draw: &mut Draw<'_>) -> LeaseRequest {
    let id = LeaseId(draw.lease());
    if draw.flag() {
        LeaseRequest::KeepAlive(id)
    } else {
        LeaseRequest::TimeToLive(LeaseTimeToLiveRequest { id, keys: draw.flag() })
    }
}

fn lease_response(draw: &mut Draw<'_>) -> Result<LeaseResponse, RequestError> {
    match draw.below(4) {
        0 => Err(RequestError::NotLeader),
        1 => Err(RequestError::LeaseNotFound),
        2 => Ok(LeaseResponse::KeepAlive { ttl_secs: draw.number() }),
        _ => Ok(LeaseResponse::TimeToLive(LeaseTimeToLiveResponse {
            id: LeaseId(draw.lease()),
            ttl_secs: draw.number(),
            granted_ttl_secs: draw.number(),
            keys: (0..draw.below(3)).map(|_| draw.key()).collect(),
        })),
    }
}
