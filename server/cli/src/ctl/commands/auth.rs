//! `auth`: enables and disables authentication.

use crate::ctl::command::{Call, Command, Does, PLAIN};
use crate::ctl::failure::Failure;
use crate::ctl::formats::Answer;
use crate::ctl::output;
use crate::ctl::session::{Member, Session, Times};
use detcd_member::pb::{
    AuthDisableRequest, AuthEnableRequest, AuthRoleAddRequest, AuthStatusRequest, AuthUserGrantRoleRequest,
};

pub(in crate::ctl) const COMMAND: Command = Command {
    name: "auth",
    about: "Manage authentication",
    does: Does::Choose(&[
        &Command {
            name: "disable",
            about: "Turn off authentication and RBAC, giving every client full access",
            does: Does::Work(|call| Box::pin(disable(call))),
            ..PLAIN
        },
        &Command {
            name: "enable",
            about: "Require authentication and enforce RBAC",
            details: "The root user must exist. It is granted the root role if necessary.",
            does: Does::Work(|call| Box::pin(enable(call))),
            ..PLAIN
        },
        &Command {
            name: "status",
            about: "Print whether authentication is enabled, and the auth revision",
            does: Does::Work(|call| Box::pin(status(call))),
            ..PLAIN
        },
    ]),
    ..PLAIN
};

async fn open(call: &mut Call, name: &str) -> Result<Session, Failure> {
    if !call.given.plain.is_empty() {
        return Err(Failure::bad_arguments(format!("auth {name} command does not accept any arguments")));
    }
    Session::open(call).await
}

async fn enable(mut call: Call) -> Result<(), Failure> {
    let mut session = open(&mut call, "enable").await?;
    if let Err(failure) = try_to_enable(&mut session).await {
        if failure.text != "etcdserver: root user does not have root role" {
            return Err(failure);
        }
        let role = AuthRoleAddRequest { name: "root".to_owned() };
        let added =
            session.ask(Times::Once, role, async |mut member, role| member.auth.role_add(role).await).await;
        match added {
            Err(failure) if failure.text != "etcdserver: role name already exists" => return Err(failure),
            _ => {}
        }
        let grant = AuthUserGrantRoleRequest { user: "root".to_owned(), role: "root".to_owned() };
        session
            .ask(Times::Once, grant, async |mut member, grant| member.auth.user_grant_role(grant).await)
            .await?;
        try_to_enable(&mut session).await?;
    }
    output::line("Authentication Enabled")
}

async fn try_to_enable(session: &mut Session) -> Result<(), Failure> {
    let call = async |mut member: Member, request: AuthEnableRequest| member.auth.auth_enable(request).await;
    session.ask(Times::Once, AuthEnableRequest {}, call).await.map(drop)
}

async fn disable(mut call: Call) -> Result<(), Failure> {
    let mut session = open(&mut call, "disable").await?;
    let call =
        async |mut member: Member, request: AuthDisableRequest| member.auth.auth_disable(request).await;
    session.ask(Times::Once, AuthDisableRequest {}, call).await?;
    output::line("Authentication Disabled")
}

async fn status(mut call: Call) -> Result<(), Failure> {
    let mut session = open(&mut call, "status").await?;
    let call = async |mut member: Member, request: AuthStatusRequest| member.auth.auth_status(request).await;
    let answer = session.ask(Times::Any, AuthStatusRequest {}, call).await?;
    let told = format!("Authentication Status: {}\nAuthRevision: {}\n", answer.enabled, answer.auth_revision);
    session.print(&Answer::told(told, "AuthStatusResponse", &answer))
}
