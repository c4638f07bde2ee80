//! `member replace`: asks the cluster to replace a member, and reports the progress. The leader does the work, so the
//! command can be interrupted and repeated.

use super::{how_to_start, peer_urls};
use crate::ctl::command::{Call, Command, Does, PLAIN};
use crate::ctl::failure::Failure;
use crate::ctl::flag::Flag;
use crate::ctl::formats::Format;
use crate::ctl::output;
use crate::ctl::report::Report;
use crate::ctl::session::{Session, Times};
use detcd_member::pb::detcdpb::{ReplaceMemberRequest, ReplaceMemberResponse};
use detcd_member::pb::{Member, MemberListRequest};
use serde_json::json;
use std::time::Duration;
use tokio::time::{Instant, sleep};

const POLL_INTERVAL: Duration = Duration::from_millis(250);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);

pub(super) const COMMAND: Command = Command {
    name: "replace",
    takes: "[flags] NAME",
    about: "Replace a stopped member that has lost its data",
    details: "The cluster adds a learner with a new ID, removes the old ID, and promotes the learner once it has caught up. Start the \
              member with an empty data directory when the command says so. NAME may also be a member ID.",
    flags: &[
        Flag::text(
            "peer-urls",
            "",
            "Comma-separated peer URLs of the new member, if they differ from the old ones",
        ),
        Flag::switch("no-wait", "Exit as soon as the new member can be started"),
    ],
    is_extension: true,
    does: Does::Work(|call| Box::pin(replace(call))),
    ..PLAIN
};

async fn replace(mut call: Call) -> Result<(), Failure> {
    let [name] = call.given.plain.as_slice() else {
        return Err(Failure::bad_arguments("member replace takes one member name"));
    };
    let name = String::from_utf8_lossy(name).into_owned();
    let given_urls = if call.given.text("peer-urls").is_empty() { Vec::new() } else { peer_urls(&call)? };
    let mut session = Session::open(&mut call).await?;
    let mut report = Report::new(&session)?;
    let begun =
        begin(&mut session, ReplaceMemberRequest { name: name.clone(), peer_urls: given_urls.clone() })
            .await?;
    let (old_id, urls) = (begun.old_id, begun.peer_urls.join(","));
    if !given_urls.iter().all(|url| begun.peer_urls.iter().any(|known| known == url.trim())) {
        return Err(Failure::error(format!("member {old_id:x} is already being replaced at {urls}"))
            .hint(format!("`member update {:x}` changes the URLs", begun.new_id)));
    }
    let verb = if begun.is_resumed { "Resuming the replacement of" } else { "Replacing" };
    eprintln!("{verb} member {old_id:x} with {:x} at {urls}", begun.new_id);

    let (mut new, members) = wait(&mut session, &begun, "the old member's removal", |_| true).await?;
    if new.name.is_empty() && session.settings.format != Format::Json {
        let name = if begun.name.is_empty() { &name } else { &begun.name };
        output::line(format!(
            "Start the member with an empty data directory and these settings:\n{}\n",
            how_to_start(name, new.id, &members, &urls)
        ))?;
    }
    let is_done = |new: &Member| !(new.name.is_empty() || new.is_learner && begun.is_promoted);
    if !call.given.is_on("no-wait") {
        wait(&mut session, &begun, "the new member to start", |new| !new.name.is_empty()).await?;
        (new, _) = wait(&mut session, &begun, "the new member to catch up", is_done).await?;
        report.note(format!("Member {old_id:x} replaced by {:x}", new.id));
    }
    report.print(|| json!({ "old_id": format!("{old_id:x}"), "new_id": format!("{:x}", new.id), "peer_urls": begun.peer_urls, "done": is_done(&new) }))
}

/// A member that has just stopped counts as running for a moment.
async fn begin(
    session: &mut Session,
    request: ReplaceMemberRequest,
) -> Result<ReplaceMemberResponse, Failure> {
    let deadline = Instant::now() + session.settings.answer_max;
    loop {
        let call = session.ask(Times::Any, request.clone(), async |mut member, request| {
            member.operations.replace_member(request).await
        });
        match call.await {
            Err(failure) if failure.text.contains("may still be running") && Instant::now() >= deadline => {
                return Err(failure.hint("if it is running, stop the member first"));
            }
            Err(failure) if failure.text.contains("may still be running") => sleep(POLL_INTERVAL).await,
            result => return result,
        }
    }
}

/// Returns the new member and all members, once the old one is gone and the new one meets the condition. With
/// `--auto-rejoin` its ID changes again, so its URLs identify it.
async fn wait(
    session: &mut Session,
    begun: &ReplaceMemberResponse,
    what: &str,
    condition: impl Fn(&Member) -> bool,
) -> Result<(Member, Vec<Member>), Failure> {
    let (began, mut report_at) = (Instant::now(), Instant::now());
    loop {
        let request = MemberListRequest { linearizable: true };
        let listed = session
            .ask(Times::Any, request, async |mut member, request| member.cluster.member_list(request).await)
            .await;
        let members = listed
            .map_err(|failure| {
                failure.hint("the cluster continues the replacement; repeat the command to follow it")
            })?
            .members;
        let is_at = |url: &str| begun.peer_urls.iter().any(|known| known == url);
        let candidates = || members.iter().filter(|member| member.id != begun.old_id);
        if !candidates().flat_map(|member| &member.peer_ur_ls).any(|url| is_at(url.trim_end_matches('/'))) {
            return Err(Failure::error(
                "the replacement was cancelled: the old member came back, or the new one was removed or moved",
            ));
        }
        let new =
            candidates().find(|member| member.peer_ur_ls.iter().all(|url| is_at(url)) && condition(member));
        if let Some(new) = new.filter(|_| candidates().count() == members.len()) {
            return Ok((new.clone(), members));
        }
        if Instant::now() >= report_at {
            report_at += PROGRESS_INTERVAL;
            eprintln!("Waiting for {what} ({} s)", began.elapsed().as_secs());
        }
        sleep(POLL_INTERVAL).await;
    }
}
