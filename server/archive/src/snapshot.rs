//! Streams snapshots from the cluster to the archive and back, and verifies their checksums on the way.

use crate::archive::{Archive, Kind};
use crate::encryption::{Encryption, Recipients};
use crate::error::Error;
use crate::format::{CHECKSUM_BYTES, Manifest, Position};
use crate::host::in_time;
use crate::source::{Connection, Snapshot};
use crate::storage::Upload;
use bytes::{Bytes, BytesMut};
use futures_util::stream::{self, BoxStream};
use futures_util::{StreamExt, TryStreamExt};
use sha2::{Digest, Sha256};
use std::io::Write;

const READ_BYTES: u64 = 8 << 20;
/// A smaller transfer shows no progress, which keeps routine work out of the archiver's log.
const QUIET_BYTES: u64 = 16 << 20;
const CONCURRENT_PARTS: usize = 3;
/// S3 allows 10,000.
const PARTS_MAX: u64 = 9000;

/// Computes the checksum that a manifest has.
struct Hasher {
    sha256: Sha256,
    /// A snapshot file ends with the SHA-256 of its other bytes. Ciphertext has no such trailer.
    trailer_bytes: usize,
    tail: Vec<u8>,
    size_bytes: u64,
}

impl Hasher {
    fn new(is_encrypted: bool) -> Hasher {
        let trailer_bytes = if is_encrypted { 0 } else { CHECKSUM_BYTES };
        Hasher { sha256: Sha256::new(), trailer_bytes, tail: Vec::new(), size_bytes: 0 }
    }

    fn update(&mut self, bytes: &[u8]) {
        self.size_bytes += bytes.len() as u64;
        self.tail.extend_from_slice(bytes);
        let hashed = self.tail.len().saturating_sub(self.trailer_bytes);
        self.sha256.update(&self.tail[..hashed]);
        self.tail.drain(..hashed);
    }

    /// `None` if the trailer is wrong.
    fn finish(&self) -> Option<Vec<u8>> {
        let checksum = self.sha256.clone().finalize().to_vec();
        (self.trailer_bytes == 0 || checksum == self.tail).then_some(checksum)
    }
}

/// Cuts a snapshot into the parts that are stored.
struct Parts<'a> {
    archive: &'a Archive,
    /// `None` after the last one.
    chunks: Option<BoxStream<'static, Result<Bytes, Error>>>,
    part_bytes: usize,
    buffer: BytesMut,
    plaintext: Hasher,
    encryption: Option<Encryption>,
    /// `None` without encryption.
    ciphertext: Option<Hasher>,
}

impl Parts<'_> {
    async fn next(&mut self) -> Result<Option<Bytes>, Error> {
        while self.buffer.len() < self.part_bytes
            && let Some(chunks) = &mut self.chunks
        {
            let chunk = in_time(&*self.archive.clock, chunks.try_next()).await?;
            let stored = match chunk {
                Some(chunk) => {
                    self.plaintext.update(&chunk);
                    self.encryption
                        .as_mut()
                        .map(|encryption| encryption.update(&chunk).into())
                        .unwrap_or(chunk)
                }
                None if self.plaintext.finish().is_none() => {
                    return Err(Error::Transient(
                        "the cluster sent a snapshot with a wrong checksum".to_owned(),
                    ));
                }
                None => {
                    self.chunks = None;
                    self.encryption.take().map(Encryption::finish).unwrap_or_default().into()
                }
            };
            self.ciphertext.iter_mut().for_each(|hasher| hasher.update(&stored));
            self.buffer.extend_from_slice(&stored);
        }
        Ok(Some(self.buffer.split_to(self.part_bytes.min(self.buffer.len())).freeze())
            .filter(|part| !part.is_empty()))
    }
}

/// Returns a manifest that describes only the file. `announced_bytes` gets its approximate size, also if the upload fails.
pub(crate) async fn upload(
    archive: &Archive,
    connection: &dyn Connection,
    position: Position,
    (recipients, part_bytes): (Option<&Recipients>, u64),
    announced_bytes: &mut u64,
) -> Result<Manifest, Error> {
    let Snapshot { size_bytes, chunks } = in_time(&*archive.clock, connection.snapshot()).await?;
    *announced_bytes = size_bytes;
    let path = Kind::Snapshot.path(position);
    let upload = archive.with_retries(|| archive.storage.upload(&path)).await;
    let upload = upload.map_err(|error| archive.write_failed(Kind::Snapshot, position, error))?;
    let parts = Parts {
        archive,
        chunks: Some(chunks),
        part_bytes: part_bytes.max(size_bytes / PARTS_MAX) as usize,
        buffer: BytesMut::new(),
        plaintext: Hasher::new(false),
        encryption: recipients.map(Recipients::begin),
        ciphertext: recipients.map(|_| Hasher::new(true)),
    };
    let uploaded = send(parts, &*upload, position, size_bytes).await;
    if uploaded.is_err() {
        upload.abort().await;
    }
    uploaded
}

async fn send(
    mut parts: Parts<'_>,
    upload: &dyn Upload,
    position: Position,
    size_bytes: u64,
) -> Result<Manifest, Error> {
    let (archive, part_bytes) = (parts.archive, parts.part_bytes as u64);
    let failed = |error| archive.write_failed(Kind::Snapshot, position, error);
    let numbered = stream::try_unfold((&mut parts, 0), |(parts, index)| async move {
        Ok(parts.next().await?.map(|part| ((index, part), (parts, index + 1))))
    });
    let sent = numbered.boxed().try_for_each_concurrent(
        CONCURRENT_PARTS,
        |(index, part): (usize, Bytes)| async move {
            let offset = index as u64 * part_bytes;
            archive.with_retries(|| upload.put_part(index, offset, part.clone())).await.map_err(failed)?;
            if offset >= QUIET_BYTES {
                archive.reporter.progress(&|| format!("writing a snapshot: {offset} of {size_bytes} bytes"));
            }
            Ok(())
        },
    );
    sent.await?;
    let stored = parts.ciphertext.as_ref().unwrap_or(&parts.plaintext);
    let manifest = Manifest {
        position,
        snapshot_bytes: stored.size_bytes,
        snapshot_checksum: stored.finish().expect("the last part checked the trailer"),
        is_encrypted: parts.ciphertext.is_some(),
        ..Manifest::default()
    };
    match archive.with_retries(|| upload.complete()).await {
        // An attempt whose response was lost may have completed it.
        Err(error) if download(archive, &manifest, std::io::sink()).await.is_err() => Err(failed(error)),
        _ => Ok(manifest),
    }
}

/// Copies a snapshot to `out` as it is stored. What was written is valid only if this succeeds.
pub(crate) async fn download(
    archive: &Archive,
    manifest: &Manifest,
    mut out: impl Write,
) -> Result<(), Error> {
    let (position, size_bytes) = (manifest.position, manifest.snapshot_bytes);
    let damaged = |problem: &str| archive.damaged(Kind::Snapshot, position, problem);
    match archive.list(Kind::Snapshot, position).await?.get(&position).map(|object| object.size_bytes) {
        None => return Err(damaged("is missing")),
        Some(stored_bytes) if stored_bytes != size_bytes => {
            return Err(damaged(&format!("is corrupt: {stored_bytes} bytes instead of {size_bytes}")));
        }
        Some(_) => {}
    }
    let path = &Kind::Snapshot.path(position);
    let chunks = stream::iter((0..size_bytes).step_by(READ_BYTES as usize)).map(|start| {
        archive
            .with_retries(move || archive.storage.get(path, Some(start..size_bytes.min(start + READ_BYTES))))
    });
    let (mut chunks, mut hasher) =
        (chunks.buffered(CONCURRENT_PARTS).boxed(), Hasher::new(manifest.is_encrypted));
    while let Some(chunk) =
        chunks.try_next().await.map_err(|error| archive.read_failed(Kind::Snapshot, position, error))?
    {
        hasher.update(&chunk);
        out.write_all(&chunk).map_err(|error| temporary_file_failed(&error))?;
        if size_bytes >= QUIET_BYTES {
            archive
                .reporter
                .progress(&|| format!("reading a snapshot: {} of {size_bytes} bytes", hasher.size_bytes));
        }
    }
    match hasher.finish() {
        Some(checksum) if checksum == manifest.snapshot_checksum => Ok(()),
        Some(_) if !manifest.is_encrypted => Err(damaged("is not the snapshot that its manifest names")),
        _ => Err(damaged("is corrupt: checksum mismatch")),
    }
}

pub(crate) fn temporary_file_failed(error: &std::io::Error) -> Error {
    Error::Transient(format!(
        "cannot write a temporary file: {error}; TMPDIR, or the directory of an export, must be writable and have room for twice the snapshot"
    ))
}
