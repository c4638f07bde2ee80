//! Snapshots round-trip, and corrupt snapshots are rejected.

use super::{Reader, SnapshotCheck, Writer, meta_of};
use crate::command::{Caller, Command, Proposal};
use crate::ids::{CommandId, Grant, Incarnation, MemberId};
use crate::key_range::KeyRange;
use crate::lease::Lease;
use crate::membership::{InitialCluster, MemberAttributes};
use crate::raft::SnapshotMeta;
use crate::random::Random;
use crate::release::Release;
use crate::request::{
    Access, Alarm, AlarmKind, AuthChange, DeleteRangeRequest, LeaseId, Permission, PutLease, PutRequest,
    PutValue, RangeRequest, Secret, Txn, TxnOp,
};
use crate::state::State;
use bytes::Bytes;

const INCARNATION: Incarnation = Incarnation(7);

fn empty() -> State {
    let peers = ["a", "b", "c"].map(|host| vec![format!("http://{host}:2380")]);
    let mut state = State::first(&InitialCluster::new("token", peers));
    let last = state.members.values_mut().last().expect("there are three");
    last.is_learner = true;
    state.removed.extend([MemberId(7), MemberId(9)]);
    state
}

/// Applies each command as a separate entry.
fn apply(state: &mut State, commands: impl IntoIterator<Item = Command>) {
    for command in commands {
        let index = state.applied().0 + 1;
        state.begin_entry(index, 2, None);
        let id = CommandId { member: MemberId(1), boot: 1, number: index };
        let applied = state.apply(&Proposal { id, caller: Caller::Anonymous, command });
        applied.expect("a new request").outcome.expect("the command succeeds");
    }
}

fn put(key: &str, value: Vec<u8>, lease: i64) -> Command {
    Command::Put(PutRequest {
        key: Bytes::copy_from_slice(key.as_bytes()),
        value: PutValue::Set(value.into()),
        lease: PutLease::Set(LeaseId(lease)),
        prev_kv: false,
    })
}

fn delete(key: &str) -> Command {
    let range = KeyRange::One(Bytes::copy_from_slice(key.as_bytes()));
    Command::DeleteRange(DeleteRangeRequest { range, prev_kv: false })
}

/// Puts and deletes a key in one revision.
fn put_and_delete(key: &str) -> Command {
    let (Command::Put(put), Command::DeleteRange(delete)) = (put(key, b"x".to_vec(), 5), delete(key)) else {
        unreachable!("the helpers return these variants");
    };
    let nested = |op| TxnOp::Txn(Txn { compares: Vec::new(), success: vec![op], failure: Vec::new() });
    let success = vec![nested(TxnOp::Put(put)), nested(TxnOp::DeleteRange(delete))];
    Command::Txn(Txn { compares: Vec::new(), success, failure: Vec::new() })
}

/// A small state with keys, leases, alarms, member attributes and auth data.
fn small() -> State {
    let mut state = empty();
    let member = *state.members().keys().next().expect("two members");
    apply(
        &mut state,
        [
            Command::LeaseGrant { id: LeaseId(5), ttl_secs: 60 },
            Command::LeaseGrant { id: LeaseId(-6), ttl_secs: 70 },
            Command::LeaseRemaining(vec![(Grant { lease: LeaseId(5), number: 1 }, Some(33))]),
            put("a", b"1".to_vec(), 0),
            put("a", b"2".to_vec(), 5),
            put("b", Vec::new(), 5),
            delete("b"),
            put("c", b"1".to_vec(), -6),
            delete("c"),
            put("c", vec![0, 255], 0),
            put_and_delete("d"),
            put_and_delete("c"),
            put("c", vec![0, 255], 0),
            Command::Compact(4),
            Command::AlarmActivate(Alarm { kind: AlarmKind::NoSpace, member }),
            Command::AlarmActivate(Alarm { kind: AlarmKind::NoSpace, member: MemberId(9) }),
            Command::Attributes(MemberAttributes {
                id: member,
                name: "one".to_owned(),
                client_urls: vec!["http://a:2379".to_owned()],
                incarnation: INCARNATION,
                release: Release::THIS,
            }),
        ],
    );
    apply(&mut state, auth().map(Command::Auth));
    state
}

/// Users, roles and permissions.
fn auth() -> impl Iterator<Item = AuthChange> {
    let (root, reader) = (|| "root".to_owned(), || "reader".to_owned());
    let permission = Permission {
        access: Access::Read,
        key: Bytes::from_static(b"a"),
        range_end: Bytes::from_static(b"\0"),
    };
    let changes = [
        AuthChange::UserAdd { name: root(), password: Some(Secret::new("hash")) },
        AuthChange::UserGrantRole { user: root(), role: root() },
        AuthChange::RoleAdd(reader()),
        AuthChange::RoleGrantPermission { role: reader(), permission: Some(permission) },
        AuthChange::UserAdd { name: "alice".to_owned(), password: None },
        AuthChange::UserGrantRole { user: "alice".to_owned(), role: reader() },
    ];
    changes.into_iter()
}

/// A state that spans many sections, with many leases and keys, some large values and one hot key.
fn large(seed: u64) -> State {
    let mut state = empty();
    let mut random = Random::new(seed);
    let leases = (1..=4000).map(|id| Command::LeaseGrant { id: LeaseId(id), ttl_secs: 100 + id });
    apply(&mut state, leases);
    for _ in 0..1500 {
        let key = format!("key{:04}", random.below(400));
        let command = match random.below(6) {
            0 => delete(&key),
            5 => put_and_delete(&key),
            1 => put(&key, vec![b'x'; usize::try_from(random.below(2000)).unwrap()], 0),
            2 => put("hot", vec![b'h'; 300], i64::try_from(random.below(3)).unwrap()),
            _ => put(&key, key.clone().into_bytes(), i64::try_from(random.below(4001)).unwrap()),
        };
        apply(&mut state, [command]);
    }
    apply(&mut state, [put("large", vec![b'l'; 200_000], 0), put("last", Vec::new(), 1)]);
    state
}

fn pieces(state: &State) -> Vec<Vec<u8>> {
    let mut writer = Writer::new(meta_of(state), state.view());
    std::iter::from_fn(|| writer.next_piece()).collect()
}

fn write(state: &State) -> Vec<u8> {
    pieces(state).concat()
}

/// Reads a snapshot in chunks of at most `piece_bytes_max` bytes.
fn read(bytes: &[u8], piece_bytes_max: u64) -> Result<(SnapshotMeta, State), super::SnapshotError> {
    let mut random = Random::new(piece_bytes_max);
    let mut reader = Reader::new();
    let mut rest = bytes;
    while !rest.is_empty() {
        let length = usize::try_from(1 + random.below(piece_bytes_max)).unwrap().min(rest.len());
        let (piece, after) = rest.split_at(length);
        reader.push(piece)?;
        rest = after;
    }
    reader.finish()
}

/// Also asserts that `Reader` and `SnapshotCheck` agree.
#[track_caller]
fn is_damaged(bytes: &[u8]) -> bool {
    let mut check = SnapshotCheck::default();
    let is_damaged = check.push(bytes).and_then(|()| check.finish()).is_err();
    assert_eq!(read(bytes, 1 << 20).is_err(), is_damaged);
    is_damaged
}

#[track_caller]
fn assert_same(found: &State, expected: &State) {
    assert_eq!(found.hash(), expected.hash());
    assert_eq!(found.store().hash(), found.store().hash_from_scratch());
    assert_eq!(found.store().state_bytes(), expected.store().state_bytes());
    assert_eq!(found.store().live_bytes(), expected.store().live_bytes());
    assert_eq!(found.members(), expected.members());
    assert_eq!(found.alarms, expected.alarms);
    assert_eq!(found.window, expected.window);
    let leases = |state: &State| -> Vec<_> {
        let leases = state.leases.iter().map(|lease| lease.id);
        leases.map(|id| (id, state.leases.keys(id).cloned().collect::<Vec<_>>())).collect()
    };
    assert_eq!(leases(found), leases(expected), "the keys of leases");
    let everything = KeyRange::From(Bytes::from_static(b"\0"));
    for revision in [0, expected.store().compacted_revision().max(1), expected.store().revision()] {
        let request = RangeRequest { revision, ..RangeRequest::of(everything.clone()) };
        assert_eq!(found.store().range(&request), expected.store().range(&request), "at {revision}");
    }
}

/// Checks that a view is immutable. Reports to operators and to other members are computed from views.
#[test]
fn view_is_unaffected_by_later_changes() {
    let mut state = small();
    let (view, store_hash, members) = (state.view(), state.mvcc.hash(), state.members().clone());
    apply(&mut state, [delete("a")]);
    state.members.clear();
    assert_ne!(state.mvcc.hash(), store_hash);
    assert_eq!(view.store_hash(), store_hash);
    assert_eq!(view.members(), &members);
    assert!(!view.is_joining());
    let peers = [vec!["http://a:2380".to_owned()]];
    assert!(State::joining(&InitialCluster::new("token", peers)).view().is_joining());
}

#[test]
fn state_round_trips_with_any_chunk_size() {
    for state in [empty(), small(), large(1), large(2)] {
        let bytes = write(&state);
        for piece_bytes_max in [7, 1000, 65_536, 10_000_000] {
            if piece_bytes_max < 100 && bytes.len() > 100_000 {
                continue;
            }
            let (found_meta, found) = read(&bytes, piece_bytes_max).expect("the snapshot is valid");
            assert_eq!(found_meta, meta_of(&state));
            assert_same(&found, &state);
        }
    }
}

#[test]
fn restored_state_behaves_like_original() {
    let mut original = large(3);
    let (_, mut copy) = read(&write(&original), 5000).expect("the snapshot is valid");
    for state in [&mut original, &mut copy] {
        let revoke = Command::LeaseExpire(state.leases.iter().take(199).map(Lease::grant).collect());
        let revision = state.store().revision();
        apply(
            state,
            [Command::Compact(revision - 100), put("hot", b"new".to_vec(), 777), revoke, delete("large")],
        );
    }
    assert_same(&copy, &original);
    assert_eq!(write(&copy), write(&original));
}

#[test]
fn encoding_is_independent_of_compaction_progress() {
    let mut state = large(4);
    let revision = state.store().revision();
    apply(&mut state, [Command::Compact(revision - 300)]);
    let before = write(&state);
    while state.mvcc.compact_slice(50) {
        assert_eq!(write(&state).len(), before.len());
    }
    assert_eq!(write(&state), before);
    let (_, found) = read(&before, 4096).expect("the snapshot is valid");
    assert_eq!(found.hash(), state.hash());
    assert_eq!(write(&found), before);
}

#[test]
fn state_can_change_while_view_is_written() {
    let mut state = large(5);
    let before = write(&state);
    let mut writer = Writer::new(meta_of(&state), state.view());
    let mut bytes = Vec::new();
    let mut revision = state.store().revision() - 500;
    while let Some(piece) = writer.next_piece() {
        bytes.extend(piece);
        revision += 1;
        apply(&mut state, [put("hot", b"later".to_vec(), 0), delete("key0001"), Command::Compact(revision)]);
        while state.mvcc.compact_slice(1000) {}
    }
    assert_eq!(bytes, before);
}

#[test]
fn hot_key_spans_several_sections() {
    let mut state = empty();
    apply(&mut state, (0..90).map(|_| put("hot", vec![b'h'; 200_000], 0)));
    apply(&mut state, [put("zzz", b"after".to_vec(), 0)]);
    assert!(pieces(&state).len() > 3, "one key's versions fill more than a section");
    let (_, found) = read(&write(&state), 100_000).expect("the snapshot is valid");
    assert_same(&found, &state);
}

#[test]
fn many_leases_are_written_in_64_kib_chunks() {
    let mut state = empty();
    let ids = (-3000..3000).filter(|id| *id != 0);
    apply(&mut state, ids.map(|id| Command::LeaseGrant { id: LeaseId(id), ttl_secs: 60 }));
    let pieces = pieces(&state);
    assert!(pieces.len() < 10, "{} pieces for 200 kB", pieces.len());
    assert!(pieces.iter().all(|piece| piece.len() < 65 * 1024));
    let (_, found) = read(&pieces.concat(), 100_000).expect("the snapshot is valid");
    assert_same(&found, &state);
}

/// Checks that an oversized length is rejected immediately. Otherwise everything after a corrupt length would
/// be buffered as part of that section.
#[test]
fn section_above_2_gib_is_rejected_by_length() {
    for (length, is_refused) in [(2 << 30, false), ((2 << 30) + 1, true), (u32::MAX, true)] {
        let begun =
            [&super::MAGIC[..], &1_u32.to_le_bytes(), &[super::section::HEADER], &length.to_le_bytes()]
                .concat();
        let problem = Reader::new().push(&begun).err().map(|error| error.problem);
        assert_eq!(problem, is_refused.then(|| format!("invalid section length of {length} bytes")));
    }
}

#[test]
fn every_truncation_is_an_error() {
    let bytes = write(&small());
    for length in 0..bytes.len() {
        assert!(is_damaged(&bytes[..length]), "cut to {length} of {} bytes", bytes.len());
    }
    let mut longer = bytes.clone();
    longer.push(0);
    assert!(is_damaged(&longer), "a trailing byte");
    longer.extend_from_slice(&bytes);
    assert!(is_damaged(&longer), "twice");
}

#[test]
fn every_flipped_bit_is_an_error() {
    let mut bytes = write(&small());
    // Most bytes are the repetitive dedup window, so only sample those, and flip every bit of the rest.
    for at in (0..bytes.len()).filter(|at| *at < 500 || at % 101 == 0) {
        for bit in 0..8 {
            bytes[at] ^= 1 << bit;
            assert!(is_damaged(&bytes), "bit {bit} of byte {at}");
            bytes[at] ^= 1 << bit;
        }
    }
    let tail = bytes.len() - 700;
    for at in tail..bytes.len() {
        bytes[at] ^= 0x10;
        assert!(is_damaged(&bytes), "byte {at}");
        bytes[at] ^= 0x10;
    }
    assert!(!is_damaged(&bytes), "the original bytes");
}

/// Checks that a counter near overflow is rejected even if the checksums are valid, because the next entry,
/// grant or put could overflow it.
#[test]
fn counters_near_overflow_are_rejected() {
    let mut state = small();
    for applied in [(1 << 62, 2), (u64::MAX, 2), (100, u64::MAX)] {
        state.applied = applied;
        let error = read(&write(&state), 1000).expect_err("the counter is too large");
        assert!(error.problem.contains("expected a value below 4611686018427387904"), "{error}");
    }
}

/// The writer compares the incrementally maintained hash with the hash of the versions that it writes.
#[test]
fn writer_detects_memory_corruption() {
    let state = small();
    let damage = |change| {
        let mut view = state.view();
        view.store_hash ^= change;
        let mut writer = Writer::new(meta_of(&state), view);
        while writer.next_piece().is_some() {}
        writer.damage()
    };
    assert_eq!(damage(0), None);
    let found = damage(1).expect("the hash differs");
    assert_eq!((found.revision, found.found), (state.mvcc.revision(), state.mvcc.hash()));
}

/// The checksums are valid, so only the comparison with the end section can reject these snapshots.
#[test]
fn wrong_counts_or_state_hash_are_rejected() {
    let bytes = write(&small());
    // The end section has a kind, a length, two counts, the hash and a checksum.
    let (body, end) = bytes.split_at(bytes.len() - 41);
    for (at, problem) in [(0, "records expected"), (8, "records expected"), (16, "state hash")] {
        let (mut changed, mut payload) = (body.to_vec(), end[5..37].to_vec());
        payload[at] ^= 1;
        let mut crc = u32::from_le_bytes(*body.last_chunk().expect("a section ends with its checksum"));
        super::put_section(&mut changed, &mut crc, super::section::END, &payload);
        let error = read(&changed, 1000).expect_err("the end section is wrong");
        assert!(error.problem.contains(problem), "{error}");
    }
}
