//! `lock`: holds a distributed lock until a signal arrives or a child process exits.

use super::keep_alive::{grant, keep, revoke};
use crate::ctl::args::Word;
use crate::ctl::child;
use crate::ctl::command::{Call, Command, Does, PLAIN};
use crate::ctl::failure::Failure;
use crate::ctl::flag::{Flag, Kind};
use crate::ctl::formats::Answer;
use crate::ctl::session::{Member, Session, Times};
use crate::signals::asked_to_stop;
use bytes::Bytes;
use detcd_member::pb::v3lockpb::{LockRequest, LockResponse};
use detcd_member::pb::{RangeRequest, RangeResponse};
use std::pin::pin;

pub(in crate::ctl) const COMMAND: Command = Command {
    name: "lock",
    takes: "[flags] NAME [-- PROGRAM...]",
    about: "Acquire a lock and hold it until Ctrl-C or until PROGRAM exits",
    details: "PROGRAM receives the lock's key in ETCD_LOCK_KEY and its revision in ETCD_LOCK_REV, and determines the exit code.\n\
              If this process dies, the lock is released after --ttl seconds.",
    flags: &[Flag::new(Kind::Number, "ttl", "10", "TTL of the lock's lease, in seconds")],
    does: Does::Work(|call| Box::pin(lock(call))),
    ..PLAIN
};

async fn lock(mut call: Call) -> Result<(), Failure> {
    let Some((name, program)) =
        call.given.plain.split_first().map(|(name, program)| (name.clone(), program.to_vec()))
    else {
        let text = "lock takes a lock name argument and an optional command to execute";
        return Err(Failure::bad_arguments(text));
    };
    let mut session = Session::open(&mut call).await?;
    let lease = grant(&mut session, call.given.number("ttl")).await?;
    let mut kept = pin!(keep(session.clone(), lease, |_| Ok(())));
    let held = tokio::select! {
        biased;
        held = hold(session.clone(), name, lease, program.is_empty()) => held,
        gone = &mut kept => Err(gone.err().unwrap_or_else(|| Failure::error("session expired"))),
    };
    let done = match held {
        Ok(held) if !program.is_empty() => run(&program, held, kept).await,
        held => held.map(drop),
    };
    // With it goes the key, so the lock is free at once, however this ends.
    let freed = revoke(&mut session, lease).await;
    done.and(freed)
}

/// Waits for the lock; and then for a signal, where that is to end it.
async fn hold(
    mut session: Session,
    name: Word,
    lease: i64,
    until_signal: bool,
) -> Result<LockResponse, Failure> {
    let mut stop = pin!(asked_to_stop());
    let request = LockRequest { name: name.into(), lease };
    let held = tokio::select! {
        biased;
        _ = &mut stop => return Err(Failure::error("context canceled")),
        held = session.ask_for_long(Times::Any, request, async |mut member, request| member.lock.lock(request).await) => held?,
    };
    if until_signal {
        let found = read(&mut session, held.key.clone()).await?;
        if found.kvs.is_empty() {
            return Err(Failure::error("lock lost on init"));
        }
        session.print(&Answer::Range(found, false))?;
        stop.await.map_err(|error| Failure::error(error.to_string()))?;
    }
    Ok(held)
}

/// Runs the program to its end, even where its lease is gone before: to give the lock back any earlier would let another one in
/// beside it. Ctrl-C reaches the program, too, and does not end this process.
async fn run(
    program: &[Word],
    held: LockResponse,
    kept: impl Future<Output = Result<(), Failure>>,
) -> Result<(), Failure> {
    let revision = held.header.unwrap_or_default().revision.to_string().into_bytes();
    let variables = vec![("ETCD_LOCK_KEY", held.key.to_vec()), ("ETCD_LOCK_REV", revision)];
    let mut ended = pin!(child::run(program, variables));
    let gone = tokio::select! {
        biased;
        done = &mut ended => return done,
        gone = kept => gone,
    };
    let why =
        gone.err().map_or_else(|| "its lease expired or was revoked".to_owned(), |failure| failure.text);
    eprintln!(
        "Warning: the lock may be lost and held by another client while the program is still running: {why}"
    );
    ended.await
}

/// A key as it is now.
pub(super) async fn read(session: &mut Session, key: Bytes) -> Result<RangeResponse, Failure> {
    let request = RangeRequest { key, ..RangeRequest::default() };
    session.ask(Times::Any, request, async |mut member: Member, request| member.kv.range(request).await).await
}
