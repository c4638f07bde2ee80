//! `put`: writes a key.

use crate::ctl::args::{Given, Word};
use crate::ctl::command::{Call, Command, Does, PLAIN};
use crate::ctl::failure::Failure;
use crate::ctl::flag::Flag;
use crate::ctl::formats::Answer;
use crate::ctl::go_parse::number;
use crate::ctl::session::{Session, Times};
use detcd_member::pb::PutRequest;
use std::io::{Read, stdin};

pub(in crate::ctl) const COMMAND: Command = Command {
    name: "put",
    takes: "[flags] KEY [VALUE]",
    about: "Write a key",
    details: "Without VALUE, the value is read from standard input: `put KEY <FILE`.\n\
              Put `--` before a key or value that starts with a dash: `put KEY -- -1`.",
    flags: &[
        Flag::switch("ignore-lease", "Keep the key's current lease"),
        Flag::switch("ignore-value", "Keep the key's current value"),
        Flag::text("lease", "0", "Attach the key to the lease with this hexadecimal ID"),
        Flag::switch("prev-kv", "Print the previous key and value"),
    ],
    does: Does::Work(|call| Box::pin(put(call))),
    ..PLAIN
};

async fn put(mut call: Call) -> Result<(), Failure> {
    let request = request(&call.given)?;
    let mut session = Session::open(&mut call).await?;
    let answer =
        session.ask(Times::Once, request, async |mut member, request| member.kv.put(request).await).await?;
    session.print(&Answer::Put(answer))
}

/// What is to be written.
pub(super) fn request(given: &Given) -> Result<PutRequest, Failure> {
    let missing =
        || Failure::bad_arguments("put command needs 1 argument and input from stdin or 2 arguments");
    let key = given.plain.first().ok_or_else(missing)?.clone();
    let ignore_value = given.is_on("ignore-value");
    let value = match given.plain.get(1) {
        Some(_) if ignore_value => {
            return Err(Failure::bad_arguments(
                "put command needs only 1 argument when 'ignore-value' is set",
            ));
        }
        Some(value) => value.clone(),
        None if ignore_value => Word::new(),
        None => all_of_input().ok_or_else(missing)?,
    };
    let lease = number(&given.bytes("lease"), 16);
    let lease =
        lease.map_err(|why| Failure::bad_arguments(format!("bad lease ID ({why}), expecting ID in Hex")))?;
    Ok(PutRequest {
        key: key.into(),
        value: value.into(),
        lease,
        prev_kv: given.is_on("prev-kv"),
        ignore_value,
        ignore_lease: given.is_on("ignore-lease"),
    })
}

fn all_of_input() -> Option<Word> {
    let mut value = Word::new();
    stdin().read_to_end(&mut value).ok()?;
    (!value.is_empty()).then_some(value)
}
