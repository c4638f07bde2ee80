//! `txn`: reads a transaction from standard input and executes it.

use super::txn_parser::{condition, operation};
use crate::ctl::command::{Call, Command, Does, PLAIN};
use crate::ctl::failure::{Failure, INVALID_INPUT};
use crate::ctl::flag::Flag;
use crate::ctl::formats::Answer;
use crate::ctl::output;
use crate::ctl::session::{Session, Times};
use detcd_member::pb::{RequestOp, TxnRequest};
use std::io::{BufRead, stdin};

pub(in crate::ctl) const COMMAND: Command = Command {
    name: "txn",
    takes: "[flags]",
    about: "Execute a conditional transaction read from standard input",
    details: r#"The input has three blocks, each ended by an empty line: comparisons, the requests to run if all of them are true,
and the requests to run otherwise.

  mod("key1") > "0"

  put key1 "updated"

  put key1 "created"
  get key2 --prefix

A comparison tests create, mod, version, value or lease of a key with =, !=, < or >."#,
    flags: &[Flag::switch("interactive", "Prompt for each block").letter('i')],
    does: Does::Work(|call| Box::pin(txn(call))),
    ..PLAIN
};

async fn txn(mut call: Call) -> Result<(), Failure> {
    if !call.given.plain.is_empty() {
        return Err(Failure::bad_arguments("txn command does not accept argument"));
    }
    let mut session = Session::open(&mut call).await?;
    let is_interactive = call.given.is_on("interactive");
    let say = |what: &str| if is_interactive { output::line(what) } else { Ok(()) };
    let do_it = |line: &[u8]| Ok(RequestOp { request: Some(operation(line)?) });
    say("compares:")?;
    let compare = block(condition)?;
    say("success requests (get, put, del):")?;
    let success = block(do_it)?;
    say("failure requests (get, put, del):")?;
    let failure = block(do_it)?;
    let request = TxnRequest { compare, success, failure };
    let answer =
        session.ask(Times::Once, request, async |mut member, request| member.kv.txn(request).await).await?;
    session.print(&Answer::Txn(answer))
}

/// Lines until an empty one.
fn block<T>(read: impl Fn(&[u8]) -> Result<T, Failure>) -> Result<Vec<T>, Failure> {
    let mut found = Vec::new();
    loop {
        let mut line = Vec::new();
        let length = stdin().lock().read_until(b'\n', &mut line);
        length.map_err(|error| Failure::new(INVALID_INPUT, error.to_string()))?;
        if !line.ends_with(b"\n") {
            let hint = "end each of the three blocks with an empty line";
            return Err(Failure::new(INVALID_INPUT, "EOF").hint(hint));
        }
        match line.trim_ascii() {
            b"" => return Ok(found),
            line => found.push(read(line)?),
        }
    }
}
