//! `member`: lists and changes the cluster membership.

mod replace;

use super::get::is_serializable;
use crate::ctl::command::{Call, Command, Does, PLAIN};
use crate::ctl::failure::Failure;
use crate::ctl::flag::Flag;
use crate::ctl::formats::{Answer, Format};
use crate::ctl::go_format::quoted;
use crate::ctl::go_parse::count;
use crate::ctl::output;
use crate::ctl::session::{Session, Times};
use detcd_engine::ids::MemberId;
use detcd_member::pb::detcdpb::AddWitnessRequest;
use detcd_member::pb::{
    Member, MemberAddRequest, MemberAddResponse, MemberListRequest, MemberPromoteRequest,
    MemberRemoveRequest, MemberUpdateRequest,
};

const PEER_URLS: Flag = Flag::text("peer-urls", "", "Comma-separated peer URLs of the member");

pub(in crate::ctl) const COMMAND: Command = Command {
    name: "member",
    about: "Manage cluster membership",
    does: Does::Choose(&[
        &Command {
            name: "add",
            takes: "[flags] NAME",
            about: "Add a member and print the settings to start it with",
            flags: &[
                Flag::switch("learner", "Add a non-voting learner; see `member promote`"),
                PEER_URLS,
                Flag::switch("witness", "Add a witness, which votes but stores no data"),
            ],
            does: Does::Work(|call| Box::pin(add(call))),
            ..PLAIN
        },
        &Command {
            name: "list",
            takes: "[flags]",
            about: "List the members",
            details: "Columns of -w simple: ID, status, name, peer URLs, client URLs, is learner.",
            flags: &[Flag::text(
                "consistency",
                "l",
                "l for a linearizable read, s for a serializable (possibly stale) one",
            )
            .one_of(&["l", "s"])],
            does: Does::Work(|call| Box::pin(list(call))),
            ..PLAIN
        },
        &Command {
            name: "promote",
            takes: "ID",
            about: "Promote a learner to a voting member",
            does: Does::Work(|call| Box::pin(promote(call))),
            ..PLAIN
        },
        &Command {
            name: "remove",
            takes: "ID",
            about: "Remove a member permanently",
            does: Does::Work(|call| Box::pin(remove(call))),
            ..PLAIN
        },
        &replace::COMMAND,
        &Command {
            name: "update",
            takes: "[flags] ID",
            about: "Change a member's peer URLs",
            flags: &[PEER_URLS],
            does: Does::Work(|call| Box::pin(update(call))),
            ..PLAIN
        },
    ]),
    ..PLAIN
};

fn id(call: &Call) -> Result<u64, Failure> {
    let [word] = call.given.plain.as_slice() else {
        return Err(Failure::bad_arguments("member ID is not provided"));
    };
    count(word, 16)
        .map_err(|why| Failure::bad_arguments(format!("bad member ID arg ({why}), expecting ID in Hex")))
}

/// What `--peer-urls` says, where it can be meant.
fn peer_urls(call: &Call) -> Result<Vec<String>, Failure> {
    let text = call.given.text("peer-urls");
    if text.is_empty() {
        return Err(Failure::bad_arguments("member peer urls not provided"));
    }
    let urls: Vec<String> = text.split(',').map(str::to_owned).collect();
    for url in &urls {
        let refused = match url.trim().split_once("://") {
            Some(("unix" | "unixs", _)) => continue,
            Some(("http" | "https", place)) => match place.trim_end_matches('/').rsplit_once(':') {
                Some((_, port)) if port.parse::<u16>().is_ok() => continue,
                _ if place.trim_end_matches('/').contains('/') => "URL must not contain a path",
                _ => "URL address does not have the form \"host:port\"",
            },
            _ => "URL scheme must be http, https, unix, or unixs",
        };
        return Err(Failure::error(format!("{refused}: {url}")));
    }
    Ok(urls)
}

async fn list(mut call: Call) -> Result<(), Failure> {
    let linearizable = !is_serializable(&call.given.text("consistency"))?;
    let mut session = Session::open(&mut call).await?;
    let request = MemberListRequest { linearizable };
    let answer = session
        .ask(Times::Any, request, async |mut member, request| member.cluster.member_list(request).await);
    let answer = Answer::Members(answer.await?);
    session.print(&answer)
}

async fn add(mut call: Call) -> Result<(), Failure> {
    let name = match call.given.plain.as_slice() {
        [] => return Err(Failure::bad_arguments("member name not provided")),
        [name] => String::from_utf8_lossy(name).into_owned(),
        words => {
            let urls = words
                .iter()
                .map(|word| String::from_utf8_lossy(word))
                .filter(|word| word.starts_with("http"));
            let hints: String = urls.map(|url| format!(", did you mean --peer-urls={url}")).collect();
            return Err(Failure::bad_arguments(format!("too many arguments{hints}")));
        }
    };
    let request = MemberAddRequest { peer_ur_ls: peer_urls(&call)?, is_learner: call.given.is_on("learner") };
    let how = match (request.is_learner, call.given.is_on("witness")) {
        (true, true) => return Err(Failure::bad_arguments("--learner and --witness cannot be combined")),
        (true, false) => " as learner ",
        (false, true) => " as witness ",
        (false, false) => " ",
    };
    let mut session = Session::open(&mut call).await?;
    let answer = if call.given.is_on("witness") {
        add_witness(&mut session, request.peer_ur_ls).await?
    } else {
        session
            .ask(Times::Once, request, async |mut member, request| member.cluster.member_add(request).await)
            .await?
    };
    let (id, cluster) =
        (answer.member.clone().unwrap_or_default().id, answer.header.unwrap_or_default().cluster_id);
    let told = format!("Member {id:16x} added{how}to cluster {cluster:16x}\n");
    session.print(&Answer::told(told, "MemberAddResponse", &answer))?;
    if session.settings.format != Format::Simple {
        return Ok(());
    }
    output::line(how_to_start(&name, id, &answer.members, &call.given.text("peer-urls")))
}

async fn add_witness(session: &mut Session, peer_urls: Vec<String>) -> Result<MemberAddResponse, Failure> {
    let request = AddWitnessRequest { peer_urls };
    let added = session
        .ask(Times::Once, request, async |mut member, request| member.operations.add_witness(request).await)
        .await?;
    let request = MemberListRequest { linearizable: true };
    let list = session
        .ask(Times::Any, request, async |mut member, request| member.cluster.member_list(request).await)
        .await?;
    let member = list.members.iter().find(|member| member.id == added.id).cloned();
    Ok(MemberAddResponse { header: list.header, member, members: list.members })
}

/// The variables that the new member is started with.
fn how_to_start(name: &str, id: u64, members: &[Member], peer_urls: &str) -> String {
    let members = members.iter().flat_map(|member| {
        let name = if member.id == id { name } else { member.name.as_str() };
        member.peer_ur_ls.iter().map(move |url| format!("{name}={url}"))
    });
    let members = members.collect::<Vec<_>>().join(",");
    let witness = MemberId(id)
        .is_witness()
        .then(|| format!("\nETCD_INITIAL_CLUSTER_WITNESS={}", quoted(name.as_bytes())));
    format!(
        "\nETCD_NAME={}\nETCD_INITIAL_CLUSTER={}\nETCD_INITIAL_ADVERTISE_PEER_URLS={}\nETCD_INITIAL_CLUSTER_STATE=\"existing\"{}",
        quoted(name.as_bytes()),
        quoted(members.as_bytes()),
        quoted(peer_urls.as_bytes()),
        witness.unwrap_or_default()
    )
}

async fn remove(mut call: Call) -> Result<(), Failure> {
    let id = id(&call)?;
    let mut session = Session::open(&mut call).await?;
    let request = MemberRemoveRequest { id };
    let answer = session
        .ask(Times::Once, request, async |mut member, request| member.cluster.member_remove(request).await);
    let answer = answer.await?;
    let cluster = answer.header.unwrap_or_default().cluster_id;
    let told = format!("Member {id:16x} removed from cluster {cluster:16x}\n");
    session.print(&Answer::told(told, "MemberRemoveResponse", &answer))
}

async fn update(mut call: Call) -> Result<(), Failure> {
    let request = MemberUpdateRequest { id: id(&call)?, peer_ur_ls: peer_urls(&call)? };
    let id = request.id;
    let mut session = Session::open(&mut call).await?;
    let answer = session
        .ask(Times::Once, request, async |mut member, request| member.cluster.member_update(request).await);
    let answer = answer.await?;
    let cluster = answer.header.unwrap_or_default().cluster_id;
    let told = format!("Member {id:16x} updated in cluster {cluster:16x}\n");
    session.print(&Answer::told(told, "MemberUpdateResponse", &answer))
}

async fn promote(mut call: Call) -> Result<(), Failure> {
    let id = id(&call)?;
    let mut session = Session::open(&mut call).await?;
    let request = MemberPromoteRequest { id };
    let answer = session
        .ask(Times::Once, request, async |mut member, request| member.cluster.member_promote(request).await);
    let answer = answer.await?;
    let cluster = answer.header.unwrap_or_default().cluster_id;
    let told = format!("Member {id:16x} promoted in cluster {cluster:16x}\n");
    session.print(&Answer::told(told, "MemberPromoteResponse", &answer))
}
