//! Tests of exporting states to etcd's file format and importing them.

use super::*;
use crate::auth::{Auth, StoredRole, StoredUser};
use crate::bbolt::{ReadError, Reader};
use crate::ids::{LeaseId, MemberId};
use crate::key_range::KeyRange;
use crate::membership::InitialCluster;
use crate::mvcc::Store;
use crate::release::Release;
use crate::request::{Access, Alarm, AlarmKind, Permission, Secret};
use crate::state::State;
use bytes::Bytes;

fn cluster(token: &str) -> InitialCluster {
    InitialCluster::new(token, [vec!["http://a:2380".to_owned()], vec!["http://b:2380".to_owned()]])
}

fn auth() -> Auth {
    let permission = |access, key: &'static str, range_end: &'static str| Permission {
        access,
        key: key.into(),
        range_end: range_end.into(),
    };
    let granted = vec![
        permission(Access::Read, "a", ""),
        permission(Access::Write, "b", "\0"),
        permission(Access::ReadWrite, "\0", "z"),
    ];
    let role = |name: &str, permissions| StoredRole { name: name.to_owned(), permissions };
    let user = |name: &str, password: Option<&'static str>, roles: &[&str]| StoredUser {
        name: name.to_owned(),
        password: password.map(Secret::new),
        roles: roles.iter().map(|role| (*role).to_owned()).collect(),
    };
    let roles = vec![role("root", Vec::new()), role("some", granted)];
    let users =
        vec![user("by certificate", None, &["some"]), user("root", Some("$2a$10$x"), &["root", "some"])];
    Auth::kept(true, 17, roles, users)
}

/// A state with history, leases, an alarm and a partly finished physical compaction.
fn state() -> State {
    let mut state = State::first(&cluster("one"));
    for id in [7, -3, 500, i64::MIN] {
        state.leases.grant(LeaseId(id), 100).expect("a new id");
    }
    state.leases.checkpoint(LeaseId(7), 100);
    state.leases.checkpoint(LeaseId(500), 1);
    for round in 0_u32..200 {
        let key = Bytes::from(format!("key{}", round * 7 % 30));
        let lease = LeaseId([0, 7, -3][round as usize % 3]);
        let mut write = state.mvcc.write();
        if round % 5 == 4 {
            write.delete_range(&KeyRange::One(key));
        } else {
            let value = vec![round as u8; if round == 150 { 10_000 } else { 50 }];
            write.put(&key, &value, lease);
            write.put(b"other", &value, LeaseId(0));
        }
        write.finish();
    }
    state.mvcc.compact(100).expect("an existing revision");
    state.mvcc.compact_slice(30);
    state.alarms.insert(Alarm { kind: AlarmKind::NoSpace, member: MemberId(9) });
    state.auth = auth();
    state.applied = (1234, 5);
    state
}

fn file(state: &State, piece_bytes: usize) -> Vec<u8> {
    let mut export = Export::new(state.view());
    let length = loop {
        if let Some(length) = export.measure() {
            break length;
        }
    };
    let mut file = Vec::new();
    while let Some(piece) = export.next_piece(piece_bytes) {
        file.extend(piece);
    }
    assert_eq!(file.len() as u64, length);
    file
}

fn read(file: &[u8]) -> Result<Contents, String> {
    let error = |error| match error {
        ImportError::Read(ReadError::Damaged(damage)) => damage.to_string(),
        ImportError::Read(ReadError::Source(never)) => match never {},
        ImportError::Content(problem) => problem,
    };
    let mut reader = Reader::open(file, file.len() as u64).map_err(|damage| error(damage.into()))?;
    Contents::read(&mut reader).map_err(error)
}

fn versions(store: &Store) -> Vec<crate::mvcc::RecordRef> {
    store.current().records().cloned().collect()
}

#[test]
fn exported_state_restores_into_new_cluster() {
    let state = state();
    let whole = file(&state, usize::MAX);
    assert_eq!(file(&state, 1), whole, "in pieces of a page");
    let contents = read(&whole).expect("the export is valid");
    assert_eq!((contents.revision(), contents.compacted_revision()), (state.mvcc.revision(), 100));
    assert_eq!(contents.counts(), (versions(&state.mvcc).len(), 4));
    let other = cluster("two");
    let restored = contents.into_state(&other).expect("the contents are a valid state");
    assert_eq!(versions(&restored.mvcc), versions(&state.mvcc));
    assert_eq!(restored.mvcc.hash(), state.mvcc.hash());
    assert_eq!(restored.alarms, state.alarms);
    let shown = |auth: &Auth| -> (Vec<StoredRole>, Vec<StoredUser>) {
        (auth.stored_roles().collect(), auth.stored_users().collect())
    };
    let by_key = |mut auth: (Vec<StoredRole>, Vec<StoredUser>)| {
        auth.0.iter_mut().for_each(|role| role.permissions.sort_by(|one, next| one.key.cmp(&next.key)));
        auth
    };
    let (roles, users) = shown(&restored.auth);
    assert_eq!((roles.len(), users.len()), (2, 2));
    assert_eq!((roles, users), by_key(shown(&state.auth)));
    assert_eq!((restored.auth.is_enabled(), restored.auth.revision()), (true, 17));
    let ttls = |state: &State| -> Vec<(LeaseId, i64, Option<i64>)> {
        let view = state.leases.view();
        view.iter().map(|lease| (lease.id, lease.granted_ttl_secs, lease.remaining_ttl_secs)).collect()
    };
    assert_eq!(ttls(&restored), ttls(&state));
    assert_eq!((restored.cluster, &restored.members), (other.id, &other.members));
    assert_eq!(restored.applied, (1, 1));
}

/// Leases are written 1,024 at a time, with negative IDs last. A step may end within either group or between
/// them.
#[test]
fn backup_has_every_lease_across_step_boundaries() {
    for (positive, negative) in [(2500, 0), (0, 2500), (1023, 3), (1024, 1024), (1025, 3)] {
        let mut state = State::first(&cluster("one"));
        let ids: Vec<LeaseId> = (-negative..0).chain(1..=positive).map(LeaseId).collect();
        for id in &ids {
            state.leases.grant(*id, 100).expect("a new id");
        }
        let contents = read(&file(&state, 1)).expect("the export is valid");
        let restored = contents.into_state(&cluster("two")).expect("the contents are a valid state");
        let leases = restored.leases.view();
        assert!(leases.iter().map(|lease| lease.id).eq(ids), "{positive} positive, {negative} negative");
    }
}

#[test]
fn export_detects_memory_corruption() {
    let damage = |change| {
        let mut view = state().view();
        view.store_hash ^= change;
        let mut export = Export::new(view);
        while export.measure().is_none() {}
        while export.next_piece(4096).is_some() {}
        export.damage()
    };
    assert_eq!(damage(0), None);
    assert!(damage(1).is_some());
}

#[test]
fn export_is_independent_of_compaction_progress() {
    let (early, mut late) = (state(), state());
    while late.mvcc.compact_slice(1) {}
    assert_eq!(file(&early, 4096), file(&late, 4096));
}

#[test]
fn bumped_revision_is_compacted_and_accepts_writes() {
    let state = state();
    let mut contents = read(&file(&state, 4096)).expect("the export is valid");
    contents.bump(1_000_000).expect("the revision does not overflow");
    let mut restored = contents.into_state(&cluster("two")).expect("the contents are a valid state");
    let bumped = state.mvcc.revision() + 1_000_000;
    assert_eq!((restored.mvcc.revision(), restored.mvcc.compacted_revision()), (bumped, bumped));
    let live = |store: &Store| store.current().records().filter(|record| !record.is_tombstone()).count();
    assert_eq!(live(&restored.mvcc), restored.mvcc.current().live(&KeyRange::From(Bytes::new())).count());
    let mut write = restored.mvcc.write();
    write.put(b"new", b"", LeaseId(0));
    write.finish();
    // Export and import the restored state again.
    let again = read(&file(&restored, 4096)).expect("the export is valid");
    assert_eq!((again.revision(), again.compacted_revision()), (bumped + 1, bumped));
    assert_eq!(again.into_state(&cluster("two")).expect("a state").mvcc.hash(), restored.mvcc.hash());
    assert!(read(&file(&state, 4096)).expect("the export is valid").bump(u64::MAX).is_err());
}

#[test]
fn newer_or_foreign_file_is_rejected() {
    let of = |major, minor| {
        let state = State { version: Release { major, minor }, ..state() };
        read(&file(&state, 4096)).map(|_| ())
    };
    assert_eq!(of(3, 6), Ok(()));
    let older = State { version: Release { major: 3, minor: 6 }, ..state() };
    assert_eq!(Export::new(older.view()).storage_version(), "3.6.0");
    let newer = of(3, 8).expect_err("a newer release");
    assert!(newer.starts_with("storage version 3.8.0 is newer than 3.7"), "{newer}");
    let no_etcd = [&crate::bbolt::meta_pages(2, 3)[..], &[2, 0, 0, 0, 0, 0, 0, 0, 2, 0, 0, 0], &[0; 4084]];
    assert_eq!(
        read(&no_etcd.concat()).map(|_| ()),
        Err("not an etcd database: bucket \"key\" is missing".to_owned())
    );
}

#[test]
fn invalid_permissions_are_dropped_and_an_empty_password_stays_changeable() {
    let permission = |(key, range_end): (&'static str, &'static str)| Permission {
        access: Access::ReadWrite,
        key: key.into(),
        range_end: range_end.into(),
    };
    let permissions = [("", "\0"), ("", "z"), ("a", ""), ("c", "b")].map(permission).to_vec();
    let users = [("empty", Some(Secret::new(""))), ("none", None)].map(|(name, password)| StoredUser {
        name: name.to_owned(),
        password,
        roles: ["r".to_owned()].into(),
    });
    let auth = Auth::kept(true, 9, vec![StoredRole { name: "r".to_owned(), permissions }], users.to_vec());
    let contents = read(&file(&State { auth, ..state() }, 4096)).expect("a good file");
    assert_eq!(contents.dropped().len(), 3);
    assert_eq!(contents.dropped()[0], r#"role "r", type 2, key "", range end "\x00""#);
    let restored = contents.into_state(&cluster("two")).expect("the contents are a valid state").auth;
    assert_eq!(
        restored.stored_roles().flat_map(|role| role.permissions).collect::<Vec<_>>(),
        [permission(("a", ""))]
    );
    assert_eq!(restored.stored_users().collect::<Vec<_>>(), users);
}

#[test]
fn lease_requires_id_and_ttl() {
    let read = |value: &[u8]| import::lease(value).map(|lease| lease.remaining_ttl_secs);
    assert_eq!(read(b"\x08\x07\x10\x0a\x18\x04"), Ok(Some(4)));
    assert_eq!(read(b"\x08\x07\x10\x01"), Ok(None));
    assert_eq!(read(b"\x08\x07\x10\x0a\x18\x0b"), Ok(None), "the remaining TTL exceeds the granted TTL");
    assert_eq!(read(b"\x08\x07"), Err("lease 7 has an invalid TTL of 0 s".to_owned()));
    assert_eq!(read(b"\x10\x0a"), Err("lease 0 has an invalid TTL of 10 s".to_owned()));
}

#[test]
fn member_resumes_only_if_no_request_is_missing() {
    let several = read(&file(&state(), 4096)).expect("a good file");
    assert_eq!(several.check_can_go_on(0), Ok(()), "as etcdutl restores it");
    let refusal = several.check_can_go_on(7).expect_err("other members may have applied more");
    assert!(refusal.contains("a cluster of 2 members"), "{refusal}");

    let alone = InitialCluster::new("one", [vec!["http://a:2380".to_owned()]]);
    let alone = State { applied: (1234, 5), ..State::first(&alone) };
    let alone = read(&file(&alone, 4096)).expect("a good file");
    assert_eq!(alone.check_can_go_on(1234), Ok(()), "a clean shutdown");
    let refusal = alone.check_can_go_on(1235).expect_err("a request is only in the log");
    assert!(refusal.contains("not shut down cleanly"), "{refusal}");
}

#[test]
fn file_hash_ignores_log_position() {
    let hash = |state: &State, looks_max| {
        let mut hash = FileHash::begin(state.view());
        loop {
            if let Some(done) = hash.go_on(looks_max) {
                return done;
            }
        }
    };
    let state = state();
    let found = hash(&state, usize::MAX);
    assert_eq!(hash(&state, 3), found, "in pieces");
    assert_eq!(hash(&State { applied: (9999, 9), ..state.clone() }, 100), found, "at another log position");
    let mut other = state.clone();
    other.alarms.clear();
    assert_ne!(hash(&other, 100), found);
    let mut other = state;
    let mut write = other.mvcc.write();
    write.put(b"other", b"value", LeaseId(0));
    write.finish();
    assert_ne!(hash(&other, 100), found);
}
