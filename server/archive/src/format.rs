//! The encoding of segments and manifests. A change of layout needs a new `VERSION` and a fixture.

use bytes::Bytes;
use flate2::Compression;
use flate2::read::DeflateDecoder;
use flate2::write::DeflateEncoder;
use prost::Message;
use sha2::{Digest, Sha256};
use std::io::{Read, Write};

const MAGIC: &[u8] = b"detcdbak";
const VERSION: u32 = 2;
pub(crate) const CHECKSUM_BYTES: usize = 32;
/// Bounds the memory that a small object can make a reader allocate.
const INFLATED_BYTES_MAX: usize = 2 << 30;
/// No store reaches such a revision, and the sum or difference of two cannot overflow.
const NUMBER_MAX: u64 = (1 << 62) - 1;

pub(crate) type Checksum = [u8; CHECKSUM_BYTES];

/// The same in every object of an archive.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub(crate) struct Identity {
    /// Random, because clusters with the same peer URLs and token have the same ID.
    #[prost(fixed64, tag = "1")]
    pub(crate) archive_id: u64,
    #[prost(fixed64, tag = "2")]
    pub(crate) cluster_id: u64,
}

/// Locates a segment. A snapshot has the position of the first segment that it needs.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Message)]
pub struct Position {
    #[prost(uint64, tag = "1")]
    pub(crate) chain: u64,
    #[prost(uint64, tag = "2")]
    pub(crate) number: u64,
}

#[derive(Clone, Message)]
pub(crate) struct Segment {
    #[prost(message, required, tag = "1")]
    pub(crate) identity: Identity,
    #[prost(message, required, tag = "2")]
    pub(crate) position: Position,
    /// The checksum of the previous segment of the chain.
    #[prost(bytes = "vec", tag = "3")]
    pub(crate) previous: Vec<u8>,
    /// `revisions` follow this one.
    #[prost(int64, tag = "4")]
    pub(crate) after_revision: i64,
    #[prost(message, repeated, tag = "5")]
    pub(crate) revisions: Vec<Revision>,
    /// The state after the last revision. Absent if the segment ended because it was full.
    #[prost(message, optional, tag = "6")]
    pub(crate) cut: Option<Cut>,
    /// The time of the archive's newest dated cut so far, or 0. The cluster was sampled no later than this.
    #[prost(int64, tag = "7")]
    pub(crate) time_ms: i64,
    /// Of the members. Hashed if the segment is encrypted.
    #[prost(fixed64, repeated, tag = "8")]
    pub(crate) fingerprints: Vec<u64>,
    /// Of the last revision, if it is known. If the segment is encrypted, there is one for each member, salted with its
    /// fingerprint, so that it cannot confirm a guessed value.
    #[prost(bytes = "vec", tag = "9")]
    pub(crate) revision_checksum: Vec<u8>,
    /// The encrypted `Secrets`. Empty if the segment is not encrypted.
    #[prost(bytes = "bytes", tag = "10")]
    pub(crate) sealed: Bytes,
    /// The number of revisions in `sealed`.
    #[prost(uint32, tag = "11")]
    pub(crate) sealed_revisions: u32,
    /// Random for each archiver process.
    #[prost(fixed64, tag = "12")]
    pub(crate) writer_id: u64,
    /// How long archivers have run on this archive, by their monotonic clocks. Retention uses no other time.
    #[prost(int64, tag = "13")]
    pub(crate) elapsed_ms: i64,
    /// Absent in format 1.
    #[prost(message, optional, tag = "14")]
    pub(crate) retention: Option<Retention>,
    #[prost(message, repeated, tag = "15")]
    pub(crate) repeats: Vec<Repeat>,
    /// An empty segment that ends its chain, and is written before the next chain begins. An archiver that still appends to
    /// the chain collides with it.
    #[prost(bool, tag = "16")]
    pub(crate) is_closing: bool,
    /// Of the chain's newest cut. Added by format 2.1; a reader of format 2 skips it.
    #[prost(message, optional, tag = "17")]
    pub(crate) anchor: Option<Anchor>,
    /// Salted hashes of the URLs that the archiver was given. Added by format 2.2; earlier readers skip it.
    #[prost(fixed64, repeated, tag = "18")]
    pub(crate) endpoints: Vec<u64>,
}

impl Identity {
    /// For `Segment::endpoints`.
    pub(crate) fn hash_of(self, url: &str) -> u64 {
        let hash = Sha256::new().chain_update(self.archive_id.to_le_bytes()).chain_update(url).finalize();
        u64::from_le_bytes(*hash.first_chunk().expect("it has 32 bytes"))
    }
}

/// The hashes of a revision, salted with each member's fingerprint so that they cannot confirm a guessed value.
#[derive(Clone, Message)]
pub(crate) struct Anchor {
    #[prost(int64, tag = "1")]
    pub(crate) revision: i64,
    #[prost(int64, tag = "2")]
    pub(crate) compacted_revision: i64,
    #[prost(fixed64, repeated, tag = "3")]
    pub(crate) store_hashes: Vec<u64>,
    #[prost(fixed64, repeated, tag = "4")]
    pub(crate) live_hashes: Vec<u64>,
}

impl Segment {
    pub(crate) fn last_revision(&self) -> i64 {
        self.after_revision.saturating_add(self.revisions.len() as i64 + i64::from(self.sealed_revisions))
    }

    pub(crate) fn is_encrypted(&self) -> bool {
        !self.sealed.is_empty()
    }
}

/// The fields of a segment and its cut that are encrypted.
#[derive(Clone, Message)]
pub(crate) struct Secrets {
    #[prost(message, repeated, tag = "1")]
    pub(crate) revisions: Vec<Revision>,
    #[prost(bytes = "bytes", tag = "2")]
    pub(crate) store_hash: Bytes,
    #[prost(message, repeated, tag = "3")]
    pub(crate) entries: Vec<Entry>,
}

/// An archive keeps what either field needs.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub(crate) struct Retention {
    #[prost(int64, tag = "1")]
    pub(crate) period_ms: i64,
    #[prost(uint32, tag = "2")]
    pub(crate) snapshots: u32,
}

/// Times that the clocks showed after the archive had already reached a later one. They may denote two states.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub(crate) struct Repeat {
    #[prost(int64, tag = "1")]
    pub(crate) from_ms: i64,
    #[prost(int64, tag = "2")]
    pub(crate) until_ms: i64,
    /// That later time.
    #[prost(int64, tag = "3")]
    pub(crate) reached_ms: i64,
}

/// The changes of one revision.
#[derive(Clone, Message)]
pub struct Revision {
    /// In the order in which they were made.
    #[prost(message, repeated, tag = "1")]
    pub changes: Vec<Change>,
}

/// A new version of a key. A deletion has only the key.
#[derive(Clone, Message)]
pub struct Change {
    /// The key.
    #[prost(bytes = "bytes", tag = "1")]
    pub key: Bytes,
    /// Its value.
    #[prost(bytes = "bytes", tag = "2")]
    pub value: Bytes,
    /// The revision that created the key.
    #[prost(int64, tag = "3")]
    pub create_revision: i64,
    /// 0 for a deletion.
    #[prost(int64, tag = "4")]
    pub version: i64,
    /// 0 for none.
    #[prost(int64, tag = "5")]
    pub lease: i64,
}

#[derive(Clone, Message)]
pub(crate) struct Cut {
    /// When the previous dated cut's state was last observed.
    #[prost(int64, tag = "1")]
    pub(crate) unchanged_until_ms: i64,
    /// `--interval`.
    #[prost(int64, tag = "2")]
    pub(crate) interval_ms: i64,
    #[prost(int64, tag = "3")]
    pub(crate) compacted_revision: i64,
    #[prost(bytes = "bytes", tag = "4")]
    pub(crate) store_hash: Bytes,
    /// Otherwise `entries` has only the changes since the previous cut.
    #[prost(bool, tag = "5")]
    pub(crate) is_full: bool,
    #[prost(message, repeated, tag = "6")]
    pub(crate) entries: Vec<Entry>,
    /// The clock was in doubt, so the segment's time is that of an earlier cut.
    #[prost(bool, tag = "7")]
    pub(crate) is_undated: bool,
}

/// A lease, user, role, auth setting or alarm, as a snapshot file stores it.
#[derive(Clone, Message)]
pub struct Entry {
    /// The name of its bucket.
    #[prost(bytes = "vec", tag = "1")]
    pub bucket: Vec<u8>,
    /// Its key there.
    #[prost(bytes = "vec", tag = "2")]
    pub key: Vec<u8>,
    /// Absent if the entry was removed.
    #[prost(bytes = "vec", optional, tag = "3")]
    pub value: Option<Vec<u8>>,
}

/// Written after a snapshot and a later full cut are stored. A snapshot without one does not count.
#[derive(Clone, Message)]
pub(crate) struct Manifest {
    #[prost(message, required, tag = "1")]
    pub(crate) identity: Identity,
    #[prost(message, required, tag = "2")]
    pub(crate) position: Position,
    /// The segment with that cut, which is the earliest state that the snapshot can restore.
    #[prost(uint64, tag = "3")]
    pub(crate) ready_number: u64,
    #[prost(int64, tag = "4")]
    pub(crate) revision: i64,
    #[prost(int64, tag = "5")]
    pub(crate) time_ms: i64,
    #[prost(uint64, tag = "6")]
    pub(crate) snapshot_bytes: u64,
    /// The checksum that the snapshot file ends with or, if it is encrypted, that of the ciphertext.
    #[prost(bytes = "vec", tag = "7")]
    pub(crate) snapshot_checksum: Vec<u8>,
    /// This and the next two fields repeat those of the segment `ready_number`.
    #[prost(int64, tag = "8")]
    pub(crate) elapsed_ms: i64,
    #[prost(message, optional, tag = "9")]
    pub(crate) retention: Option<Retention>,
    #[prost(bool, tag = "10")]
    pub(crate) is_undated: bool,
    #[prost(bool, tag = "11")]
    pub(crate) is_encrypted: bool,
    /// A digest of the public keys, or 0. A change of keys makes a snapshot due.
    #[prost(fixed64, tag = "12")]
    pub(crate) recipients: u64,
}

impl Manifest {
    pub(crate) fn ready(&self) -> Position {
        Position { number: self.ready_number, ..self.position }
    }
}

/// A message that is stored as an object.
pub(crate) trait Stored: Message + Default {
    fn position(&self) -> Position;
    /// Fills in the fields that format 1 lacks.
    fn upgrade(&mut self);
    /// The revisions, times and counts that are computed with.
    fn numbers(&self) -> Vec<i64>;
}

impl Stored for Segment {
    fn numbers(&self) -> Vec<i64> {
        let of_cut =
            self.cut.iter().flat_map(|cut| [cut.unchanged_until_ms, cut.interval_ms, cut.compacted_revision]);
        let repeats =
            self.repeats.iter().flat_map(|repeat| [repeat.from_ms, repeat.until_ms, repeat.reached_ms]);
        [self.after_revision, self.time_ms, self.elapsed_ms]
            .into_iter()
            .chain(of_cut)
            .chain(repeats)
            .collect()
    }

    fn position(&self) -> Position {
        self.position
    }

    fn upgrade(&mut self) {
        self.elapsed_ms = self.time_ms;
    }
}

impl Stored for Manifest {
    fn numbers(&self) -> Vec<i64> {
        let [ready, size] =
            [self.ready_number, self.snapshot_bytes].map(|count| count.try_into().unwrap_or(i64::MAX));
        vec![self.revision, self.time_ms, self.elapsed_ms, ready, size]
    }

    fn position(&self) -> Position {
        self.position
    }

    fn upgrade(&mut self) {
        self.elapsed_ms = self.time_ms;
    }
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum DecodeError {
    Corrupt(String),
    UnknownVersion(u32),
}

pub(crate) fn checksum(bytes: &[u8]) -> Checksum {
    Sha256::digest(bytes).into()
}

/// Appends a compressed message to `prefix`.
pub(crate) fn deflate(prefix: Vec<u8>, message: &impl Message, level: Compression) -> Vec<u8> {
    deflate_within(prefix, &message.encode_to_vec(), level, INFLATED_BYTES_MAX)
}

/// A segment holds whole revisions, which have no size limit. One that readers would not inflate is stored uncompressed.
fn deflate_within(prefix: Vec<u8>, message: &[u8], level: Compression, inflated_bytes_max: usize) -> Vec<u8> {
    let level = if message.len() > inflated_bytes_max { Compression::none() } else { level };
    let mut encoder = DeflateEncoder::new(prefix, level);
    encoder.write_all(message).and_then(|()| encoder.finish()).expect("writing to memory does not fail")
}

pub(crate) fn inflate<M: Message + Default>(compressed: &[u8]) -> Result<M, String> {
    M::decode(Bytes::from(inflate_within(compressed, INFLATED_BYTES_MAX)?)).map_err(|error| error.to_string())
}

fn inflate_within(compressed: &[u8], inflated_bytes_max: usize) -> Result<Vec<u8>, String> {
    let (mut message, limit_bytes) = (Vec::new(), inflated_bytes_max.max(compressed.len()));
    let read = DeflateDecoder::new(compressed).take(limit_bytes as u64 + 1).read_to_end(&mut message);
    if read.map_err(|error| error.to_string())? > limit_bytes {
        return Err(format!("it inflates to more than {limit_bytes} bytes"));
    }
    Ok(message)
}

pub(crate) fn encode(message: &impl Stored, level: Compression) -> (Bytes, Checksum) {
    let mut bytes = deflate([MAGIC, &VERSION.to_le_bytes()].concat(), message, level);
    let sum = checksum(&bytes);
    bytes.extend_from_slice(&sum);
    (bytes.into(), sum)
}

pub(crate) fn decode<M: Stored>(bytes: &[u8]) -> Result<(M, Checksum), DecodeError> {
    let corrupt = |problem: &str| DecodeError::Corrupt(problem.to_owned());
    let split = bytes.split_last_chunk().filter(|(content, sum)| checksum(content) == **sum);
    let (content, sum) = split.ok_or_else(|| corrupt("checksum mismatch"))?;
    let header = content.strip_prefix(MAGIC).and_then(<[u8]>::split_first_chunk);
    let (version, compressed) = header.ok_or_else(|| corrupt("not part of a detcd archive"))?;
    let version = u32::from_le_bytes(*version);
    if !(1..=VERSION).contains(&version) {
        return Err(DecodeError::UnknownVersion(version));
    }
    let mut message: M = inflate(compressed).map_err(DecodeError::Corrupt)?;
    if version == 1 {
        message.upgrade();
    }
    if message.numbers().iter().any(|number| number.unsigned_abs() > NUMBER_MAX) {
        return Err(corrupt("a revision, time or size is out of range"));
    }
    Ok((message, *sum))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_flipped_bit_and_truncation_is_detected() {
        let (bytes, sum) = encode(&Manifest { revision: 7, ..Manifest::default() }, Compression::fast());
        assert_eq!(decode::<Manifest>(&bytes).map(|(manifest, sum)| (manifest.revision, sum)), Ok((7, sum)));
        for bit in 0..bytes.len() * 8 {
            let mut flipped = bytes.to_vec();
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert!(
                decode::<Manifest>(&flipped).is_err() && decode::<Manifest>(&bytes[..bit / 8]).is_err(),
                "{bit}"
            );
        }
    }

    #[test]
    fn message_of_any_size_round_trips_without_truncation() {
        const LIMIT_BYTES: usize = 1000;
        for size_bytes in (0..3 * LIMIT_BYTES).step_by(37).chain([LIMIT_BYTES, LIMIT_BYTES + 1, 200_000]) {
            let message = vec![7; size_bytes];
            let written = deflate_within(Vec::new(), &message, Compression::fast(), LIMIT_BYTES);
            assert_eq!(inflate_within(&written, LIMIT_BYTES).as_ref(), Ok(&message), "{size_bytes}");
            let foreign = deflate_within(Vec::new(), &message, Compression::best(), usize::MAX);
            assert_eq!(
                inflate_within(&foreign, LIMIT_BYTES).ok(),
                (size_bytes <= LIMIT_BYTES).then_some(message)
            );
        }
    }

    #[test]
    fn newer_format_version_is_reported() {
        let content = [MAGIC, &3_u32.to_le_bytes()].concat();
        let error = decode::<Manifest>(&[&content[..], &checksum(&content)].concat()).err();
        assert_eq!(error, Some(DecodeError::UnknownVersion(3)));
    }
}
