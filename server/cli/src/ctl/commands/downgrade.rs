//! `downgrade`: prepares the cluster for the previous release.

use crate::ctl::command::{Call, Command, Does, PLAIN};
use crate::ctl::failure::Failure;
use crate::ctl::formats::Answer;
use crate::ctl::session::{Member, Session, Times};
use detcd_member::pb::DowngradeRequest;
use detcd_member::pb::downgrade_request::DowngradeAction;

pub(in crate::ctl) const COMMAND: Command = Command {
    name: "downgrade",
    about: "Prepare the cluster for a downgrade to the previous release",
    does: Does::Choose(&[
        &Command {
            name: "cancel",
            about: "Cancel a downgrade",
            does: Does::Work(|call| Box::pin(ask(call, DowngradeAction::Cancel, String::new()))),
            ..PLAIN
        },
        &Command {
            name: "enable",
            takes: "VERSION",
            about: "Switch to formats that the previous release can read",
            does: Does::Work(|call| Box::pin(to_version(call, DowngradeAction::Enable))),
            ..PLAIN
        },
        &Command {
            name: "validate",
            takes: "VERSION",
            about: "Check whether the cluster can be downgraded to VERSION",
            does: Does::Work(|call| Box::pin(to_version(call, DowngradeAction::Validate))),
            ..PLAIN
        },
    ]),
    ..PLAIN
};

async fn to_version(call: Call, action: DowngradeAction) -> Result<(), Failure> {
    let version = match call.given.plain.as_slice() {
        [] => return Err(Failure::bad_arguments("TARGET_VERSION not provided")),
        [version] if version.is_empty() => return Err(Failure::bad_arguments("target version not provided")),
        [version] => String::from_utf8_lossy(version).into_owned(),
        _ => return Err(Failure::bad_arguments("too many arguments")),
    };
    ask(call, action, version).await
}

async fn ask(mut call: Call, action: DowngradeAction, version: String) -> Result<(), Failure> {
    let mut session = Session::open(&mut call).await?;
    let request = DowngradeRequest { action: action.into(), version };
    let call =
        async |mut member: Member, request: DowngradeRequest| member.maintenance.downgrade(request).await;
    let answer = session.ask(Times::Once, request, call).await?;
    let what = action.as_str_name().to_lowercase();
    let told = format!("Downgrade {what} success, cluster version {}\n", answer.version);
    session.print(&Answer::told(told, "DowngradeResponse", &answer))
}
