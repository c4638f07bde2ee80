//! Users, roles and what they may touch, as sets of keys.
//!
//! A permission opens a set of keys, and a request touches one. Over all keys that there are in a small world
//! (`World::keys`) both can be written down, and whether one lies within the others is looked up key by key: no interval
//! is merged or compared. A world's keys are all strings of up to so many bytes of its alphabet; ranges that begin and
//! end in shorter ones differ, where they differ at all, in one of its keys.

use super::KeyRange;
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};

/// What a permission opens its keys for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Opens {
    /// Reading.
    Read,
    /// Writing.
    Write,
    /// Both.
    Both,
}

/// All keys there are.
#[derive(Clone, Debug)]
pub struct World {
    keys: Vec<Bytes>,
}

impl World {
    /// Every string of 1 to `length_max` of these bytes, in order.
    pub fn of(alphabet: &[u8], length_max: usize) -> World {
        let mut keys: BTreeSet<Bytes> = BTreeSet::new();
        let mut longest: Vec<Vec<u8>> = vec![Vec::new()];
        for _ in 0..length_max {
            longest = longest
                .iter()
                .flat_map(|key| alphabet.iter().map(move |byte| [key.as_slice(), &[*byte]].concat()))
                .collect();
            keys.extend(longest.iter().cloned().map(Bytes::from));
        }
        World { keys: keys.into_iter().collect() }
    }

    /// In order.
    pub fn keys(&self) -> &[Bytes] {
        &self.keys
    }
}

/// What an administrator changes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// Auth is on from now on.
    Enable,
    /// Auth is off from now on.
    Disable,
    /// A new user.
    AddUser(String),
    /// A user goes.
    DeleteUser(String),
    /// A user has another password.
    ChangePassword(String),
    /// A user (the first) gets a role.
    GrantRole(String, String),
    /// A user (the first) loses a role.
    RevokeRole(String, String),
    /// A new role.
    AddRole(String),
    /// A role goes.
    DeleteRole(String),
    /// A role gets a permission.
    Grant(String, Opens, KeyRange),
    /// A role loses its permissions for exactly this range.
    Revoke(String, KeyRange),
}

/// Users and roles.
#[derive(Clone, Debug)]
pub struct Auth {
    enabled: bool,
    /// Each user's roles.
    users: BTreeMap<String, BTreeSet<String>>,
    /// Each role's permissions.
    roles: BTreeMap<String, Vec<(Opens, KeyRange)>>,
    revision: u64,
}

impl Default for Auth {
    fn default() -> Auth {
        Auth { enabled: false, users: BTreeMap::new(), roles: BTreeMap::new(), revision: 1 }
    }
}

impl Auth {
    /// Auth is on.
    pub fn is_enabled(&self) -> bool {
        self.enabled
    }

    /// How often anything of this changed, from 1. That auth is on or off is counted when it goes off.
    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// Whether there is such a user.
    pub fn has_user(&self, name: &str) -> bool {
        self.users.contains_key(name)
    }

    /// Each user's roles.
    #[doc(hidden)]
    pub fn users(&self) -> &BTreeMap<String, BTreeSet<String>> {
        &self.users
    }

    /// Each role's permissions, in no particular order.
    #[doc(hidden)]
    pub fn roles(&self) -> &BTreeMap<String, Vec<(Opens, KeyRange)>> {
        &self.roles
    }

    /// Whether this user, `None` for nobody, may change users and roles.
    pub fn may_administer(&self, user: Option<&str>) -> bool {
        !self.enabled
            || user.and_then(|user| self.users.get(user)).is_some_and(|roles| roles.contains("root"))
    }

    /// Makes a change by somebody who may; `None`, and nothing changes, where it is refused.
    pub fn change(&mut self, change: &Change) -> Option<()> {
        let is_locked = |name: &str| self.enabled && name == "root";
        let is_new = match change {
            Change::Enable => {
                let has_root = self.users.get("root").is_some_and(|roles| roles.contains("root"));
                self.enabled |= has_root;
                return self.enabled.then_some(());
            }
            Change::Disable => std::mem::take(&mut self.enabled),
            Change::AddUser(name) => {
                let is_right = !name.is_empty() && !self.users.contains_key(name);
                is_right.then(|| self.users.insert(name.clone(), BTreeSet::new()))?;
                true
            }
            Change::DeleteUser(name) => {
                (!is_locked(name)).then(|| self.users.remove(name))??;
                true
            }
            Change::ChangePassword(name) => self.users.get(name).map(|_| true)?,
            Change::GrantRole(user, role) => {
                let is_there = role == "root" || self.roles.contains_key(role);
                self.users.get_mut(user).filter(|_| is_there)?.insert(role.clone())
            }
            Change::RevokeRole(user, role) => {
                let is_roots = is_locked(user) && role == "root";
                self.users.get_mut(user).filter(|_| !is_roots)?.remove(role).then_some(true)?
            }
            Change::AddRole(name) => {
                let is_right = !name.is_empty() && !self.roles.contains_key(name);
                is_right.then(|| self.roles.insert(name.clone(), Vec::new()))?;
                true
            }
            Change::DeleteRole(name) => {
                (!is_locked(name)).then(|| self.roles.remove(name))??;
                for roles in self.users.values_mut() {
                    roles.remove(name);
                }
                true
            }
            Change::Grant(role, opens, keys) => {
                let KeyRange { key, range_end } = keys;
                let is_right = range_end.is_empty() || keys.is_endless() || key < range_end;
                let granted = self.roles.get_mut(role).filter(|_| is_right && !key.is_empty())?;
                // A range that was granted a second time, from a key with several, is there twice, and that opens what
                // both open.
                let first = granted.iter().position(|(_, there)| there.key == key);
                match first.filter(|at| granted[*at].1 == *keys) {
                    Some(at) => granted[at].0 = *opens,
                    None => granted.push((*opens, keys.clone())),
                }
                true
            }
            Change::Revoke(role, keys) => {
                let granted = self.roles.get_mut(role)?;
                let before = granted.len();
                granted.retain(|(_, there)| there != keys);
                (granted.len() < before).then_some(true)?
            }
        };
        self.revision += u64::from(is_new);
        Some(())
    }

    /// Why this user, whose proof is of that revision, may not read (or write) these keys; `None` where it may. Nobody has
    /// no name.
    pub fn refusal(
        &self,
        world: &World,
        user: Option<(&str, u64)>,
        is_write: bool,
        asked: &KeyRange,
    ) -> Option<&'static str> {
        if !self.enabled {
            return None;
        }
        let Some((name, revision)) = user else { return Some("etcdserver: user name is empty") };
        if revision < self.revision {
            return Some("etcdserver: revision of auth store is old");
        }
        let Some(roles) = self.users.get(name) else { return Some("etcdserver: permission denied") };
        if roles.contains("root") || self.covers(world, roles, is_write, asked) {
            None
        } else {
            Some("etcdserver: permission denied")
        }
    }

    fn covers(&self, world: &World, roles: &BTreeSet<String>, is_write: bool, asked: &KeyRange) -> bool {
        let unwanted = if is_write { Opens::Read } else { Opens::Write };
        let opened_by = |role: &String| -> Vec<&KeyRange> {
            let permissions = self.roles.get(role).into_iter().flatten();
            permissions.filter(|(opens, _)| *opens != unwanted).map(|(_, keys)| keys).collect()
        };
        let granted: Vec<Vec<&KeyRange>> = roles.iter().map(opened_by).collect();
        let has = |granted: &[&KeyRange], key: &Bytes| granted.iter().any(|keys| keys.contains(key));
        let is_empty = !asked.is_endless() && !asked.range_end.is_empty() && asked.range_end <= asked.key;
        if !is_empty {
            return world
                .keys
                .iter()
                .filter(|key| asked.contains(key))
                .all(|key| granted.iter().any(|granted| has(granted, key)));
        }
        // A range without keys: what one role is granted goes on from just below its end to its start at least.
        let Some(below) = world.keys.iter().rfind(|key| **key < asked.range_end) else { return false };
        let between = || world.keys.iter().filter(|key| *key >= below && **key <= asked.key);
        granted.iter().any(|granted| between().all(|key| has(granted, key)))
    }
}
