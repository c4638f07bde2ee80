//! Who may touch what: every range of a small world, against sets of keys.

use crate::cases;
use bytes::Bytes;
use detcd_engine::auth::{Asked, Auth};
use detcd_engine::request::{Caller, Identity};
use detcd_proptests::reference::KeyRange;
use detcd_proptests::reference::auth::{Auth as Reference, Change, Opens, World};
use detcd_proptests::translate;
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;

const USERS: [&str; 4] = ["alice", "bob", "carol", "root"];
const ROLES: [&str; 4] = ["one", "two", "three", "root"];
/// With the least byte there is, which also follows a key that stands alone.
const ALPHABET: &[u8] = b"\0ab";

/// What granted and asked ranges begin and end in.
fn short_keys() -> Vec<Bytes> {
    World::of(ALPHABET, 2).keys().to_vec()
}

/// Every range there is between short keys, those that end before they begin included.
fn every_range() -> Vec<KeyRange> {
    let keys = short_keys();
    let ends = || std::iter::once(Bytes::new()).chain(keys.clone());
    keys.iter().flat_map(|key| ends().map(|end| KeyRange::new(key.clone(), end))).collect()
}

fn opens() -> impl Strategy<Value = Opens> + Clone {
    select(&[Opens::Read, Opens::Write, Opens::Both][..])
}

fn changes() -> impl Strategy<Value = Change> + Clone {
    let user = || select(&USERS[..]).prop_map(str::to_owned);
    let role = || select(&ROLES[..]).prop_map(str::to_owned);
    let keys = || select(every_range());
    prop_oneof![
        24 => (role(), opens(), keys()).prop_map(|(role, opens, keys)| Change::Grant(role, opens, keys)),
        8 => (role(), keys()).prop_map(|(role, keys)| Change::Revoke(role, keys)),
        16 => (user(), role()).prop_map(|(user, role)| Change::GrantRole(user, role)),
        4 => (user(), role()).prop_map(|(user, role)| Change::RevokeRole(user, role)),
        4 => role().prop_map(Change::AddRole),
        4 => role().prop_map(Change::DeleteRole),
        4 => user().prop_map(Change::AddUser),
        4 => user().prop_map(Change::DeleteUser),
        1 => user().prop_map(Change::ChangePassword),
        1 => select(vec![Change::Enable, Change::Disable, Change::AddUser(String::new())]),
    ]
}

/// Users, roles and auth that is on.
fn beginning() -> Vec<Change> {
    let users = USERS.map(|name| Change::AddUser(name.to_owned()));
    let roles = ROLES.map(|name| Change::AddRole(name.to_owned()));
    let grants = [("root", "root"), ("alice", "one"), ("alice", "two"), ("bob", "three")]
        .map(|(user, role)| Change::GrantRole(user.to_owned(), role.to_owned()));
    users.into_iter().chain(roles).chain(grants).chain([Change::Enable]).collect()
}

proptest! {
    #![proptest_config(cases(64))]

    /// Each case checks about 1,900 authorization decisions.
    #[test]
    fn range_permissions_match_reference(changes in vec(changes(), 0..40)) {
        let world = World::of(ALPHABET, 3);
        let (mut auth, mut reference) = (Auth::default(), Reference::default());
        for change in beginning().iter().chain(&changes) {
            let is_made = auth.change(&translate::auth_change(change)).is_ok();
            prop_assert_eq!(is_made, reference.change(change).is_some(), "{:?}", change);
            prop_assert_eq!(auth.revision(), reference.revision(), "{:?}", change);
        }
        for keys in every_range() {
            let range = translate::key_range(&keys);
            for (name, behind) in [("alice", 0), ("bob", 0), ("carol", 0), ("root", 0), ("stranger", 0), ("alice", 1)] {
                let auth_revision = auth.revision() - behind;
                let caller = Caller::User(Identity { name: name.to_owned(), auth_revision });
                for (is_write, asked) in [(false, Asked::Read(&range)), (true, Asked::Write(&range))] {
                    let expected = reference.refusal(&world, Some((name, auth_revision)), is_write, &keys);
                    let found = auth.decide(&caller, asked).err().map(|refusal| refusal.to_string());
                    prop_assert_eq!(found.as_deref(), expected, "{} asks for {:?}", name, &keys);
                }
            }
            let expected = reference.refusal(&world, None, false, &keys);
            let found = auth.decide(&Caller::Anonymous, Asked::Read(&range)).err().map(|refusal| refusal.to_string());
            prop_assert_eq!(found.as_deref(), expected);
        }
    }
}
