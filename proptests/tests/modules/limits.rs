//! Whatever a member accepts is read back from its WAL, its index runs, a snapshot and a backup.

use crate::cases;
use crate::single_member::SingleMember;
use bytes::Bytes;
use detcd_engine::bbolt;
use detcd_engine::etcd_file::{Contents, Export};
use detcd_engine::ids::LeaseId;
use detcd_engine::membership::InitialCluster;
use detcd_engine::memory_member::read_snapshot;
use detcd_engine::request::{
    Access, AuthChange, AuthRequest, Permission, PutLease, PutRequest, PutValue, Request, RequestError,
};
use detcd_engine::state::State;
use proptest::collection::vec;
use proptest::prelude::*;

/// Above the size of a section, and of a bbolt page with two keys.
const REQUEST_BYTES_MAX: usize = 1 << 18;

/// A write, by the lengths of its fields.
#[derive(Clone, Copy, Debug)]
enum Write {
    Put { key_bytes: usize, value_bytes: usize },
    User { name_bytes: usize },
    Role { name_bytes: usize, key_bytes: usize },
}

impl Write {
    /// Writes with different numbers use different names.
    fn requests(self, number: usize) -> Vec<Request> {
        let name = |bytes| format!("{number:03}") + &"x".repeat(bytes);
        let change = |change| Request::Auth(AuthRequest::Change(change));
        match self {
            Write::Put { key_bytes, value_bytes } => vec![put(name(key_bytes), value_bytes)],
            Write::User { name_bytes } => {
                vec![change(AuthChange::UserAdd { name: name(name_bytes), password: None })]
            }
            Write::Role { name_bytes, key_bytes } => {
                let (role, key) = (name(name_bytes), name(key_bytes).into());
                let permission = Some(Permission { access: Access::Read, key, range_end: Bytes::new() });
                vec![
                    change(AuthChange::RoleAdd(role.clone())),
                    change(AuthChange::RoleGrantPermission { role, permission }),
                ]
            }
        }
    }
}

fn put(key: String, value_bytes: usize) -> Request {
    let value = PutValue::Set(vec![7; value_bytes].into());
    Request::Put(PutRequest { key: key.into(), value, lease: PutLease::Set(LeaseId(0)), prev_kv: false })
}

/// Lengths just below a power of two, where formats have their boundaries, and any others.
fn lengths() -> impl Strategy<Value = usize> {
    let powers = || (0..=REQUEST_BYTES_MAX.ilog2()).prop_map(|exponent| 1_usize << exponent);
    prop_oneof![
        (powers(), 0_usize..96).prop_map(|(power, less)| power.saturating_sub(less)),
        powers().prop_flat_map(|power| 0..power),
    ]
}

fn writes() -> impl Strategy<Value = Write> {
    prop_oneof![
        (lengths(), lengths()).prop_map(|(key_bytes, value_bytes)| Write::Put { key_bytes, value_bytes }),
        lengths().prop_map(|name_bytes| Write::User { name_bytes }),
        (lengths(), lengths()).prop_map(|(name_bytes, key_bytes)| Write::Role { name_bytes, key_bytes }),
    ]
}

fn through_backup(state: &State) -> State {
    let mut export = Export::new(state.view());
    while export.measure().is_none() {}
    let mut file = Vec::new();
    while let Some(piece) = export.next_piece(1 << 16) {
        file.extend(piece);
    }
    let mut reader = bbolt::Reader::open(&file[..], file.len() as u64).expect("open the backup");
    let contents = Contents::read(&mut reader).expect("read the backup");
    contents
        .into_state(&InitialCluster::new("restored", [vec!["http://a:2380".to_owned()]]))
        .expect("restore the backup")
}

fn assert_read_back(member: &mut SingleMember) {
    let auth = member.engine().state().auth().clone();
    member.restart();
    let state = member.resident_state();
    assert!(*state.auth() == auth, "users and roles differ after a restart");
    assert_eq!(read_snapshot(&member.snapshot()).expect("read the snapshot").1.hash(), state.hash());
    let restored = through_backup(&state);
    assert_eq!(restored.store().hash(), state.store().hash());
    assert!(*restored.auth() == auth, "users and roles differ after a restore");
}

proptest! {
    #![proptest_config(cases(32))]

    #[test]
    fn fields_of_any_length_round_trip(writes in vec(writes(), 1..40)) {
        let mut member = SingleMember::new(|config| config.request_bytes_max = REQUEST_BYTES_MAX);
        for (number, write) in writes.into_iter().enumerate() {
            for request in write.requests(number) {
                match member.ask(request) {
                    Ok(_) => {}
                    Err(RequestError::RequestTooLarge) => break,
                    Err(error) => panic!("{write:?}: {error}"),
                }
            }
        }
        assert_read_back(&mut member);
    }
}

#[test]
#[ignore = "needs 20 GB of memory; `.ci/nightly last_copy` runs it"]
fn largest_value_round_trips() {
    const LIMIT_BYTES: usize = 2016 << 20;
    let mut member =
        SingleMember::new(|config| (config.request_bytes_max, config.quota_bytes) = (4 << 30, 1 << 40));
    assert_eq!(member.ask(put("key".to_owned(), LIMIT_BYTES)).err(), Some(RequestError::RequestTooLarge));
    // An earlier version of the key shares the section.
    for value_bytes in [15 << 20, LIMIT_BYTES - 128] {
        assert_eq!(member.ask(put("key".to_owned(), value_bytes)).err(), None);
    }
    assert_read_back(&mut member);
}
