//! The administrator, which creates users and roles, enables auth, and keeps changing permissions. All other
//! clients of such a run, except `guests`, log in as `root`.
//!
//! A user's initial password is its name.

use super::client::Client;
use super::guests;
use super::load::{GUESTS, ROOT};
use crate::history::Outcome;
use detcd_engine::request::{Access, AuthChange, AuthRequest, Permission, Request, Secret};
use madsim::time::sleep;
use std::time::Duration;

const ROLES: [&str; 2] = ["one", "two"];
/// The typical delay between changes. Each change forces all clients to authenticate again.
const THINK_TIME: Duration = Duration::from_millis(200);

/// Runs one client until the run ends.
pub async fn run(mut client: Client) {
    for change in beginning() {
        let change = Request::Auth(AuthRequest::Change(change));
        while !matches!(client.ask(change.clone()).await, Outcome::Done(_) | Outcome::Refused(_)) {
            if !client.goes_on().await {
                return;
            }
        }
    }
    let mut granted = Vec::new();
    while client.goes_on().await {
        let change = draw(&mut client, &mut granted);
        client.ask_with_retries(Request::Auth(AuthRequest::Change(change))).await;
        sleep(client.stream.delay(THINK_TIME)).await;
    }
}

fn beginning() -> Vec<AuthChange> {
    let users = [ROOT].into_iter().chain(GUESTS).map(add_user);
    let roles = ROLES.map(|role| AuthChange::RoleAdd(role.to_owned()));
    let grants = [(ROOT, ROOT), (GUESTS[0], ROLES[0]), (GUESTS[1], ROLES[1])].map(grant_role);
    users.chain(roles).chain(grants).chain([AuthChange::Enable]).collect()
}

fn add_user(name: &str) -> AuthChange {
    AuthChange::UserAdd { name: name.to_owned(), password: Some(Secret::new(name.to_owned())) }
}

fn grant_role((user, role): (&str, &str)) -> AuthChange {
    AuthChange::UserGrantRole { user: user.to_owned(), role: role.to_owned() }
}

/// Draws an auth change. `granted` holds the permissions granted so far, each with its role.
fn draw(client: &mut Client, granted: &mut Vec<(String, Permission)>) -> AuthChange {
    let (user, role) = (client.stream.pick(&GUESTS), client.stream.pick(&ROLES).to_owned());
    match client.stream.index(26) {
        0..8 => {
            let access = client.stream.pick(Access::ALL);
            let (key, range_end) = guests::keys(client);
            let permission = Permission { access, key, range_end };
            granted.push((role.clone(), permission.clone()));
            AuthChange::RoleGrantPermission { role, permission: Some(permission) }
        }
        8..13 if !granted.is_empty() => {
            let (role, Permission { key, range_end, .. }) =
                granted.swap_remove(client.stream.index(granted.len()));
            AuthChange::RoleRevokePermission { role, key, range_end }
        }
        13..16 => grant_role((user, &role)),
        16 => AuthChange::UserRevokeRole { user: user.to_owned(), role },
        // Demote a guest that has granted itself the root role.
        17 => AuthChange::UserRevokeRole { user: user.to_owned(), role: ROOT.to_owned() },
        18 => AuthChange::UserDelete(user.to_owned()),
        19 => AuthChange::RoleDelete(role),
        20 => AuthChange::RoleAdd(role),
        21 | 24 | 25 => {
            let password = Secret::new(format!("{user}-{}", client.stream.any()));
            AuthChange::UserChangePassword { name: user.to_owned(), password }
        }
        22 if client.stream.happens(300_000) => AuthChange::Disable,
        23 => add_user(user),
        _ => AuthChange::Enable,
    }
}
