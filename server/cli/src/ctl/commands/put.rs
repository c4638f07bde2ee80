//! `put`: a key has a value from now on.

use crate::ctl::command::{Call, Command, Does, PLAIN};
use crate::ctl::failure::Failure;
use crate::ctl::flag::Flag;
use crate::ctl::formats::Answer;
use crate::ctl::go_values::number;
use crate::ctl::session::{Session, Times};
use crate::ctl::words::{Given, Word};
use detcd_member::pb::PutRequest;
use std::io::{Read, stdin};

pub(in crate::ctl) const COMMAND: Command = Command {
    name: "put",
    takes: "[flags] KEY [VALUE]",
    about: "Write a key",
    details: "Without VALUE it is all of standard input: `put KEY <FILE`. What begins with a dash is a flag, unless `--` stands \
              before it: `put KEY -- -1`.",
    flags: &[
        Flag::switch("ignore-lease", "leave the key's lease as it is"),
        Flag::switch("ignore-value", "leave the key's value as it is"),
        Flag::text("lease", "0", "a lease, by its id in hexadecimal: the key goes when it ends"),
        Flag::switch("prev-kv", "print what was there before"),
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
