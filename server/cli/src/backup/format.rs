//! The encoding of segments and manifests. A change of layout needs a new `VERSION` and a fixture.

use aws_lc_rs::digest::{SHA256, digest};
use bytes::Bytes;
use flate2::Compression;
use flate2::read::DeflateDecoder;
use flate2::write::DeflateEncoder;
use prost::Message;
use std::io::{Read, Write};

const MAGIC: &[u8] = b"detcdbak";
const VERSION: u32 = 1;
pub(super) const CHECKSUM_BYTES: usize = 32;
/// The limit of a protobuf message.
const MESSAGE_BYTES_MAX: u64 = 2 << 30;

pub(super) type Checksum = [u8; CHECKSUM_BYTES];

/// The same in every object of an archive.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub(super) struct Identity {
    /// Random, because clusters with the same peer URLs and token have the same ID.
    #[prost(fixed64, tag = "1")]
    pub(super) archive_id: u64,
    #[prost(fixed64, tag = "2")]
    pub(super) cluster_id: u64,
}

/// Locates a segment. A snapshot has the position of the first segment that it needs.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Message)]
pub(super) struct Position {
    #[prost(uint64, tag = "1")]
    pub(super) chain: u64,
    #[prost(uint64, tag = "2")]
    pub(super) number: u64,
}

#[derive(Clone, Message)]
pub(super) struct Segment {
    #[prost(message, required, tag = "1")]
    pub(super) identity: Identity,
    #[prost(message, required, tag = "2")]
    pub(super) position: Position,
    /// The checksum of the previous segment of the chain.
    #[prost(bytes = "vec", tag = "3")]
    pub(super) previous: Vec<u8>,
    /// `revisions` follow this one.
    #[prost(int64, tag = "4")]
    pub(super) after_revision: i64,
    #[prost(message, repeated, tag = "5")]
    pub(super) revisions: Vec<Revision>,
    /// The state after the last revision. Absent if the segment ended because it was full.
    #[prost(message, optional, tag = "6")]
    pub(super) cut: Option<Cut>,
    /// The time of the chain's newest cut so far. The cluster was sampled no later than this.
    #[prost(int64, tag = "7")]
    pub(super) time_ms: i64,
    /// Of the members at that time.
    #[prost(fixed64, repeated, tag = "8")]
    pub(super) fingerprints: Vec<u64>,
    /// Of the chain's newest revision so far, if it has any.
    #[prost(bytes = "vec", tag = "9")]
    pub(super) revision_checksum: Vec<u8>,
}

impl Segment {
    pub(super) fn last_revision(&self) -> i64 {
        self.after_revision.saturating_add(self.revisions.len() as i64)
    }
}

#[derive(Clone, Message)]
pub(super) struct Revision {
    #[prost(message, repeated, tag = "1")]
    pub(super) changes: Vec<Change>,
}

#[derive(Clone, Message)]
pub(super) struct Change {
    #[prost(bytes = "bytes", tag = "1")]
    pub(super) key: Bytes,
    #[prost(bytes = "bytes", tag = "2")]
    pub(super) value: Bytes,
    #[prost(int64, tag = "3")]
    pub(super) create_revision: i64,
    /// 0 for a deletion.
    #[prost(int64, tag = "4")]
    pub(super) version: i64,
    #[prost(int64, tag = "5")]
    pub(super) lease: i64,
}

#[derive(Clone, Message)]
pub(super) struct Cut {
    /// When the previous cut's state was last observed.
    #[prost(int64, tag = "1")]
    pub(super) unchanged_until_ms: i64,
    /// `--interval`.
    #[prost(int64, tag = "2")]
    pub(super) interval_ms: i64,
    #[prost(int64, tag = "3")]
    pub(super) compacted_revision: i64,
    #[prost(bytes = "bytes", tag = "4")]
    pub(super) store_hash: Bytes,
    /// Otherwise `entries` has only the changes since the previous cut.
    #[prost(bool, tag = "5")]
    pub(super) is_full: bool,
    #[prost(message, repeated, tag = "6")]
    pub(super) entries: Vec<Entry>,
}

/// A lease, user, role, auth setting or alarm, as a snapshot file stores it.
#[derive(Clone, Message)]
pub(super) struct Entry {
    #[prost(bytes = "vec", tag = "1")]
    pub(super) bucket: Vec<u8>,
    #[prost(bytes = "vec", tag = "2")]
    pub(super) key: Vec<u8>,
    /// Absent if the entry was removed.
    #[prost(bytes = "vec", optional, tag = "3")]
    pub(super) value: Option<Vec<u8>>,
}

/// Written after a snapshot and a later full cut are stored. A snapshot without one does not count.
#[derive(Clone, Message)]
pub(super) struct Manifest {
    #[prost(message, required, tag = "1")]
    pub(super) identity: Identity,
    #[prost(message, required, tag = "2")]
    pub(super) position: Position,
    /// The segment with that cut, which is the earliest state that the snapshot can restore.
    #[prost(uint64, tag = "3")]
    pub(super) ready_number: u64,
    #[prost(int64, tag = "4")]
    pub(super) revision: i64,
    #[prost(int64, tag = "5")]
    pub(super) time_ms: i64,
    #[prost(uint64, tag = "6")]
    pub(super) snapshot_bytes: u64,
    /// The checksum that the snapshot file ends with.
    #[prost(bytes = "vec", tag = "7")]
    pub(super) snapshot_checksum: Vec<u8>,
}

pub(super) fn checksum(bytes: &[u8]) -> Checksum {
    digest(&SHA256, bytes).as_ref().try_into().expect("SHA-256 has 32 bytes")
}

pub(super) fn encode(message: &impl Message) -> (Bytes, Checksum) {
    let mut encoder = DeflateEncoder::new([MAGIC, &VERSION.to_le_bytes()].concat(), Compression::fast());
    let written = encoder.write_all(&message.encode_to_vec()).and_then(|()| encoder.finish());
    let mut bytes = written.expect("writing to memory does not fail");
    let sum = checksum(&bytes);
    bytes.extend_from_slice(&sum);
    (bytes.into(), sum)
}

/// The error completes a sentence that begins with the object's name.
pub(super) fn decode<M: Message + Default>(bytes: &[u8]) -> Result<(M, Checksum), String> {
    let split = bytes.split_last_chunk().filter(|(content, sum)| checksum(content) == **sum);
    let (content, sum) = split.ok_or("is corrupt: checksum mismatch")?;
    let (version, compressed) = content
        .strip_prefix(MAGIC)
        .and_then(<[u8]>::split_first_chunk)
        .ok_or("is not part of a detcd archive")?;
    let version = u32::from_le_bytes(*version);
    if version != VERSION {
        return Err(format!(
            "has archive format {version}, but this release reads {VERSION}; use a newer detcd"
        ));
    }
    let mut message = Vec::new();
    let read = DeflateDecoder::new(compressed).take(MESSAGE_BYTES_MAX).read_to_end(&mut message);
    read.map_err(|error| format!("is corrupt: {error}"))?;
    Ok((M::decode(Bytes::from(message)).map_err(|error| format!("is corrupt: {error}"))?, *sum))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_flipped_bit_and_truncation_is_detected() {
        let (bytes, sum) = encode(&Manifest { revision: 7, ..Manifest::default() });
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
    fn a_newer_format_is_named() {
        let content = [MAGIC, &2_u32.to_le_bytes()].concat();
        let error = decode::<Manifest>(&[&content[..], &checksum(&content)].concat()).unwrap_err();
        assert!(error.contains("archive format 2"), "{error}");
    }
}
