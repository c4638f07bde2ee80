//! `defrag` and `move-leader`.

use super::endpoint::{CLUSTER, endpoints};
use crate::ctl::command::{Call, Command, Does, PLAIN};
use crate::ctl::failure::{ERROR, Failure};
use crate::ctl::formats::Answer;
use crate::ctl::go_format::duration;
use crate::ctl::go_parse::count;
use crate::ctl::output;
use crate::ctl::session::{Member, Session, Times};
use detcd_member::pb::{DefragmentRequest, MoveLeaderRequest, StatusRequest};
use std::time::Instant;

pub(in crate::ctl) const DEFRAG: Command = Command {
    name: "defrag",
    takes: "[flags]",
    about: "Reclaim unused storage on members",
    flags: &[crate::ctl::flag::Flag::text(
        "data-dir",
        "",
        "Instead, do as `etcdutl defrag` for this directory",
    )],
    shared_flags: &[CLUSTER],
    does: Does::Work(|call| Box::pin(defrag(call))),
    ..PLAIN
};

pub(in crate::ctl) const MOVE_LEADER: Command = Command {
    name: "move-leader",
    takes: "ID",
    about: "Transfer leadership to the member with this ID",
    details: "--endpoints must include the current leader.",
    does: Does::Work(|call| Box::pin(move_leader(call))),
    ..PLAIN
};

async fn defrag(mut call: Call) -> Result<(), Failure> {
    if !call.given.text("data-dir").is_empty() {
        return super::offline::defragment(call).await;
    }
    let mut session = Session::open(&mut call).await?;
    let mut is_done = true;
    for endpoint in endpoints(&call, &mut session).await? {
        let mut one = session.at(&endpoint)?;
        let began = Instant::now();
        let call = async |mut member: Member, request: DefragmentRequest| {
            member.maintenance.defragment(request).await
        };
        let done = one.ask(Times::Once, DefragmentRequest {}, call).await;
        let took = duration(began.elapsed());
        match done {
            Ok(_) => output::line(format!("Finished defragmenting etcd member[{endpoint}]. took {took}"))?,
            Err(failure) => {
                is_done = false;
                eprintln!("Failed to defragment etcd member[{endpoint}]. took {took}. ({})", failure.text);
            }
        }
    }
    if is_done { Ok(()) } else { Err(Failure::silent(ERROR)) }
}

async fn move_leader(mut call: Call) -> Result<(), Failure> {
    let [target] = call.given.plain.as_slice() else {
        return Err(Failure::bad_arguments("move-leader command needs 1 argument"));
    };
    let target_id = count(target, 16).map_err(Failure::bad_arguments)?;
    let session = Session::open(&mut call).await?;
    let endpoints = session.settings.endpoints.clone();
    for endpoint in &endpoints {
        let mut one = session.at(endpoint)?;
        let call =
            async |mut member: Member, request: StatusRequest| member.maintenance.status(request).await;
        let status = one.ask(Times::Any, StatusRequest {}, call).await?;
        if status.header.unwrap_or_default().member_id != status.leader {
            continue;
        }
        let request = MoveLeaderRequest { target_id };
        let call = async |mut member: Member, request: MoveLeaderRequest| {
            member.maintenance.move_leader(request).await
        };
        let answer = one.ask(Times::Any, request, call).await?;
        let told = format!("Leadership transferred from {:x} to {target_id:x}\n", status.leader);
        return session.print(&Answer::told(told, "MoveLeaderResponse", &answer));
    }
    let text = format!("no leader endpoint given at [{}]", endpoints.join(" "));
    Err(Failure::bad_arguments(text).hint("`endpoint status --cluster -w table` shows the leader"))
}
