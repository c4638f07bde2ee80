//! `elect`: campaigns in a leader election, or observes one.

use super::keep_alive::{grant, keep, revoke};
use super::lock::read;
use crate::ctl::args::Word;
use crate::ctl::command::{Call, Command, Does, PLAIN};
use crate::ctl::failure::Failure;
use crate::ctl::flag::Flag;
use crate::ctl::formats::Answer;
use crate::ctl::session::{Member, Session, Times, is_passing};
use crate::signals::asked_to_stop;
use detcd_member::pb::RangeResponse;
use detcd_member::pb::v3electionpb::{CampaignRequest, LeaderRequest};
use std::pin::pin;

/// How many seconds a leader that has died stays one.
const TTL_SECS: i64 = 60;

pub(in crate::ctl) const COMMAND: Command = Command {
    name: "elect",
    takes: "[flags] NAME [VALUE]",
    about: "Campaign with VALUE and lead until Ctrl-C, or observe an election",
    flags: &[Flag::switch("listen", "Print each new leader instead of campaigning").letter('l')],
    does: Does::Work(|call| Box::pin(elect(call))),
    ..PLAIN
};

async fn elect(mut call: Call) -> Result<(), Failure> {
    let bad = |text: &str| Err(Failure::bad_arguments(text));
    let listens = call.given.is_on("listen");
    let (name, value) = match call.given.plain.as_slice() {
        [name] if listens => (name.clone(), None),
        [_] => return bad("no proposal argument but -l not set"),
        [_, _] if listens => return bad("proposal given but -l is set"),
        [name, value] => (name.clone(), Some(value.clone())),
        _ => return bad("elect takes one election name argument and an optional proposal argument"),
    };
    let mut session = Session::open(&mut call).await?;
    let Some(value) = value else { return observe(session, name).await };
    let lease = grant(&mut session, TTL_SECS).await?;
    let kept = keep(session.clone(), lease, |_| Ok(()));
    let done = tokio::select! {
        biased;
        done = lead(session.clone(), CampaignRequest { name: name.into(), lease, value: value.into() }) => done,
        gone = kept => Err(gone.err().unwrap_or_else(|| Failure::error("elect: session expired"))),
    };
    // Others can lead at once, however this ends.
    let resigned = revoke(&mut session, lease).await;
    done.and(resigned)
}

async fn lead(mut session: Session, request: CampaignRequest) -> Result<(), Failure> {
    let mut stop = pin!(asked_to_stop());
    let call = async |mut member: Member, request: CampaignRequest| member.election.campaign(request).await;
    let elected = tokio::select! {
        biased;
        _ = &mut stop => return Err(Failure::error("context canceled")),
        elected = session.ask_for_long(Times::Any, request, call) => elected?,
    };
    let found = read(&mut session, elected.leader.unwrap_or_default().key).await?;
    session.print(&Answer::Range(found, false))?;
    stop.await.map(drop).map_err(|error| Failure::error(error.to_string()))
}

async fn observe(mut session: Session, name: Word) -> Result<(), Failure> {
    let mut stop = pin!(asked_to_stop());
    loop {
        let request = LeaderRequest { name: name.clone().into() };
        let call = async |mut member: Member, request: LeaderRequest| member.election.observe(request).await;
        let mut leaders = tokio::select! {
            biased;
            _ = &mut stop => return Ok(()),
            leaders = session.ask_for_long(Times::Any, request, call) => leaders?,
        };
        loop {
            let leader = tokio::select! {
                biased;
                _ = &mut stop => return Ok(()),
                leader = leaders.message() => leader,
            };
            match leader {
                Ok(Some(leader)) => {
                    let kvs: Vec<_> = leader.kv.into_iter().collect();
                    let answer =
                        RangeResponse { header: leader.header, count: kvs.len() as i64, kvs, more: false };
                    session.print(&Answer::Range(answer, false))?;
                }
                Err(status) if is_passing(&status) => {
                    session.leave(&status).await;
                    break;
                }
                Ok(None) => return Err(Failure::error("elect: observer lost")),
                Err(status) => return Err(status.into()),
            }
        }
    }
}
