//! `endpoint`: the health, status and hash of individual members.

use crate::ctl::command::{Call, Command, Does, PLAIN};
use crate::ctl::failure::{ERROR, Failure};
use crate::ctl::flag::Flag;
use crate::ctl::formats::{Answer, Format, Health, Rows};
use crate::ctl::output;
use crate::ctl::session::{Member, Session, Times};
use crate::signals::asked_to_stop;
use detcd_member::pb::alarm_request::AlarmAction;
use detcd_member::pb::{
    AlarmRequest, AlarmType, HashKvRequest, MemberListRequest, RangeRequest, StatusRequest, StatusResponse,
};
use futures_util::future::join_all;
use std::io::{IsTerminal, stdout};
use std::pin::pin;
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// Between two looks of `endpoint status --watch`.
const AGAIN_AFTER: Duration = Duration::from_secs(2);
/// Puts the cursor there, and takes away what is below it.
pub(super) const FROM_THE_TOP: &[u8] = b"\x1b[H\x1b[J";

pub(super) const CLUSTER: Flag =
    Flag::switch("cluster", "Use every member of the cluster, not only --endpoints");

pub(in crate::ctl) const COMMAND: Command = Command {
    name: "endpoint",
    about: "Inspect individual members",
    shared_flags: &[CLUSTER],
    does: Does::Choose(&[
        &Command {
            name: "hashkv",
            takes: "[flags]",
            about: "Print a hash of each member's keys and their history",
            details: "Different hashes for the same revision and compaction revision indicate data corruption.",
            flags: &[Flag::number("rev", "Revision to hash (0: latest)")],
            does: Does::Work(|call| Box::pin(hash(call))),
            ..PLAIN
        },
        &Command {
            name: "health",
            takes: "[flags]",
            about: "Check that each member serves linearizable reads and has no alarms",
            does: Does::Work(|call| Box::pin(health(call))),
            ..PLAIN
        },
        &Command {
            name: "status",
            takes: "[flags]",
            about: "Print each member's version, database size, leadership and Raft index",
            details: "Use -w table for column headings.",
            flags: &[Flag::switch("watch", "Refresh every 2 s until Ctrl-C")],
            does: Does::Work(|call| Box::pin(status(call))),
            ..PLAIN
        },
    ]),
    ..PLAIN
};

/// Those that are given, or all of the cluster.
pub(super) async fn endpoints(call: &Call, session: &mut Session) -> Result<Vec<String>, Failure> {
    if !call.given.is_on("cluster") {
        return Ok(session.settings.endpoints.clone());
    }
    let request = MemberListRequest { linearizable: true };
    let members = session
        .ask(Times::Any, request, async |mut member, request| member.cluster.member_list(request).await);
    let members = members
        .await
        .map_err(|failure| failure.within("failed to fetch endpoints from etcd cluster member list: ", ""))?;
    Ok(members.members.into_iter().flat_map(|member| member.client_ur_ls).collect())
}

async fn health(mut call: Call) -> Result<(), Failure> {
    let mut session = Session::open(&mut call).await?;
    let endpoints = endpoints(&call, &mut session).await?;
    let rows = join_all(endpoints.iter().map(|endpoint| health_of(&session, endpoint))).await;
    let is_healthy = rows.iter().all(|row| row.error.is_empty());
    if session.settings.format == Format::Simple {
        for row in rows.iter().filter(|row| !row.error.is_empty()) {
            eprintln!("{} is unhealthy: failed to commit proposal: {}", row.endpoint, row.error);
        }
    }
    session.print(&Answer::Rows(Rows::Health(rows)))?;
    if is_healthy { Ok(()) } else { Err(Failure::error("unhealthy cluster")) }
}

/// One that answers the newest state has a leader; and no alarm keeps it from its work.
async fn health_of(session: &Session, endpoint: &str) -> Health {
    let failed = |took, error| Health { endpoint: endpoint.to_owned(), took, error };
    let mut session = match session.at(endpoint) {
        Ok(session) => session,
        Err(failure) => return failed(Duration::ZERO, failure.text),
    };
    let began = Instant::now();
    let request = RangeRequest { key: "health".into(), ..RangeRequest::default() };
    let read =
        session.ask(Times::Any, request, async |mut member, request| member.kv.range(request).await).await;
    let took = began.elapsed();
    match read {
        // It was agreed upon that this user may not.
        Err(failure) if failure.text == "etcdserver: permission denied" => {}
        Err(failure) => {
            failure.say_hint();
            return failed(took, failure.text);
        }
        Ok(_) => {}
    }
    let request = AlarmRequest { action: AlarmAction::Get.into(), ..AlarmRequest::default() };
    let alarms =
        session.ask(Times::Any, request, async |mut member, request| member.maintenance.alarm(request).await);
    let error = match alarms.await {
        Err(_) => "Unable to fetch the alarm list".to_owned(),
        Ok(answer) if answer.alarms.is_empty() => String::new(),
        Ok(answer) => {
            let name =
                |alarm: AlarmType| if alarm == AlarmType::None { "UNKNOWN" } else { alarm.as_str_name() };
            let names = answer.alarms.iter().map(|alarm| format!("{} ", name(alarm.alarm())));
            format!("Active Alarm(s): {}", names.collect::<String>())
        }
    };
    failed(took, error)
}

async fn status(mut call: Call) -> Result<(), Failure> {
    let mut session = Session::open(&mut call).await?;
    let mut members = Vec::new();
    for endpoint in endpoints(&call, &mut session).await? {
        members.push((session.at(&endpoint)?, endpoint));
    }
    if !call.given.is_on("watch") {
        let is_whole = print_status(&session, &mut members, false).await?;
        return if is_whole { Ok(()) } else { Err(Failure::silent(ERROR)) };
    }
    let is_terminal = stdout().is_terminal();
    let mut stop = pin!(asked_to_stop());
    loop {
        tokio::select! {
            biased;
            _ = &mut stop => return Ok(()),
            printed = print_status(&session, &mut members, is_terminal) => {
                printed?;
            }
        }
        tokio::select! {
            biased;
            _ = &mut stop => return Ok(()),
            _ = sleep(AGAIN_AFTER) => {}
        }
    }
}

/// Asks all at once, and prints what they say in the place of what is on the terminal, or behind it. Whether all have answered.
async fn print_status(
    session: &Session,
    members: &mut [(Session, String)],
    in_place: bool,
) -> Result<bool, Failure> {
    let answers = join_all(members.iter_mut().map(|(member, _)| status_of(member))).await;
    if in_place {
        output::write(FROM_THE_TOP)?;
    }
    let mut rows = Vec::new();
    for ((_, endpoint), answer) in members.iter().zip(answers) {
        match answer {
            Ok(answer) => rows.push((endpoint.clone(), answer)),
            Err(failure) => {
                eprintln!("Failed to get the status of endpoint {endpoint} ({})", failure.text);
                failure.say_hint();
            }
        }
    }
    let is_whole = rows.len() == members.len();
    session.print(&Answer::Rows(Rows::Status(rows)))?;
    Ok(is_whole)
}

async fn status_of(member: &mut Session) -> Result<StatusResponse, Failure> {
    let call = async |mut member: Member, request: StatusRequest| member.maintenance.status(request).await;
    member.ask(Times::Any, StatusRequest {}, call).await
}

async fn hash(mut call: Call) -> Result<(), Failure> {
    let mut session = Session::open(&mut call).await?;
    let revision = call.given.number("rev");
    let (mut rows, mut failed) = (Vec::new(), None);
    for endpoint in endpoints(&call, &mut session).await? {
        let mut one = session.at(&endpoint)?;
        let request = HashKvRequest { revision };
        let call =
            async |mut member: Member, request: HashKvRequest| member.maintenance.hash_kv(request).await;
        match one.ask(Times::Any, request, call).await {
            Ok(answer) => rows.push((endpoint, answer)),
            Err(failure) => {
                eprintln!("Failed to get the hash of endpoint {endpoint} ({})", failure.text);
                failed = Some(failure);
            }
        }
    }
    session.print(&Answer::Rows(Rows::Hash(rows)))?;
    failed.map_or(Ok(()), Err)
}
