//! `del`: deletes a key or a range.

use crate::ctl::args::Given;
use crate::ctl::command::{Call, Command, Does, PLAIN};
use crate::ctl::failure::Failure;
use crate::ctl::flag::Flag;
use crate::ctl::formats::Answer;
use crate::ctl::go_format::quoted;
use crate::ctl::key_range::range;
use crate::ctl::session::{Session, Times};
use detcd_member::pb::DeleteRangeRequest;
use std::time::Duration;

/// To think again, before a range goes.
const PAUSE: Duration = Duration::from_secs(2);

pub(in crate::ctl) const COMMAND: Command = Command {
    name: "del",
    takes: "[flags] KEY [RANGE_END]",
    about: "Delete a key, or the range [KEY, RANGE_END)",
    flags: &[
        Flag::switch("from-key", "Delete KEY and all keys after it"),
        Flag::switch("prefix", "Delete all keys that start with KEY"),
        Flag::switch("prev-kv", "Print the deleted keys and values"),
        Flag::switch("range", "Skip the two-second warning before deleting a range"),
    ],
    does: Does::Work(|call| Box::pin(del(call))),
    ..PLAIN
};

async fn del(mut call: Call) -> Result<(), Failure> {
    let request = request(&call.given)?;
    let mut session = Session::open(&mut call).await?;
    let answer =
        session.ask(Times::Once, request, async |mut member, request| member.kv.delete_range(request).await);
    let answer = Answer::Deleted(answer.await?);
    session.print(&answer)
}

/// What is to go.
pub(super) fn request(given: &Given) -> Result<DeleteRangeRequest, Failure> {
    if given.plain.is_empty() || given.plain.len() > 2 {
        let text = "del command needs one argument as key and an optional argument as range_end";
        return Err(Failure::bad_arguments(text));
    }
    let (key, range_end) = range(given)?;
    if given.plain.len() == 2 && !given.is_on("range") {
        eprintln!(
            "Warning: Keys between {} and {} will be deleted. Please interrupt the command within next 2 seconds to cancel. \
             You can provide `--range` flag to avoid the delay.",
            quoted(&key),
            quoted(&range_end)
        );
        std::thread::sleep(PAUSE);
    }
    Ok(DeleteRangeRequest { key: key.into(), range_end: range_end.into(), prev_kv: given.is_on("prev-kv") })
}
