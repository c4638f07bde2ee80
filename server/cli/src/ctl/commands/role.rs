//! `role`: manages RBAC roles and their permissions.

use super::user::words;
use crate::ctl::args::{Given, Word};
use crate::ctl::command::{Call, Command, Does, PLAIN};
use crate::ctl::failure::Failure;
use crate::ctl::flag::Flag;
use crate::ctl::formats::Answer;
use crate::ctl::key_range::end_of_prefix;
use crate::ctl::session::{Session, Times};
use detcd_member::pb::authpb::Permission;
use detcd_member::pb::authpb::permission::Type;
use detcd_member::pb::{
    AuthRoleAddRequest, AuthRoleDeleteRequest, AuthRoleGetRequest, AuthRoleGrantPermissionRequest,
    AuthRoleListRequest, AuthRoleRevokePermissionRequest,
};

const RANGE: &[Flag] = &[
    Flag::switch("from-key", "Apply to KEY and all keys after it"),
    Flag::switch("prefix", "Apply to all keys that start with KEY"),
];

const fn command(name: &'static str, takes: &'static str, about: &'static str, does: Does) -> Command {
    Command { name, takes, about, does, ..PLAIN }
}

pub(in crate::ctl) const COMMAND: Command = Command {
    name: "role",
    about: "Manage RBAC roles",
    does: Does::Choose(&[
        &command("add", "NAME", "Add a role", Does::Work(|call| Box::pin(add(call)))),
        &command("delete", "NAME", "Delete a role", Does::Work(|call| Box::pin(delete(call)))),
        &command("get", "NAME", "Print a role's permissions", Does::Work(|call| Box::pin(get(call)))),
        &Command {
            flags: RANGE,
            ..command(
                "grant-permission",
                "[flags] NAME read|write|readwrite KEY [RANGE_END]",
                "Grant a role access to a key or range",
                Does::Work(|call| Box::pin(grant(call))),
            )
        },
        &command("list", "", "List all roles", Does::Work(|call| Box::pin(list(call)))),
        &Command {
            flags: RANGE,
            ..command(
                "revoke-permission",
                "[flags] NAME KEY [RANGE_END]",
                "Revoke the permission granted for exactly this key or range",
                Does::Work(|call| Box::pin(revoke(call))),
            )
        },
    ]),
    ..PLAIN
};

async fn add(mut call: Call) -> Result<(), Failure> {
    let [name] = words(&call, "role add command requires role name as its argument")?;
    let mut session = Session::open(&mut call).await?;
    let request = AuthRoleAddRequest { name: name.clone() };
    let answer = session
        .ask(Times::Once, request, async |mut member, request| member.auth.role_add(request).await)
        .await?;
    session.print(&Answer::done(format!("Role {name} created"), answer.header))
}

async fn delete(mut call: Call) -> Result<(), Failure> {
    let [role] = words(&call, "role delete command requires role name as its argument")?;
    let mut session = Session::open(&mut call).await?;
    let request = AuthRoleDeleteRequest { role: role.clone() };
    let answer = session
        .ask(Times::Once, request, async |mut member, request| member.auth.role_delete(request).await)
        .await?;
    session.print(&Answer::done(format!("Role {role} deleted"), answer.header))
}

async fn get(mut call: Call) -> Result<(), Failure> {
    let [role] = words(&call, "role get command requires role name as its argument")?;
    let mut session = Session::open(&mut call).await?;
    let request = AuthRoleGetRequest { role: role.clone() };
    let answer = session
        .ask(Times::Any, request, async |mut member, request| member.auth.role_get(request).await)
        .await?;
    let answer = Answer::Role(role, answer);
    session.print(&answer)
}

async fn list(mut call: Call) -> Result<(), Failure> {
    let [] = words(&call, "role list command requires no arguments")?;
    let mut session = Session::open(&mut call).await?;
    let request = AuthRoleListRequest {};
    let answer = session
        .ask(Times::Any, request, async |mut member, request| member.auth.role_list(request).await)
        .await?;
    let answer = Answer::Roles(answer);
    session.print(&answer)
}

async fn grant(mut call: Call) -> Result<(), Failure> {
    let [name, kind, range @ ..] = call.given.plain.as_slice() else { return Err(grant_is_missing()) };
    if range.is_empty() {
        return Err(grant_is_missing());
    }
    let name = String::from_utf8_lossy(name).into_owned();
    let perm_type = match kind.to_ascii_lowercase().as_slice() {
        b"read" => Type::Read,
        b"write" => Type::Write,
        b"readwrite" => Type::Readwrite,
        _ => {
            let text = format!("invalid permission type: {}", String::from_utf8_lossy(kind));
            return Err(Failure::bad_arguments(text).hint("valid types are read, write and readwrite"));
        }
    };
    let (key, range_end) = keys(range, &call.given)?;
    let perm = Permission { perm_type: perm_type.into(), key: key.into(), range_end: range_end.into() };
    let mut session = Session::open(&mut call).await?;
    let request = AuthRoleGrantPermissionRequest { name: name.clone(), perm: Some(perm) };
    let answer = session
        .ask(Times::Once, request, async |mut member, request| {
            member.auth.role_grant_permission(request).await
        })
        .await?;
    session.print(&Answer::done(format!("Role {name} updated"), answer.header))
}

fn grant_is_missing() -> Failure {
    Failure::bad_arguments(
        "role grant command requires role name, permission type, and key [endkey] as its argument",
    )
}

async fn revoke(mut call: Call) -> Result<(), Failure> {
    let [role, range @ ..] = call.given.plain.as_slice() else { return Err(revoke_is_missing()) };
    let Some(shown) = range.first() else { return Err(revoke_is_missing()) };
    let (role, shown) =
        (String::from_utf8_lossy(role).into_owned(), String::from_utf8_lossy(shown).into_owned());
    let (key, end) = keys(range, &call.given)?;
    let what = match end.as_slice() {
        b"" => format!("key {shown}"),
        b"\0" => format!("range [{shown}, <open ended>"),
        end => format!("range [{shown}, {})", String::from_utf8_lossy(end)),
    };
    let mut session = Session::open(&mut call).await?;
    let request =
        AuthRoleRevokePermissionRequest { role: role.clone(), key: key.into(), range_end: end.into() };
    let answer = session
        .ask(Times::Once, request, async |mut member, request| {
            member.auth.role_revoke_permission(request).await
        })
        .await?;
    session.print(&Answer::done(format!("Permission of {what} is revoked from role {role}"), answer.header))
}

fn revoke_is_missing() -> Failure {
    Failure::bad_arguments(
        "role revoke-permission command requires role name and key [endkey] as its argument",
    )
}

/// The keys of a permission: the empty one is written `\0` there, and so is an open end.
fn keys(range: &[Word], given: &Given) -> Result<(Word, Word), Failure> {
    let (is_prefix, is_from_key) = (given.is_on("prefix"), given.is_on("from-key"));
    let (key, end) = (range[0].clone(), range.get(1));
    if is_prefix && is_from_key && (end.is_none() || key.is_empty()) {
        return Err(Failure::bad_arguments("--from-key and --prefix flags are mutually exclusive"));
    }
    let open = || b"\0".to_vec();
    Ok(match end {
        _ if key.is_empty() => (open(), if is_prefix || is_from_key { open() } else { Word::new() }),
        Some(_) if is_prefix => {
            return Err(Failure::bad_arguments("unexpected endkey argument with --prefix flag"));
        }
        Some(_) if is_from_key => {
            return Err(Failure::bad_arguments("unexpected endkey argument with --from-key flag"));
        }
        Some(end) => (key, end.clone()),
        None if is_prefix => (key.clone(), end_of_prefix(&key)),
        None if is_from_key => (key, open()),
        None => (key, Word::new()),
    })
}
