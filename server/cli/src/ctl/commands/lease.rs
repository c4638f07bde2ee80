//! `lease`: grants, renews, inspects and revokes leases.

use super::keep_alive::{keep, renew};
use crate::ctl::command::{Call, Command, Does, PLAIN};
use crate::ctl::failure::{BAD_CONNECTION, Failure};
use crate::ctl::flag::Flag;
use crate::ctl::formats::{Answer, Format};
use crate::ctl::go_parse::number;
use crate::ctl::output;
use crate::ctl::session::{Session, Times, within};
use detcd_member::pb::{LeaseGrantRequest, LeaseLeasesRequest, LeaseRevokeRequest, LeaseTimeToLiveRequest};
use tonic::Status;

pub(in crate::ctl) const COMMAND: Command = Command {
    name: "lease",
    about: "Manage leases, which delete their keys when they expire",
    does: Does::Choose(&[
        &Command {
            name: "grant",
            takes: "TTL",
            about: "Create a lease with a TTL in seconds",
            does: Does::Work(|call| Box::pin(grant(call))),
            ..PLAIN
        },
        &Command {
            name: "keep-alive",
            takes: "[flags] ID",
            about: "Renew a lease until interrupted",
            flags: &[Flag::switch("once", "Renew once and exit")],
            does: Does::Work(|call| Box::pin(keep_alive(call))),
            ..PLAIN
        },
        &Command {
            name: "list",
            about: "List all leases",
            does: Does::Work(|call| Box::pin(list(call))),
            ..PLAIN
        },
        &Command {
            name: "revoke",
            takes: "ID",
            about: "Revoke a lease and delete its keys",
            does: Does::Work(|call| Box::pin(revoke(call))),
            ..PLAIN
        },
        &Command {
            name: "timetolive",
            takes: "[flags] ID",
            about: "Print a lease's remaining TTL",
            flags: &[Flag::switch("keys", "Also list the attached keys")],
            does: Does::Work(|call| Box::pin(time_to_live(call))),
            ..PLAIN
        },
    ]),
    ..PLAIN
};

/// The lease that the only word names.
fn id(call: &Call, missing: &str) -> Result<i64, Failure> {
    let [word] = call.given.plain.as_slice() else { return Err(Failure::bad_arguments(missing)) };
    number(word, 16)
        .map_err(|why| Failure::bad_arguments(format!("bad lease ID arg ({why}), expecting ID in Hex")))
}

async fn grant(mut call: Call) -> Result<(), Failure> {
    let [word] = call.given.plain.as_slice() else {
        return Err(Failure::bad_arguments("lease grant command needs TTL argument"));
    };
    let ttl = number(word, 10).map_err(|why| Failure::bad_arguments(format!("bad TTL ({why})")))?;
    let mut session = Session::open(&mut call).await?;
    let request = LeaseGrantRequest { ttl, id: 0 };
    let answer =
        session.ask(Times::Any, request, async |mut member, request| member.lease.lease_grant(request).await);
    let answer = answer.await.map_err(|failure| failure.within("failed to grant lease (", ")"))?;
    session.print(&Answer::LeaseGranted(answer))
}

async fn revoke(mut call: Call) -> Result<(), Failure> {
    let id = id(&call, "lease revoke command needs 1 argument")?;
    let mut session = Session::open(&mut call).await?;
    let request = LeaseRevokeRequest { id };
    let answer = session
        .ask(Times::Any, request, async |mut member, request| member.lease.lease_revoke(request).await);
    let answer = answer.await.map_err(|failure| failure.within("failed to revoke lease (", ")"))?;
    session.print(&Answer::done(format!("lease {id:016x} revoked"), answer.header))
}

async fn time_to_live(mut call: Call) -> Result<(), Failure> {
    let id = id(&call, "lease timetolive command needs lease ID as argument")?;
    let mut session = Session::open(&mut call).await?;
    let keys = call.given.is_on("keys");
    let request = LeaseTimeToLiveRequest { id, keys };
    let answer = session
        .ask(Times::Any, request, async |mut member, request| member.lease.lease_time_to_live(request).await);
    let answer = answer.await.map_err(|failure| failure.code(BAD_CONNECTION))?;
    session.print(&Answer::TimeToLive(answer, keys))
}

async fn list(mut call: Call) -> Result<(), Failure> {
    let mut session = Session::open(&mut call).await?;
    let request = LeaseLeasesRequest {};
    let answer = session
        .ask(Times::Any, request, async |mut member, request| member.lease.lease_leases(request).await);
    let answer = answer.await.map_err(|failure| failure.code(BAD_CONNECTION))?;
    session.print(&Answer::Leases(answer))
}

async fn keep_alive(mut call: Call) -> Result<(), Failure> {
    let id = id(&call, "lease keep-alive command needs lease ID as argument")?;
    let mut session = Session::open(&mut call).await?;
    if call.given.is_on("once") {
        let answer_max = session.settings.answer_max;
        let answer =
            within(answer_max, renew(&mut session, id)).await.unwrap_or_else(|| Err(session.too_late()));
        let answer = answer.map_err(|failure| failure.code(BAD_CONNECTION))?;
        if answer.ttl <= 0 {
            let gone = Failure::from(Status::not_found("etcdserver: requested lease not found"));
            return Err(gone.code(BAD_CONNECTION));
        }
        return session.print(&Answer::LeaseKept(answer));
    }
    keep(session.clone(), id, |answer| session.print(&Answer::LeaseKept(answer))).await?;
    match session.settings.format {
        Format::Simple => output::line(format!("lease {id:016x} expired or revoked.")),
        _ => Ok(()),
    }
}
