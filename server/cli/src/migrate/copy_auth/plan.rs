//! The changes that turn one cluster's auth into another's.

use super::Auth;
use detcd_engine::request::{AuthChange, Permission, Secret};
use std::collections::BTreeSet;

/// Auth is disabled first and enabled last, because it protects the root user and role. Passwords come late, because a new one
/// ends the session of its user, who may be the caller.
pub(super) fn changes(wanted: &Auth, found: &Auth) -> Vec<AuthChange> {
    let (is_enabled, was_enabled) = (wanted.state.is_enabled, found.state.is_enabled);
    let mut changes = Vec::from_iter((was_enabled && !is_enabled).then_some(AuthChange::Disable));
    change_roles(wanted, found, &mut changes);
    change_users(wanted, found, &mut changes);
    changes.extend((is_enabled && !was_enabled).then_some(AuthChange::Enable));
    changes
}

fn change_roles(wanted: &Auth, found: &Auth, changes: &mut Vec<AuthChange>) {
    let (wanted, found, none) = (&wanted.state.roles, &found.state.roles, Default::default());
    changes
        .extend(found.keys().filter(|role| !wanted.contains_key(*role)).cloned().map(AuthChange::RoleDelete));
    for (role, permissions) in wanted {
        changes.extend((!found.contains_key(role)).then(|| AuthChange::RoleAdd(role.clone())));
        let present = found.get(role).unwrap_or(&none);
        for ((key, range_end), _) in
            present.iter().filter(|(range, access)| permissions.get(*range) != Some(access))
        {
            let (role, key, range_end) = (role.clone(), key.clone(), range_end.clone());
            changes.push(AuthChange::RoleRevokePermission { role, key, range_end });
        }
        for ((key, range_end), access) in
            permissions.iter().filter(|(range, access)| present.get(*range) != Some(access))
        {
            let permission =
                Some(Permission { access: *access, key: key.clone(), range_end: range_end.clone() });
            changes.push(AuthChange::RoleGrantPermission { role: role.clone(), permission });
        }
    }
}

fn change_users(wanted: &Auth, found: &Auth, changes: &mut Vec<AuthChange>) {
    let (hashes, present) = (&wanted.credentials.hashes, &found.credentials.hashes);
    // A user cannot gain or lose a password.
    let is_kept =
        |name: &String| hashes.get(name).map(Option::is_some) == present.get(name).map(Option::is_some);
    let is_deleted =
        |role: &String| found.state.roles.contains_key(role) && !wanted.state.roles.contains_key(role);
    changes.extend(present.keys().filter(|name| !is_kept(name)).cloned().map(AuthChange::UserDelete));
    for (user, roles) in &wanted.state.users {
        let mut granted = BTreeSet::new();
        if is_kept(user) {
            granted.extend(found.state.users[user].iter().filter(|role| !is_deleted(role)).cloned());
        } else {
            let password = hashes[user].as_ref().map(|_| Secret::new(""));
            changes.push(AuthChange::UserAdd { name: user.clone(), password });
        }
        let grant = |role: &String| AuthChange::UserGrantRole { user: user.clone(), role: role.clone() };
        let revoke = |role: &String| AuthChange::UserRevokeRole { user: user.clone(), role: role.clone() };
        changes.extend(roles.difference(&granted).map(grant).chain(granted.difference(roles).map(revoke)));
    }
    for (name, hash) in hashes.iter().filter(|(name, hash)| present.get(*name) != Some(hash)) {
        changes.extend(
            hash.clone().map(|password| AuthChange::UserChangePassword { name: name.clone(), password }),
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::migrate::verify::{AuthState, Credentials};
    use detcd_engine::auth::{self, ROOT};
    use detcd_engine::request::{Access, AuthRead, AuthResponse};
    use proptest::prelude::*;
    use proptest::sample::select;

    fn change() -> impl Strategy<Value = AuthChange> {
        let name = || select(vec!["a".to_owned(), "b".to_owned(), ROOT.to_owned()]);
        let hash = || select(vec!["x", "y"]).prop_map(Secret::new);
        let range = || select(vec![("k", ""), ("k", "l"), ("m", "")]);
        prop_oneof![
            (name(), prop::option::of(hash()))
                .prop_map(|(name, password)| AuthChange::UserAdd { name, password }),
            name().prop_map(AuthChange::RoleAdd),
            name().prop_map(AuthChange::UserDelete),
            name().prop_map(AuthChange::RoleDelete),
            (name(), hash()).prop_map(|(name, password)| AuthChange::UserChangePassword { name, password }),
            (name(), name()).prop_map(|(user, role)| AuthChange::UserGrantRole { user, role }),
            (name(), range(), select(Access::ALL)).prop_map(|(role, (key, end), access)| {
                let permission = Some(Permission { access, key: key.into(), range_end: end.into() });
                AuthChange::RoleGrantPermission { role, permission }
            }),
            Just(AuthChange::Enable),
        ]
    }

    /// Root always has a password, because nobody can replace that user while auth is enabled.
    fn after(history: &[AuthChange]) -> auth::Auth {
        let mut auth = auth::Auth::default();
        auth.change(&AuthChange::UserAdd { name: ROOT.to_owned(), password: Some(Secret::new("x")) })
            .unwrap();
        let keeps_root = |change: &&AuthChange| **change != AuthChange::UserDelete(ROOT.to_owned());
        history.iter().filter(keeps_root).for_each(|change| _ = auth.change(change));
        auth
    }

    fn shown(auth: &auth::Auth) -> Auth {
        let names = |read| match auth.read(&read) {
            Ok(AuthResponse::Names(names)) => names,
            other => panic!("{other:?}"),
        };
        let role = |role: String| match auth.read(&AuthRead::RoleGet(role.clone())) {
            Ok(AuthResponse::Permissions(granted)) => (role.clone(), AuthState::effective(&role, granted)),
            other => panic!("{other:?}"),
        };
        let mut enabled = auth.clone();
        enabled.change(&AuthChange::UserGrantRole { user: ROOT.to_owned(), role: ROOT.to_owned() }).unwrap();
        enabled.change(&AuthChange::Enable).unwrap();
        let users = names(AuthRead::UserList).into_iter();
        let hash =
            |user: String| (user.clone(), enabled.password_of(&user).ok().map(|password| password.hash));
        let credentials = Credentials { auth_revision: None, hashes: users.clone().map(hash).collect() };
        let users =
            users.map(|user| (user.clone(), names(AuthRead::UserGet(user)).into_iter().collect())).collect();
        let roles = names(AuthRead::RoleList).into_iter().map(role).collect();
        Auth { state: AuthState { is_enabled: auth.is_enabled(), revision: None, users, roles }, credentials }
    }

    proptest! {
        #[test]
        fn plan_converges_even_after_interruption(
            histories in prop::array::uniform2(prop::collection::vec(change(), 0..40)),
            first_count in 0..12_usize,
        ) {
            let [source, mut target] = histories.map(|history| after(&history));
            let wanted = shown(&source);
            let has_root_role = |auth: &Auth| auth.state.roles.contains_key(ROOT);
            // Nor can anybody delete that role.
            prop_assume!(!(source.is_enabled() && target.is_enabled()) || has_root_role(&wanted) || !has_root_role(&shown(&target)));
            for count in [first_count, usize::MAX] {
                for change in changes(&wanted, &shown(&target)).iter().take(count) {
                    prop_assert_eq!(target.change(change), Ok(()), "{:?}", change);
                }
            }
            let found = shown(&target);
            prop_assert_eq!((&found.state, &found.credentials.hashes), (&wanted.state, &wanted.credentials.hashes));
            prop_assert_eq!(changes(&wanted, &found), []);
        }
    }
}
