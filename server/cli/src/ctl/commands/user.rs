//! `user`: manages RBAC users and their roles.

use crate::ctl::command::{Call, Command, Does, PLAIN};
use crate::ctl::failure::Failure;
use crate::ctl::flag::{Flag, Kind};
use crate::ctl::formats::Answer;
use crate::ctl::session::{Member, Session, Times};
use crate::ctl::{output, password};
use detcd_member::pb::authpb::UserAddOptions;
use detcd_member::pb::{
    AuthRoleGetRequest, AuthUserAddRequest, AuthUserChangePasswordRequest, AuthUserDeleteRequest,
    AuthUserGetRequest, AuthUserGrantRoleRequest, AuthUserListRequest, AuthUserRevokeRoleRequest,
};

const INTERACTIVE: Flag = Flag::new(
    Kind::Switch,
    "interactive",
    "true",
    "Prompt for the password; if false, read it from standard input",
);

const fn command(name: &'static str, takes: &'static str, about: &'static str, does: Does) -> Command {
    Command { name, takes, about, does, ..PLAIN }
}

pub(in crate::ctl) const COMMAND: Command = Command {
    name: "user",
    about: "Manage RBAC users",
    does: Does::Choose(&[
        &Command {
            flags: &[
                INTERACTIVE,
                Flag::text("new-user-password", "", "Password of the new user (visible in the process list)"),
                Flag::switch(
                    "no-password",
                    "Create a user that authenticates only with a client certificate",
                ),
            ],
            ..command("add", "[flags] NAME", "Add a user", Does::Work(|call| Box::pin(add(call))))
        },
        &command("delete", "NAME", "Delete a user", Does::Work(|call| Box::pin(delete(call)))),
        &Command {
            flags: &[Flag::switch("detail", "Also print the permissions of each role")],
            ..command("get", "[flags] NAME", "Print a user's roles", Does::Work(|call| Box::pin(get(call))))
        },
        &command(
            "grant-role",
            "NAME ROLE",
            "Grant a role to a user",
            Does::Work(|call| Box::pin(grant(call))),
        ),
        &command("list", "", "List all users", Does::Work(|call| Box::pin(list(call)))),
        &Command {
            flags: &[INTERACTIVE],
            ..command(
                "passwd",
                "[flags] NAME",
                "Change a user's password",
                Does::Work(|call| Box::pin(passwd(call))),
            )
        },
        &command(
            "revoke-role",
            "NAME ROLE",
            "Revoke a role from a user",
            Does::Work(|call| Box::pin(revoke(call))),
        ),
    ]),
    ..PLAIN
};

/// The words, as many as there must be.
pub(super) fn words<const N: usize>(call: &Call, missing: &str) -> Result<[String; N], Failure> {
    let words: Vec<String> =
        call.given.plain.iter().map(|word| String::from_utf8_lossy(word).into_owned()).collect();
    words.try_into().map_err(|_| Failure::bad_arguments(missing))
}

async fn add(mut call: Call) -> Result<(), Failure> {
    let [word] = words(&call, "user add command requires user name as its argument")?;
    let (given_password, no_password) =
        (call.given.text("new-user-password"), call.given.is_on("no-password"));
    let (name, password) = match word.split_once(':') {
        _ if no_password => (word, String::new()),
        _ if !given_password.is_empty() => (word, given_password),
        Some(("", _)) => return Err(Failure::bad_arguments("empty user name is not allowed")),
        Some((name, password)) => (name.to_owned(), password.to_owned()),
        None => {
            let password = new_password(&call, &word).await?;
            (word, password)
        }
    };
    let mut session = Session::open(&mut call).await?;
    let options = Some(UserAddOptions { no_password });
    let request =
        AuthUserAddRequest { name: name.clone(), password, options, ..AuthUserAddRequest::default() };
    let answer = session
        .ask(Times::Once, request, async |mut member, request| member.auth.user_add(request).await)
        .await?;
    session.print(&Answer::done(format!("User {name} created"), answer.header))
}

async fn new_password(call: &Call, name: &str) -> Result<String, Failure> {
    if call.given.is_on("interactive") { password::ask_for_new(name).await } else { Ok(password::read()) }
}

async fn delete(mut call: Call) -> Result<(), Failure> {
    let [name] = words(&call, "user delete command requires user name as its argument")?;
    let mut session = Session::open(&mut call).await?;
    let request = AuthUserDeleteRequest { name: name.clone() };
    let answer = session
        .ask(Times::Once, request, async |mut member, request| member.auth.user_delete(request).await)
        .await?;
    session.print(&Answer::done(format!("User {name} deleted"), answer.header))
}

async fn get(mut call: Call) -> Result<(), Failure> {
    let [name] = words(&call, "user get command requires user name as its argument")?;
    let mut session = Session::open(&mut call).await?;
    let request = AuthUserGetRequest { name: name.clone() };
    let answer = session
        .ask(Times::Any, request, async |mut member, request| member.auth.user_get(request).await)
        .await?;
    if !call.given.is_on("detail") {
        let roles: String = answer.roles.iter().map(|role| format!(" {role}")).collect();
        let told = format!("User: {name}\nRoles:{roles}\n");
        return session.print(&Answer::told(told, "AuthUserGetResponse", &answer));
    }
    output::line(format!("User: {name}"))?;
    for role in answer.roles {
        output::line("")?;
        let request = AuthRoleGetRequest { role: role.clone() };
        let call =
            async |mut member: Member, request: AuthRoleGetRequest| member.auth.role_get(request).await;
        let answer = session.ask(Times::Any, request, call).await?;
        session.print(&Answer::Role(role, answer))?;
    }
    Ok(())
}

async fn list(mut call: Call) -> Result<(), Failure> {
    let [] = words(&call, "user list command requires no arguments")?;
    let mut session = Session::open(&mut call).await?;
    let request = AuthUserListRequest {};
    let answer = session
        .ask(Times::Any, request, async |mut member, request| member.auth.user_list(request).await)
        .await?;
    let told = answer.users.iter().map(|user| format!("{user}\n")).collect();
    session.print(&Answer::told(told, "AuthUserListResponse", &answer))
}

async fn passwd(mut call: Call) -> Result<(), Failure> {
    let [name] = words(&call, "user passwd command requires user name as its argument")?;
    let password = new_password(&call, &name).await?;
    let mut session = Session::open(&mut call).await?;
    let request =
        AuthUserChangePasswordRequest { name, password, ..AuthUserChangePasswordRequest::default() };
    let answer = session
        .ask(Times::Once, request, async |mut member, request| {
            member.auth.user_change_password(request).await
        })
        .await?;
    session.print(&Answer::done("Password updated".to_owned(), answer.header))
}

async fn grant(mut call: Call) -> Result<(), Failure> {
    let [user, role] = words(&call, "user grant command requires user name and role name as its argument")?;
    let mut session = Session::open(&mut call).await?;
    let request = AuthUserGrantRoleRequest { user: user.clone(), role: role.clone() };
    let answer = session
        .ask(Times::Once, request, async |mut member, request| member.auth.user_grant_role(request).await)
        .await?;
    session.print(&Answer::done(format!("Role {role} is granted to user {user}"), answer.header))
}

async fn revoke(mut call: Call) -> Result<(), Failure> {
    let [name, role] = words(&call, "user revoke-role requires user name and role name as its argument")?;
    let mut session = Session::open(&mut call).await?;
    let request = AuthUserRevokeRoleRequest { name: name.clone(), role: role.clone() };
    let answer = session
        .ask(Times::Once, request, async |mut member, request| member.auth.user_revoke_role(request).await)
        .await?;
    session.print(&Answer::done(format!("Role {role} is revoked from user {name}"), answer.header))
}
