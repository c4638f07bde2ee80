//! `alarm`: lists and clears alarms.

use crate::ctl::command::{Call, Command, Does, PLAIN};
use crate::ctl::failure::Failure;
use crate::ctl::formats::Answer;
use crate::ctl::session::{Member, Session, Times};
use detcd_member::pb::alarm_request::AlarmAction;
use detcd_member::pb::{AlarmMember, AlarmRequest, AlarmResponse};

pub(in crate::ctl) const COMMAND: Command = Command {
    name: "alarm",
    about: "List and clear NOSPACE and CORRUPT alarms",
    does: Does::Choose(&[
        &Command {
            name: "disarm",
            about: "Clear all alarms",
            does: Does::Work(|call| Box::pin(disarm(call))),
            ..PLAIN
        },
        &Command {
            name: "list",
            about: "List active alarms",
            does: Does::Work(|call| Box::pin(list(call))),
            ..PLAIN
        },
    ]),
    ..PLAIN
};

async fn ask(session: &mut Session, action: AlarmAction, of: AlarmMember) -> Result<AlarmResponse, Failure> {
    let request = AlarmRequest { action: action.into(), member_id: of.member_id, alarm: of.alarm };
    let call = async |mut member: Member, request: AlarmRequest| member.maintenance.alarm(request).await;
    session.ask(Times::Any, request, call).await
}

async fn list(mut call: Call) -> Result<(), Failure> {
    if !call.given.plain.is_empty() {
        return Err(Failure::bad_arguments("alarm list command accepts no arguments"));
    }
    let mut session = Session::open(&mut call).await?;
    let answer = ask(&mut session, AlarmAction::Get, AlarmMember::default()).await?;
    session.print(&Answer::Alarms(answer))
}

async fn disarm(mut call: Call) -> Result<(), Failure> {
    if !call.given.plain.is_empty() {
        return Err(Failure::bad_arguments("alarm disarm command accepts no arguments"));
    }
    let mut session = Session::open(&mut call).await?;
    let found = ask(&mut session, AlarmAction::Get, AlarmMember::default()).await?;
    // Each was ended by an answer of its own: none of their headers is that of all.
    let mut all = AlarmResponse::default();
    for alarm in found.alarms {
        all.alarms.extend(ask(&mut session, AlarmAction::Deactivate, alarm).await?.alarms);
    }
    session.print(&Answer::Alarms(all))
}
