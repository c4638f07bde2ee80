//! Appends segments to a chain. It keeps no state outside the archive: the last segment says where to resume.

use super::archive::{Archive, Kind};
use super::format::{self, Change, Cut, Entry, Identity, Position, Revision, Segment};
use super::sampler::Sample;
use crate::remote::error::Error;
use crate::remote::feed;
use bytes::Bytes;
use detcd_embed::lifecycle::seed;
use prost::Message;
use std::mem::take;

/// Before compression. A segment holds whole revisions, so it can be larger.
const SEGMENT_BYTES: usize = 16 << 20;
/// An idle cluster gets a cut this often, which extends the range of times that can be restored.
const IDLE_CUT_MS: i64 = 10_000;

const USE_ANOTHER: &str = "keep this archive for restores, and use an empty location for this cluster";

pub(super) struct LogWriter {
    archive: Archive,
    /// The next segment, with the revisions collected so far.
    pub(super) segment: Segment,
    segment_bytes: usize,
    /// The previous cut's revision and compacted revision, and when its state was last observed.
    cut_revisions: (i64, i64),
    unchanged_until_ms: i64,
    /// Uncompressed. The caller resets it.
    pub(super) written_bytes: u64,
}

fn convert(revision: &feed::Revision) -> Revision {
    let change = |feed::Change { is_delete, kv }: &feed::Change| {
        let key = Bytes::copy_from_slice(kv.key());
        if *is_delete {
            return Change { key, ..Change::default() };
        }
        let (value, create_revision) = (Bytes::copy_from_slice(kv.value()), kv.create_revision());
        Change { key, value, create_revision, version: kv.version(), lease: kv.lease() }
    };
    Revision { changes: revision.changes.iter().map(change).collect() }
}

impl LogWriter {
    /// Continues the newest chain, or begins a new one at `sample`. In that case it also returns the reason, unless the
    /// archive is empty.
    pub(super) async fn resume(
        archive: &Archive,
        sample: &Sample,
    ) -> Result<(LogWriter, Option<String>), Error> {
        let state = &sample.state;
        let manifests: Vec<_> =
            archive.snapshots().await?.into_iter().filter_map(|(_, manifest)| manifest.ok()).collect();
        let chains = archive.chains().await?;
        let mut identity = manifests.first().map(|manifest| manifest.identity);
        let (mut tail, mut gap) = (None, None);
        for chain in chains.iter().rev() {
            let newest = manifests.iter().rfind(|manifest| manifest.position.chain == *chain);
            let first =
                Position { chain: *chain, number: newest.map_or(0, |manifest| manifest.ready_number) };
            let listed = archive.list(Kind::Segment, first).await?;
            let Some(last) = listed.last().map(|(last, _)| *last).or(newest.map(|_| first)) else { continue };
            match archive.segment(last).await {
                Ok(found) => tail = Some(found),
                Err(Error::Fatal(problem)) if !problem.contains("newer detcd") => gap = Some(problem),
                Err(error) => return Err(error),
            }
            break;
        }
        if let Some((tail, _)) = &tail {
            archive.check_identity(
                Kind::Segment,
                tail.position,
                tail.identity,
                *identity.get_or_insert(tail.identity),
            )?;
        }
        let identity = identity.unwrap_or(Identity { archive_id: seed(), cluster_id: state.cluster_id });
        check_same_cluster(archive, identity, tail.as_ref().map(|(tail, _)| tail), sample)?;
        if let Some((tail, _)) = tail.take_if(|(tail, _)| state.compacted_revision > tail.last_revision()) {
            let (compacted, archived) = (state.compacted_revision, tail.last_revision());
            gap = Some(format!(
                "the cluster has compacted up to revision {compacted}, but the archive ends at {archived}"
            ));
        }
        let position = Position { chain: chains.last().map_or(1, |chain| chain + 1), number: 1 };
        let first = Segment { identity, position, after_revision: state.revision, ..Segment::default() };
        let segment = tail.map_or(first, |(tail, checksum)| successor(tail, &checksum));
        let (archive, unchanged_until_ms) = (archive.clone(), segment.time_ms);
        Ok((
            LogWriter {
                archive,
                segment,
                segment_bytes: 0,
                cut_revisions: (0, 0),
                unchanged_until_ms,
                written_bytes: 0,
            },
            gap,
        ))
    }

    /// Checks that the cluster's copy of the last archived revision is the archive's.
    pub(super) fn check_continues(&self, revision: &feed::Revision) -> Result<(), Error> {
        if self.segment.revision_checksum == format::checksum(&convert(revision).encode_to_vec()) {
            return Ok(());
        }
        let (location, number) = (&self.archive.location, revision.number);
        Err(Error::Fatal(format!(
            "archive {location} and the cluster differ at revision {number}; {USE_ANOTHER}"
        )))
    }

    /// Adds the next revision, and writes the segment if it is full.
    pub(super) async fn append(&mut self, revision: &feed::Revision) -> Result<(), Error> {
        assert_eq!(revision.number, self.segment.last_revision() + 1, "the feed skips no revision");
        let revision = convert(revision);
        self.segment_bytes += revision.encoded_len();
        self.segment.revisions.push(revision);
        if self.segment_bytes >= SEGMENT_BYTES { self.write().await } else { Ok(()) }
    }

    /// Ends the segment at a sample, whose revision must be the last one appended. Skips that if nothing has changed.
    pub(super) async fn cut(&mut self, sample: Sample, interval_ms: i64) -> Result<(), Error> {
        let Sample { state, is_full, asked_ms, answered_ms } = sample;
        assert_eq!(state.revision, self.segment.last_revision(), "a cut follows its revision");
        let revisions = (state.revision, state.compacted_revision);
        let is_unchanged = revisions == self.cut_revisions && state.fingerprints == self.segment.fingerprints;
        let is_unchanged = is_unchanged && !is_full && state.entries.is_empty();
        let unchanged_until_ms = std::mem::replace(&mut self.unchanged_until_ms, asked_ms);
        if is_unchanged && (0..IDLE_CUT_MS).contains(&(answered_ms - self.segment.time_ms)) {
            return Ok(());
        }
        let entries = state.entries.into_iter().map(|entry| Entry {
            bucket: entry.bucket.into(),
            key: entry.key.into(),
            value: (!entry.is_deleted).then(|| entry.value.into()),
        });
        let (compacted_revision, store_hash, entries) =
            (state.compacted_revision, state.store_hash, entries.collect());
        self.segment.cut =
            Some(Cut { unchanged_until_ms, interval_ms, compacted_revision, store_hash, is_full, entries });
        // Rounded up, and never before the previous cut, even if the clock was set back.
        self.segment.time_ms = self.segment.time_ms.max(answered_ms + 1);
        (self.segment.fingerprints, self.cut_revisions) = (state.fingerprints, revisions);
        self.write().await
    }

    async fn write(&mut self) -> Result<(), Error> {
        if let Some(last) = self.segment.revisions.last() {
            self.segment.revision_checksum = format::checksum(&last.encode_to_vec()).into();
        }
        let (bytes, checksum) = format::encode(&self.segment);
        self.archive.write(Kind::Segment, self.segment.position, bytes).await?;
        self.written_bytes += take(&mut self.segment_bytes) as u64;
        self.segment = successor(take(&mut self.segment), &checksum);
        Ok(())
    }
}

fn successor(segment: Segment, checksum: &[u8]) -> Segment {
    Segment {
        position: Position { number: segment.position.number + 1, ..segment.position },
        previous: checksum.to_vec(),
        after_revision: segment.last_revision(),
        revisions: Vec::new(),
        cut: None,
        ..segment
    }
}

fn check_same_cluster(
    archive: &Archive,
    identity: Identity,
    tail: Option<&Segment>,
    sample: &Sample,
) -> Result<(), Error> {
    let (state, archived) = (&sample.state, identity.cluster_id);
    let problem = match tail {
        _ if archived != state.cluster_id => {
            format!("belongs to cluster {archived:x}, not to cluster {:x}", state.cluster_id)
        }
        Some(tail) if !tail.fingerprints.iter().any(|member| state.fingerprints.contains(member)) => {
            format!("belongs to an earlier cluster with ID {archived:x}: this one was restored or recreated")
        }
        Some(tail) if tail.last_revision() > state.revision => {
            format!(
                "reaches revision {}, but the cluster has gone back to {}",
                tail.last_revision(),
                state.revision
            )
        }
        _ => return Ok(()),
    };
    Err(Error::Fatal(format!("archive {} {problem}; {USE_ANOTHER}", archive.location)))
}
