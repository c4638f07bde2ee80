//! `watch`: prints events, and optionally runs a program for each.

use super::txn_parser::split;
use crate::ctl::args::{Given, Stop, Word, parse};
use crate::ctl::child;
use crate::ctl::command::{Call, Command, Does, PLAIN};
use crate::ctl::failure::{BAD_CONNECTION, ERROR, Failure, INTERRUPTED, INVALID_INPUT};
use crate::ctl::flag::Flag;
use crate::ctl::formats::Answer;
use crate::ctl::go_format::{quoted, quoted_list};
use crate::ctl::key_range::end_of_prefix;
use crate::ctl::output;
use crate::ctl::resumable_watch::Watching;
use crate::ctl::session::Session;
use detcd_member::pb::{ResponseHeader, WatchCreateRequest, WatchResponse};
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use std::io::{BufRead, stdin};
use std::os::unix::ffi::OsStringExt;
use tokio::sync::mpsc;

pub(in crate::ctl) const COMMAND: Command = Command {
    name: "watch",
    takes: "[flags] [KEY [RANGE_END]] [-- PROGRAM...]",
    about: "Stream the changes to a key, or to the range [KEY, RANGE_END)",
    details: "PROGRAM runs for each event, with ETCD_WATCH_EVENT_TYPE, ETCD_WATCH_KEY, ETCD_WATCH_VALUE and ETCD_WATCH_REVISION set.\n\
              Without KEY, the range comes from ETCDCTL_WATCH_KEY and ETCDCTL_WATCH_RANGE_END.",
    flags: &[
        Flag::switch(
            "interactive",
            "Read commands from standard input: `watch ...` adds a watch, `progress` requests the current revision",
        )
        .letter('i'),
        Flag::switch("prefix", "Watch all keys that start with KEY"),
        Flag::switch("prev-kv", "Also print the previous key and value"),
        Flag::switch("progress-notify", "Periodically print the member's current revision"),
        Flag::number("rev", "Revision to start from (0: new events only)"),
    ],
    does: Does::Work(|call| Box::pin(watch(call))),
    ..PLAIN
};

async fn watch(mut call: Call) -> Result<(), Failure> {
    let [key, range_end] = ["ETCDCTL_WATCH_KEY", "ETCDCTL_WATCH_RANGE_END"]
        .map(|name| std::env::var_os(name).unwrap_or_default().into_vec());
    if key.is_empty() && !range_end.is_empty() {
        let text =
            format!("ETCDCTL_WATCH_KEY is empty but got ETCDCTL_WATCH_RANGE_END={}", quoted(&range_end));
        return Err(Failure::bad_arguments(text));
    }
    let of_variables: Vec<Word> = [key, range_end].into_iter().filter(|word| !word.is_empty()).collect();
    if call.given.is_on("interactive") {
        let session = Session::open(&mut call).await?;
        return read_lines(&session, &call.given, &of_variables).await;
    }
    let (keys, program) = wanted(&call.given, &of_variables)?;
    let session = Session::open(&mut call).await?;
    let (watching, _) = Watching::new(session.clone(), request(&call.given, &keys)?);
    follow(session, watching, program).await
}

/// Which keys, and what is run for each event.
fn wanted(given: &Given, of_variables: &[Word]) -> Result<(Vec<Word>, Vec<Word>), Failure> {
    let bad = |more: &str| Err(Failure::bad_arguments(format!("bad number of arguments{more}")));
    let (keys, program) = given.plain.split_at(given.before_dashes.unwrap_or(given.plain.len()));
    if given.before_dashes.is_some() && program.is_empty() {
        return bad(" (found separator --, but no commands)");
    }
    match (keys, of_variables) {
        ([], []) => bad(""),
        (keys, []) => Ok((keys.to_vec(), program.to_vec())),
        ([], keys) => Ok((keys.to_vec(), program.to_vec())),
        _ => bad(" (found conflicting environment key)"),
    }
}

fn request(given: &Given, keys: &[Word]) -> Result<WatchCreateRequest, Failure> {
    let range_end = match keys {
        [_, _] if given.is_on("prefix") => {
            return Err(Failure::bad_arguments("`range_end` and `--prefix` are mutually exclusive"));
        }
        [_, end] => end.clone(),
        [key, ..] if given.is_on("prefix") => end_of_prefix(key),
        _ => Word::new(),
    };
    // All keys begin with nothing.
    let key = if keys[0].is_empty() && !range_end.is_empty() { b"\0".to_vec() } else { keys[0].clone() };
    Ok(WatchCreateRequest {
        key: key.into(),
        range_end: range_end.into(),
        start_revision: given.number("rev").max(0),
        progress_notify: given.is_on("progress-notify"),
        prev_kv: given.is_on("prev-kv"),
        ..WatchCreateRequest::default()
    })
}

/// Prints what comes until the member ends it.
async fn follow(session: Session, mut watching: Watching, program: Vec<Word>) -> Result<(), Failure> {
    watching.needs_leader = true;
    let ended = || Failure::new(INTERRUPTED, "watch is canceled by the server");
    loop {
        let answer = match watching.next().await {
            Ok(answer) => answer,
            Err(failure) if failure.code != ERROR => return Err(failure),
            Err(failure) => {
                eprintln!("watch was canceled ({})", failure.text);
                session.print(&refused())?;
                return Err(ended().hint(failure.hint));
            }
        };
        if answer.canceled {
            eprintln!("watch was canceled ({})", reason(&answer));
        }
        let revision = answer.header.unwrap_or_default().revision;
        if answer.events.is_empty() && !answer.canceled && revision != 0 {
            output::line(format!("progress notify: {revision}"))?;
        }
        let (is_canceled, events) = (answer.canceled, answer.events.clone());
        let is_refused = is_canceled && answer.created;
        session.print(&if is_refused { refused() } else { Answer::Watch(answer) })?;
        if is_canceled {
            return Err(ended());
        }
        for event in events.iter().map(detcd_member::wire::Event::decoded).filter(|_| !program.is_empty()) {
            let (kind, pair) = (if event.kind == 0 { "PUT" } else { "DELETE" }, event.kv.unwrap_or_default());
            let variables = vec![
                ("ETCD_WATCH_REVISION", revision.to_string().into_bytes()),
                ("ETCD_WATCH_EVENT_TYPE", quoted(kind.as_bytes()).into_bytes()),
                ("ETCD_WATCH_KEY", quoted(pair.key()).into_bytes()),
                ("ETCD_WATCH_VALUE", quoted(pair.value()).into_bytes()),
            ];
            if let Err(failure) = child::run(&program, variables).await {
                eprintln!("command {} error ({})", quoted_list(&program), failure.text);
                return Err(Failure::silent(ERROR));
            }
        }
    }
}

/// What Go's client knows of a watch that was never made: that it is over.
fn refused() -> Answer {
    let header = Some(ResponseHeader::default());
    Answer::Watch(WatchResponse { header, canceled: true, ..WatchResponse::default() })
}

fn reason(answer: &WatchResponse) -> &str {
    match answer.cancel_reason.as_str() {
        _ if answer.compact_revision != 0 => "etcdserver: mvcc: required revision has been compacted",
        "" => "etcdserver: mvcc: required revision is a future revision",
        reason => reason,
    }
}

/// Each line begins a watch, or asks all of them how far they are.
async fn read_lines(session: &Session, outer: &Given, of_variables: &[Word]) -> Result<(), Failure> {
    let (lines, mut read) = mpsc::unbounded_channel();
    std::thread::spawn(move || {
        for line in stdin().lock().split(b'\n') {
            // Nobody listens any more, or nothing can be read.
            if line.ok().and_then(|line| lines.send(line).ok()).is_none() {
                return;
            }
        }
    });
    let (mut watches, mut questions) = (FuturesUnordered::new(), Vec::new());
    let ended_for_all = |failure: &Failure| failure.text.is_empty() || failure.code == BAD_CONNECTION;
    loop {
        let line = tokio::select! {
            biased;
            line = read.recv() => line,
            Some(ended) = watches.next() => match ended {
                // A program has failed, nobody reads what is printed, or no member takes these flags.
                Err(failure) if ended_for_all(&failure) => return Err(failure),
                _ => continue,
            },
        };
        let Some(line) = line else {
            return Err(Failure::new(INVALID_INPUT, "error reading watch request line: EOF"));
        };
        let (words, shown) = (split(&line)?, String::from_utf8_lossy(&line));
        match words.first().map(Vec::as_slice) {
            None => eprintln!("Invalid command: {shown} (watch and progress supported)"),
            Some(b"progress") => questions.retain(|ask: &mpsc::UnboundedSender<()>| ask.send(()).is_ok()),
            Some(b"watch") if words.len() < 2 && of_variables.is_empty() => {
                eprintln!("Invalid command {shown} (command type or key is not provided)");
            }
            Some(b"watch") => {
                let mut given =
                    parse(words[1..].to_vec(), outer.flags.clone()).map_err(|stop| match stop {
                        Stop::HelpWanted => Failure::bad_arguments("pflag: help requested"),
                        Stop::Wrong(text) => Failure::bad_arguments(text),
                    })?;
                if outer.is_on("progress-notify") && !given.has("progress-notify") {
                    let flag = COMMAND.flags.iter().find(|flag| flag.name == "progress-notify");
                    given.set(flag.expect("it is one of these"), b"true".to_vec()).expect("it can be true");
                }
                let (keys, program) = wanted(&given, of_variables)?;
                match request(&given, &keys) {
                    Ok(request) => {
                        let (watching, ask) = Watching::new(session.clone(), request);
                        questions.push(ask);
                        watches.push(follow(session.clone(), watching, program));
                    }
                    Err(failure) => eprintln!("Invalid command {shown} ({})", failure.text),
                }
            }
            Some(_) => eprintln!("Invalid command {shown} (only support watch)"),
        }
    }
}
