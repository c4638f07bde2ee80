//! `detcd backup`: a continuous archive of a cluster, and point-in-time restore from it.
//!
//! An archive consists of *chains*. A chain is an unbroken log of *segments*, with snapshots that point into it. A new chain
//! begins only if the cluster compacted changes before they were archived. Most segments end in a *cut*: a consistent sample
//! of the time, the leases and the auth state. docs/data-format.md specifies the objects.
//!
//! `archiver` appends to an archive, and `retention` trims it. `plan` finds the state for a revision or time, and `rebuild`
//! writes that state as an ordinary snapshot file.

mod archive;
mod archiver;
mod arguments;
mod format;
mod inspect;
mod log_reader;
mod log_writer;
mod metrics;
mod plan;
mod rebuild;
mod retention;
mod sampler;
mod snapshot;
mod time;

pub(crate) use arguments::{Source, source_flags};
pub(crate) use rebuild::Rebuilt;

use crate::remote::error::Error;
use crate::subcommand;
use archive::Archive;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

/// Runs `detcd backup` with the arguments after its name.
pub(crate) fn run(arguments: impl Iterator<Item = String>) -> ExitCode {
    let mut arguments = arguments.peekable();
    match arguments.next_if(|word| ["list", "verify", "export"].contains(&word.as_str())).as_deref() {
        Some("list") => {
            subcommand::run(arguments::list(), arguments, arguments::report, |(location, is_json)| {
                block_on(async { inspect::list(&Archive::open(&location)?, is_json).await })
            })
        }
        Some("verify") => {
            subcommand::run(arguments::verify(), arguments, arguments::report, |(location, is_json)| {
                block_on(async { inspect::verify(&Archive::open(&location)?, is_json).await })
            })
        }
        Some(_) => subcommand::run(arguments::export(), arguments, arguments::export_to, export),
        None => subcommand::run(arguments::archive(), arguments, arguments::settings, |settings| {
            block_on(archiver::run(settings))
        }),
    }
}

/// Writes the requested state to a temporary snapshot file in `dir`.
pub(crate) fn rebuild(source: &Source, dir: &Path) -> Result<Rebuilt, String> {
    let rebuilt =
        block_on(async { rebuild::rebuild(&Archive::open(&source.location)?, source.target, dir).await });
    rebuilt.map_err(|error| format!("{error}; nothing was written"))
}

fn export((source, path): (Source, PathBuf)) -> Result<String, String> {
    if path.exists() {
        return Err(format!("{} already exists; choose another name", path.display()));
    }
    let dir = path.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let Rebuilt { file, description, .. } = rebuild(&source, dir)?;
    let saved = file.as_file().sync_all().and_then(|()| Ok(file.persist_noclobber(&path)?));
    saved.map_err(|error| format!("cannot write {}: {error}", path.display()))?;
    Ok(format!("exported {description} to {}", path.display()))
}

fn block_on<T>(work: impl Future<Output = Result<T, Error>>) -> Result<T, String> {
    // The worker checksums and uploads snapshots, so that they do not delay the log.
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build();
    let runtime = runtime.map_err(|error| format!("failed to start a runtime: {error}"))?;
    runtime.block_on(work).map_err(|error| error.to_string())
}
