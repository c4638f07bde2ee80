//! `compaction`: discards the history before a revision.

use crate::ctl::command::{Call, Command, Does, PLAIN};
use crate::ctl::failure::Failure;
use crate::ctl::flag::Flag;
use crate::ctl::go_parse::number;
use crate::ctl::output;
use crate::ctl::session::{Session, Times};
use detcd_member::pb::CompactionRequest;

pub(in crate::ctl) const COMMAND: Command = Command {
    name: "compaction",
    takes: "[flags] REVISION",
    about: "Discard the key history before a revision",
    flags: &[Flag::switch("physical", "Wait until the old versions have been removed")],
    does: Does::Work(|call| Box::pin(compact(call))),
    ..PLAIN
};

async fn compact(mut call: Call) -> Result<(), Failure> {
    let [revision] = call.given.plain.as_slice() else {
        return Err(Failure::bad_arguments("compaction command needs 1 argument"));
    };
    let revision = number(revision, 10).map_err(Failure::error)?;
    let request = CompactionRequest { revision, physical: call.given.is_on("physical") };
    let mut session = Session::open(&mut call).await?;
    session.ask(Times::Once, request, async |mut member, request| member.kv.compact(request).await).await?;
    output::line(format!("compacted revision {revision}"))
}
