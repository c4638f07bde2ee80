//! Streams snapshots from the cluster to the archive and back, and verifies their checksums on the way.

use super::archive::{Archive, Kind};
use super::format::{CHECKSUM_BYTES, Manifest, Position};
use super::sampler::in_time;
use crate::remote::cluster::Cluster;
use crate::remote::error::{At, Error, SOURCE};
use aws_lc_rs::digest::{Context, SHA256};
use detcd_embed::status_line;
use detcd_member::pb::{SnapshotRequest, SnapshotResponse};
use futures_util::{StreamExt, stream};
use object_store::{ObjectStoreExt, WriteMultipart};
use std::io::Write;
use tonic::Streaming;

const CHUNK_BYTES: u64 = 8 << 20;
const CONCURRENT_CHUNKS: usize = 3;
/// S3 allows 10,000.
const PARTS_MAX: u64 = 9000;

/// Hashes a file that ends with the SHA-256 of its other bytes.
struct Trailer {
    sha256: Context,
    tail: Vec<u8>,
    size_bytes: u64,
}

impl Trailer {
    fn new() -> Trailer {
        Trailer { sha256: Context::new(&SHA256), tail: Vec::new(), size_bytes: 0 }
    }

    fn update(&mut self, bytes: &[u8]) {
        self.size_bytes += bytes.len() as u64;
        self.tail.extend_from_slice(bytes);
        let hashed = self.tail.len().saturating_sub(CHECKSUM_BYTES);
        self.sha256.update(&self.tail[..hashed]);
        self.tail.drain(..hashed);
    }

    /// The file's size and checksum, if that is correct.
    fn finish(self) -> Option<(u64, Vec<u8>)> {
        (self.sha256.finish().as_ref() == self.tail).then_some((self.size_bytes, self.tail))
    }
}

/// Returns a manifest that has only the position, size and checksum.
pub(super) async fn upload(
    archive: Archive,
    cluster: Cluster,
    position: Position,
) -> Result<Manifest, Error> {
    // A snapshot is a local read, and must include every revision before `position`.
    in_time(cluster.revision()).await?;
    let mut messages = cluster.maintenance().snapshot(SnapshotRequest {}).await.at(SOURCE)?;
    let first = next(&mut messages).await?.ok_or_else(|| Error::stream_closed(SOURCE))?;
    let failed = |error| archive.failed("write", Kind::Snapshot, position, &error);
    let upload = archive.store.put_multipart(&Kind::Snapshot.path(position)).await.map_err(failed)?;
    let mut writer = WriteMultipart::new_with_chunk_size(
        upload,
        CHUNK_BYTES.max(first.remaining_bytes / PARTS_MAX) as usize,
    );
    let copy = async {
        let (mut message, mut trailer) = (Some(first), Trailer::new());
        while let Some(SnapshotResponse { blob, .. }) = message {
            trailer.update(&blob);
            writer.wait_for_capacity(CONCURRENT_CHUNKS).await.map_err(failed)?;
            writer.write(&blob);
            message = next(&mut messages).await?;
        }
        trailer
            .finish()
            .ok_or_else(|| Error::transient(format!("{SOURCE} sent a snapshot with a wrong checksum")))
    };
    match copy.await {
        Ok((snapshot_bytes, snapshot_checksum)) => {
            writer.finish().await.map_err(failed)?;
            Ok(Manifest { position, snapshot_bytes, snapshot_checksum, ..Manifest::default() })
        }
        Err(error) => {
            // The first error is the informative one.
            _ = writer.abort().await;
            Err(error)
        }
    }
}

async fn next(messages: &mut Streaming<SnapshotResponse>) -> Result<Option<SnapshotResponse>, Error> {
    in_time(async { messages.message().await.map_err(|status| Error::of(SOURCE, &status)) }).await
}

/// Copies a snapshot to `out`. What was written is valid only if this succeeds.
pub(super) async fn download(
    archive: &Archive,
    manifest: &Manifest,
    mut out: impl Write,
) -> Result<(), Error> {
    let (position, size_bytes) = (manifest.position, manifest.snapshot_bytes);
    let (path, failed) =
        (Kind::Snapshot.path(position), |error| archive.failed("read", Kind::Snapshot, position, &error));
    let stored_bytes = archive.store.head(&path).await.map_err(failed)?.size;
    if stored_bytes != size_bytes {
        return Err(archive.invalid(
            Kind::Snapshot,
            position,
            &format!("is corrupt: {stored_bytes} bytes instead of {size_bytes}"),
        ));
    }
    // In ranges, because the store's timeout and retries apply to each request.
    let starts = stream::iter((0..size_bytes).step_by(CHUNK_BYTES as usize));
    let chunks =
        starts.map(|start| archive.store.get_range(&path, start..size_bytes.min(start + CHUNK_BYTES)));
    let (mut chunks, mut trailer) = (chunks.buffered(CONCURRENT_CHUNKS), Trailer::new());
    let progress = status_line::bytes("reading the snapshot", size_bytes);
    while let Some(chunk) = chunks.next().await.transpose().map_err(failed)? {
        trailer.update(&chunk);
        out.write_all(&chunk).map_err(|error| temporary_file_failed(&error))?;
        progress.inc(chunk.len() as u64);
    }
    match trailer.finish() {
        Some((_, checksum)) if checksum == manifest.snapshot_checksum => Ok(()),
        Some(_) => {
            Err(archive.invalid(Kind::Snapshot, position, "is not the snapshot that its manifest names"))
        }
        None => Err(archive.invalid(Kind::Snapshot, position, "is corrupt: checksum mismatch")),
    }
}

pub(super) fn temporary_file_failed(error: &std::io::Error) -> Error {
    Error::transient(format!(
        "cannot write a temporary file: {error}; TMPDIR needs room for twice the snapshot"
    ))
}
