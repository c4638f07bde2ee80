//! Rolls a snapshot forward to a target, into a snapshot file that `detcd restore` and etcd's tools accept.

use super::archive::{Archive, Kind};
use super::format::{Change, Manifest};
use super::log_reader::LogReader;
use super::plan::{Plan, Target, plan};
use super::snapshot::{self, temporary_file_failed};
use super::time;
use crate::remote::error::Error;
use crate::remote::progress::Progress;
use aws_lc_rs::digest::{Context, SHA256};
use detcd_embed::restore::file;
use detcd_engine::bbolt::PAGE_BYTES;
use detcd_engine::etcd_file::Rewrite;
use detcd_engine::ids::LeaseId;
use detcd_engine::membership::InitialCluster;
use detcd_engine::mvcc::{RecordHeader, RecordRef};
use std::fs::File;
use std::io::{self, BufWriter, Read, Seek, Write};
use std::path::Path;
use tempfile::NamedTempFile;

const BUFFER_BYTES: usize = 1 << 20;

pub(crate) struct Rebuilt {
    /// Removed when it is dropped.
    pub(crate) file: NamedTempFile,
    pub(crate) description: String,
    pub(super) revision: i64,
}

/// Temporary files are created in `dir`.
pub(super) async fn rebuild(archive: &Archive, target: Target, dir: &Path) -> Result<Rebuilt, Error> {
    let mut plan = plan(archive, target).await?;
    let (manifest, base) = download_newest_intact(archive, &plan.snapshots, dir).await?;
    let file = NamedTempFile::with_prefix_in("detcd-restore-", dir)
        .map_err(|error| temporary_file_failed(&error))?;
    roll_forward(archive, &manifest, base, &mut plan, file.as_file()).await?;
    check(&file, &plan).map_err(|problem| {
        Error::Fatal(format!(
            "archive {} is inconsistent at revision {}: {problem}",
            archive.location, plan.revision
        ))
    })?;
    let (Plan { revision, time_ms, .. }, location) = (plan, &archive.location);
    let description =
        format!("revision {revision} of {location} (leases and auth as of {})", time::format(time_ms));
    Ok(Rebuilt { file, description, revision })
}

async fn download_newest_intact(
    archive: &Archive,
    snapshots: &[Manifest],
    dir: &Path,
) -> Result<(Manifest, File), Error> {
    let mut snapshots = snapshots.iter().peekable();
    loop {
        let manifest = snapshots.next().expect("the last failure returns");
        let file = tempfile::tempfile_in(dir).map_err(|error| temporary_file_failed(&error))?;
        match snapshot::download(archive, manifest, &file).await {
            Err(Error::Fatal(problem)) if snapshots.peek().is_some() => {
                Progress::new().say(&format!("warning: {problem}; using the previous snapshot"));
            }
            downloaded => return downloaded.map(|()| (manifest.clone(), file)),
        }
    }
}

async fn roll_forward(
    archive: &Archive,
    manifest: &Manifest,
    base: File,
    plan: &mut Plan,
    file: &File,
) -> Result<(), Error> {
    let invalid = |problem: String| {
        archive.invalid(Kind::Snapshot, manifest.position, &format!("cannot be used: {problem}"))
    };
    let failed = |error: io::Error| temporary_file_failed(&error);
    let mut out = BufWriter::with_capacity(BUFFER_BYTES, file);
    out.write_all(&[0; 2 * PAGE_BYTES]).map_err(failed)?;
    let mut rewrite = {
        let (mut reader, _) = file::open(base).map_err(invalid)?;
        let emit = |pages: &[u8]| out.write_all(pages).map_err(|error| failed(error).to_string());
        Rewrite::begin(&mut reader, emit).map_err(|error| invalid(file::told(error)))?
    };
    let (mut log, mut progress) = (LogReader::open(archive, manifest).await?, Progress::new());
    while rewrite.revision() < plan.revision
        && let Some(segment) = log.next().await?
    {
        for (number, revision) in (segment.after_revision + 1..=plan.revision).zip(&segment.revisions) {
            if number == rewrite.revision() + 1 {
                for (sub, change) in (0..).zip(&revision.changes) {
                    out.write_all(&rewrite.push(&record(change, number, sub))).map_err(failed)?;
                }
            }
        }
        progress.update(|| format!("applying revision {} of {}", rewrite.revision(), plan.revision));
    }
    if rewrite.revision() != plan.revision {
        return Err(invalid(format!(
            "with the log it reaches revision {}, not {}",
            rewrite.revision(),
            plan.revision
        )));
    }
    let (header, rest) = rewrite.finish(std::mem::take(&mut plan.metadata), plan.compacted_revision);
    out.write_all(&rest).and_then(|()| out.flush()).and_then(|()| seal(file, &header)).map_err(failed)
}

fn record(change: &Change, mod_revision: i64, sub: u32) -> RecordRef {
    let Change { key, value, create_revision, version, lease } = change;
    let header = RecordHeader {
        create_revision: *create_revision,
        mod_revision,
        sub,
        version: *version,
        lease: LeaseId(*lease),
    };
    RecordRef::new(header, key, value)
}

/// Writes the header, and appends the checksum.
fn seal(mut file: &File, header: &[u8]) -> io::Result<()> {
    file.rewind()?;
    file.write_all(header)?;
    let (mut sha256, mut buffer) = (Context::new(&SHA256), vec![0; BUFFER_BYTES]);
    sha256.update(header);
    loop {
        match file.read(&mut buffer)? {
            0 => return file.write_all(sha256.finish().as_ref()),
            length => sha256.update(&buffer[..length]),
        }
    }
}

/// Builds the state as a restore does, and compares its hash with the one that the cluster had.
fn check(file: &NamedTempFile, plan: &Plan) -> Result<(), String> {
    let cluster = InitialCluster::new("", [vec![String::new()]]);
    let hash = file::read_paged(file.path(), true)?.into_state(&cluster)?.view().store_hash().to_le_bytes();
    match &plan.store_hash {
        Some(expected) if expected[..] != hash => {
            Err("the keys do not have the hash that the cluster reported".to_owned())
        }
        _ => Ok(()),
    }
}
