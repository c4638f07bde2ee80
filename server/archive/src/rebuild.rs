//! Rolls a snapshot forward to a target, into a snapshot file that `detcd restore` and etcd's tools accept.

use crate::archive::{Archive, Kind};
use crate::error::Error;
use crate::format::{CHECKSUM_BYTES, Change, Manifest, Position};
use crate::log_reader::LogReader;
use crate::plan::{Plan, Target, plan};
use crate::snapshot::{self, temporary_file_failed};
use detcd_engine::bbolt::{self, PAGE_BYTES, ReadError, Reader};
use detcd_engine::etcd_file::{Contents, ImportError, Rewrite};
use detcd_engine::ids::LeaseId;
use detcd_engine::membership::InitialCluster;
use detcd_engine::mvcc::{RecordHeader, RecordRef};
use sha2::{Digest, Sha256};
use std::io::{self, BufWriter, Read, Seek, SeekFrom, Write};

const BUFFER_BYTES: usize = 1 << 20;
/// Each further attempt follows a deletion by retention.
const ATTEMPTS_MAX: usize = 20;

/// Creates empty temporary files.
pub trait Scratch: Sync {
    /// An intermediate file.
    type Working: Read + Write + Seek + Send;
    /// The file that the caller gets.
    type Output: Read + Write + Seek + Send;
    /// A new intermediate file.
    fn working(&self) -> io::Result<Self::Working>;
    /// A new file for the result.
    fn output(&self) -> io::Result<Self::Output>;
}

/// A state from an archive.
#[non_exhaustive]
pub struct Rebuilt<F> {
    /// A snapshot file with its checksum.
    pub file: F,
    /// The cluster that was archived.
    pub cluster_id: u64,
    /// The revision of its keys.
    pub revision: i64,
    /// The time of its leases and auth state, if that is known.
    pub time_ms: Option<i64>,
}

/// Builds the state at `target`, and compares it with the cluster's hash if that is known.
pub async fn rebuild<S: Scratch>(
    archive: &Archive,
    target: Target,
    scratch: &S,
) -> Result<Rebuilt<S::Output>, Error> {
    for _ in 1..ATTEMPTS_MAX {
        match try_rebuild(archive, target, scratch).await {
            Err(Error::Damaged(position, _)) if has_expired(archive, position).await? => {}
            rebuilt => return rebuilt,
        }
    }
    try_rebuild(archive, target, scratch).await
}

/// Whether an object is older than all manifests. Retention deletes those first.
pub(crate) async fn has_expired(archive: &Archive, position: Position) -> Result<bool, Error> {
    Ok(archive.list_all(Kind::Manifest).await?.keys().next().is_some_and(|oldest| position < *oldest))
}

async fn try_rebuild<S: Scratch>(
    archive: &Archive,
    target: Target,
    scratch: &S,
) -> Result<Rebuilt<S::Output>, Error> {
    let mut plan = plan(archive, target).await?;
    let (manifest, base) = download_newest_intact(archive, &plan.snapshots, scratch).await?;
    let mut file = scratch.output().map_err(|error| temporary_file_failed(&error))?;
    roll_forward(archive, &manifest, base, &mut plan, &mut file).await?;
    let Plan { revision, time_ms, .. } = plan;
    check(archive, &mut file, &plan).map_err(|problem| {
        Error::Damaged(
            manifest.position,
            format!("archive {} is inconsistent at revision {revision}: {problem}", archive.location),
        )
    })?;
    Ok(Rebuilt { file, cluster_id: manifest.identity.cluster_id, revision, time_ms })
}

async fn download_newest_intact<S: Scratch>(
    archive: &Archive,
    snapshots: &[Manifest],
    scratch: &S,
) -> Result<(Manifest, S::Working), Error> {
    let (mut snapshots, failed) = (snapshots.iter().peekable(), |error| temporary_file_failed(&error));
    loop {
        let manifest = snapshots.next().expect("the last failure returns");
        let (name, mut file) =
            (archive.name(Kind::Snapshot, manifest.position), scratch.working().map_err(failed)?);
        match snapshot::download(archive, manifest, &mut file).await {
            Err(Error::Damaged(_, problem)) if snapshots.peek().is_some() => {
                archive.reporter.say(&format!("warning: {problem}; using the previous snapshot"));
                continue;
            }
            downloaded => downloaded?,
        }
        if manifest.is_encrypted {
            let mut plaintext = scratch.working().map_err(failed)?;
            file.rewind().map_err(failed)?;
            archive.identities.decrypt(&name, file, &mut plaintext)?;
            file = plaintext;
        }
        return Ok((manifest.clone(), file));
    }
}

/// The pages of a snapshot file.
struct Pages<'a, F> {
    archive: &'a Archive,
    file: F,
    read_bytes: u64,
}

impl<F: Read + Seek> bbolt::Source for Pages<'_, F> {
    type Error = io::Error;

    fn read(&mut self, offset: u64, bytes: usize) -> io::Result<Vec<u8>> {
        let mut buffer = vec![0; bytes];
        self.file.seek(SeekFrom::Start(offset))?;
        self.file.read_exact(&mut buffer)?;
        self.read_bytes += bytes as u64;
        self.archive.reporter.progress(&|| format!("rebuilding the state: {} bytes read", self.read_bytes));
        Ok(buffer)
    }
}

fn open<F: Read + Seek>(archive: &Archive, mut file: F) -> Result<Reader<Pages<'_, F>>, String> {
    let size_bytes = file.seek(SeekFrom::End(0)).map_err(|error| error.to_string())?;
    let reader = Reader::open(
        Pages { archive, file, read_bytes: 0 },
        size_bytes.saturating_sub(CHECKSUM_BYTES as u64),
    );
    reader.map_err(|error| explain(error.into()))
}

fn explain(error: ImportError<io::Error>) -> String {
    match error {
        ImportError::Read(ReadError::Source(error)) => error.to_string(),
        ImportError::Read(ReadError::Damaged(damage)) => damage.to_string(),
        ImportError::Content(problem) => problem,
    }
}

async fn roll_forward(
    archive: &Archive,
    manifest: &Manifest,
    base: impl Read + Seek,
    plan: &mut Plan,
    file: &mut (impl Read + Write + Seek),
) -> Result<(), Error> {
    let invalid = |problem: String| {
        archive.damaged(Kind::Snapshot, manifest.position, &format!("cannot be used: {problem}"))
    };
    let failed = |error: io::Error| temporary_file_failed(&error);
    let (mut out, mut write_error) = (BufWriter::with_capacity(BUFFER_BYTES, &mut *file), None);
    out.write_all(&[0; 2 * PAGE_BYTES]).map_err(failed)?;
    let emit =
        |pages: &[u8]| out.write_all(pages).map_err(|error| write_error.insert(failed(error)).to_string());
    let begun = Rewrite::begin(&mut open(archive, base).map_err(invalid)?, emit);
    let mut rewrite = begun.map_err(|error| write_error.unwrap_or_else(|| invalid(explain(error))))?;
    let mut log = LogReader::open(archive, manifest).await?;
    while rewrite.revision() < plan.revision
        && let Some(segment) = log.next_decrypted().await?
    {
        for (number, revision) in (segment.after_revision + 1..=plan.revision).zip(&segment.revisions) {
            if number == rewrite.revision() + 1 {
                for (sub, change) in (0..).zip(&revision.changes) {
                    out.write_all(&rewrite.push(&record(change, number, sub))).map_err(failed)?;
                }
            }
        }
        archive
            .reporter
            .progress(&|| format!("applying revision {} of {}", rewrite.revision(), plan.revision));
    }
    if rewrite.revision() != plan.revision {
        return Err(invalid(format!(
            "with the log it reaches revision {}, not {}",
            rewrite.revision(),
            plan.revision
        )));
    }
    let (header, rest) = rewrite.finish(std::mem::take(&mut plan.metadata), plan.compacted_revision);
    out.write_all(&rest).and_then(|()| out.flush()).map_err(failed)?;
    drop(out);
    seal(file, &header).map_err(failed)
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
fn seal(file: &mut (impl Read + Write + Seek), header: &[u8]) -> io::Result<()> {
    file.rewind()?;
    file.write_all(header)?;
    let (mut sha256, mut buffer) = (Sha256::new_with_prefix(header), vec![0; BUFFER_BYTES]);
    loop {
        match file.read(&mut buffer)? {
            0 => return file.write_all(&sha256.finalize()),
            length => sha256.update(&buffer[..length]),
        }
    }
}

/// Builds the state as a restore does, and compares its hash with the one that the cluster had.
fn check(archive: &Archive, file: impl Read + Seek, plan: &Plan) -> Result<(), String> {
    let contents = Contents::read_paged(&mut open(archive, file)?).map_err(explain)?;
    let state = contents.into_state(&InitialCluster::new("", [vec![String::new()]]))?;
    match &plan.store_hash {
        Some(expected) if expected[..] != state.view().store_hash().to_le_bytes() => {
            Err("the keys do not have the hash that the cluster reported".to_owned())
        }
        _ => Ok(()),
    }
}
