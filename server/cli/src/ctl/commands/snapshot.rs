//! `snapshot save`: downloads a member's snapshot and renames it into place when complete.

use crate::ctl::command::{Call, Command, Does, PLAIN};
use crate::ctl::failure::{Failure, INTERRUPTED};
use crate::ctl::go_format::system_error;
use crate::ctl::output;
use crate::ctl::session::{Member, Session, Times, within};
use detcd_embed::status_line;
use detcd_member::disk::durable;
use detcd_member::pb::SnapshotRequest;
use std::fs;
use std::io::Write;

/// What stands behind whole pages, each of which is a multiple of that.
const CHECKSUM_BYTES: u64 = 32;
const SECTOR_BYTES: u64 = 512;

pub(in crate::ctl) const COMMAND: Command = Command {
    name: "snapshot",
    about: "Back up a running member, and inspect or restore the file",
    does: Does::Choose(&[
        &Command {
            name: "save",
            takes: "FILE",
            about: "Save a snapshot to a file",
            details: "Inspect it with `detcd util snapshot status FILE`, and restore it with `detcd restore FILE`.",
            does: Does::Work(|call| Box::pin(save(call))),
            ..PLAIN
        },
        // etcdctl had these up to 3.5.
        &Command { is_extension: true, ..super::offline::RESTORE },
        &Command { is_extension: true, ..super::offline::STATUS },
    ]),
    ..PLAIN
};

async fn save(mut call: Call) -> Result<(), Failure> {
    let [path] = call.given.plain.as_slice() else {
        return Err(Failure::bad_arguments("snapshot save expects one argument <filename>"));
    };
    let path = String::from_utf8_lossy(path).into_owned();
    let mut session = Session::open(&mut call).await?;
    let [_] = session.settings.endpoints.as_slice() else {
        let endpoints = session.settings.endpoints.join(" ");
        let text = format!("snapshot must be requested to one selected node, not multiple [{endpoints}]");
        return Err(Failure::new(INTERRUPTED, text).hint("pass a single endpoint in --endpoints"));
    };
    let part = format!("{path}.part");
    // It takes as long as it takes, unless a time is given.
    let saved = match call.given.has("command-timeout") {
        false => write(&mut session, &part).await,
        true => within(session.settings.answer_max, write(&mut session, &part))
            .await
            .unwrap_or_else(|| Err(session.too_late())),
    };
    let renamed = saved.and_then(|version| match durable::rename(part.as_ref(), path.as_ref()) {
        Ok(()) => Ok(version),
        Err(error) => {
            let why = system_error(&error);
            Err(Failure::error(format!("could not rename {part} to {path} (rename {part} {path}: {why})")))
        }
    });
    let version = renamed.map_err(|failure| {
        // It may never have been made.
        drop(fs::remove_file(&part));
        failure.code(INTERRUPTED)
    })?;
    output::line(format!("Snapshot saved at {path}"))?;
    if version.is_empty() { Ok(()) } else { output::line(format!("Server version {version}")) }
}

/// Writes all of it and has it on the disk; the version of who sent it.
async fn write(session: &mut Session, part: &str) -> Result<String, Failure> {
    let mut file = durable::stage(part.as_ref()).map_err(|error| {
        Failure::error(format!("could not open {part} (open {part}: {})", system_error(&error)))
    })?;
    let call =
        async |mut member: Member, request: SnapshotRequest| member.maintenance.snapshot(request).await;
    let mut pieces = session.ask_for_long(Times::Any, SnapshotRequest {}, call).await?;
    let (mut length, mut version, progress) = (0, String::new(), status_line::bytes("saving", 0));
    let failed = |error: std::io::Error| {
        Failure::error(format!("could not write snapshot: write {part}: {}", system_error(&error)))
    };
    while let Some(piece) = pieces.message().await? {
        file.write_all(&piece.blob).map_err(failed)?;
        length += piece.blob.len() as u64;
        progress.update(|state| {
            state.set_len(length + piece.remaining_bytes);
            state.set_pos(length);
        });
        version = piece.version;
    }
    if length % SECTOR_BYTES != CHECKSUM_BYTES {
        return Err(Failure::error(format!("sha256 checksum not found [bytes: {length}]")));
    }
    file.sync_all()
        .map_err(|error| Failure::error(format!("could not fsync snapshot: {}", system_error(&error))))?;
    Ok(version)
}
