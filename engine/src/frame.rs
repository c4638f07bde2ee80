//! The wire format of peer messages, with one message per frame.
//!
//! ```text
//!   magic  version  cluster  from  from incarnation  to  to incarnation  kind  body ...  CRC32C of all before
//! ```
//!
//! A frame begins with its format and origin, so that a message from another cluster, a copied data directory
//! or a release with another format produces a specific error instead of being accepted. The engine validates
//! the incarnations; everything else is checked here. The checksum is not redundant with TLS: it protects the
//! whole path from encoder to decoder, including the sender's memory and queues.
//!
//! Decoding arbitrary bytes never panics, and allocates at most a small multiple of their length. See
//! docs/data-format.md for the byte layout.

mod lease;
mod raft;
#[cfg(test)]
mod tests;

use self::lease::{lease_request, lease_response, put_lease_request, put_lease_response};
use self::raft::{put_raft, raft};
use crate::auth::{put_caller, read_caller};
use crate::codec::{DecodeError, Decoder, Encode};
use crate::ids::{ClusterId, Incarnation, MemberId, RequestId};
use crate::peer_message::{PeerBody, PeerMessage};
use crate::raft::fields;
use bytes::Bytes;

/// The first four bytes of every frame: "dtpf", detcd peer frame.
pub const MAGIC: u32 = u32::from_le_bytes(*b"dtpf");
/// The format this release writes, and the only one it reads.
pub const VERSION: u32 = 1;

const CRC_BYTES: usize = 4;

/// Why a frame was rejected. The connection that delivered it is no longer usable.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FrameError {
    /// Not a frame: the peer speaks another protocol on this port, or the stream is out of sync.
    #[error("not a peer frame: magic {MAGIC:#010x} expected, {found:#010x} found")]
    Magic {
        /// The value found in place of the magic number.
        found: u32,
    },
    /// The sender runs a release with another format.
    #[error("unsupported peer frame format {found}: this release uses format {VERSION}")]
    Version {
        /// The frame's format version.
        found: u32,
    },
    /// The frame was corrupted in transit.
    #[error("peer frame checksum mismatch: {expected:#010x} expected, {found:#010x} computed")]
    Checksum {
        /// The checksum stored in the frame.
        expected: u32,
        /// The computed checksum.
        found: u32,
    },
    /// The sender belongs to another cluster. One of the two members has a wrong `--initial-cluster` or
    /// `--initial-cluster-token`.
    #[error(
        "member {from} belongs to cluster {found}, but this member belongs to cluster {expected}; see docs/clustering.md#different-cluster-ids"
    )]
    Cluster {
        /// This member's cluster ID.
        expected: ClusterId,
        /// The sender's cluster ID.
        found: ClusterId,
        /// The sender.
        from: MemberId,
    },
    /// The frame is addressed to another member, because a peer URL points to the wrong one.
    #[error("member {from} addressed member {found}, but this is member {expected}")]
    Addressee {
        /// This member.
        expected: MemberId,
        /// The intended recipient.
        found: MemberId,
        /// The sender.
        from: MemberId,
    },
    /// The fields do not form a valid message.
    #[error("malformed peer frame: {0}")]
    Malformed(#[from] DecodeError),
}

/// Encodes a message as a frame. `cluster` is the sender's cluster ID.
pub fn encode(message: &PeerMessage, cluster: ClusterId) -> Vec<u8> {
    let mut out = Vec::with_capacity(size_hint(message));
    append(&mut out, message, cluster);
    out
}

/// The capacity to reserve for a message's frame.
#[doc(hidden)]
pub fn size_hint(message: &PeerMessage) -> usize {
    128 + body_bytes(&message.body)
}

/// Like `encode`, but appends the frame to a buffer.
#[doc(hidden)]
pub fn append(out: &mut Vec<u8>, message: &PeerMessage, cluster: ClusterId) {
    let start = out.len();
    out.put_u32_field(MAGIC);
    out.put_u32_field(VERSION);
    out.put_u64_field(cluster.0);
    out.put_u64_field(message.from.0);
    out.put_u64_field(message.from_incarnation.0);
    out.put_u64_field(message.to.0);
    out.put_bool_field(message.to_incarnation.is_some());
    out.put_u64_field(message.to_incarnation.unwrap_or_default().0);
    put_body(out, &message.body);
    let checksum = crc32c::crc32c(&out[start..]);
    out.put_u32_field(checksum);
}

/// Decodes a frame, and checks that it is intact, from this cluster and addressed to `me`.
///
/// # Errors
/// Fails for any input that `encode` would not produce for this cluster and recipient. The first problem in
/// layout order is returned, so an unsupported format is reported before a checksum mismatch.
pub fn decode(bytes: Bytes, cluster: ClusterId, me: MemberId) -> Result<PeerMessage, FrameError> {
    let mut head = Decoder::new(bytes.clone());
    let magic = head.u32("magic")?;
    if magic != MAGIC {
        return Err(FrameError::Magic { found: magic });
    }
    let version = head.u32("format version")?;
    if version != VERSION {
        return Err(FrameError::Version { found: version });
    }
    let Some(length) = head.remaining().checked_sub(CRC_BYTES).map(|rest| rest + 8) else {
        return Err(head.error("checksum", format!("{} bytes left", head.remaining())).into());
    };
    let expected = Decoder::new(bytes.slice(length..)).u32("checksum")?;
    let found = crc32c::crc32c(&bytes[..length]);
    if expected != found {
        return Err(FrameError::Checksum { expected, found });
    }
    decode_checked(Decoder::new(bytes.slice(8..length)), cluster, me)
}

/// Reads the recipient's incarnation from the start of a frame, if present, without validating the frame.
#[doc(hidden)]
pub fn recipient_incarnation(start: &[u8]) -> Option<Incarnation> {
    // Skip the magic, version, cluster, sender, sender's incarnation and recipient.
    let &[is_known, incarnation @ ..] = start.get(40..)?.first_chunk::<9>()?;
    (is_known == 1).then_some(Incarnation(u64::from_le_bytes(incarnation)))
}

fn decode_checked(mut decoder: Decoder, cluster: ClusterId, me: MemberId) -> Result<PeerMessage, FrameError> {
    let from_cluster = ClusterId(decoder.u64("cluster")?);
    let from = MemberId(decoder.u64("from")?);
    if from_cluster != cluster {
        return Err(FrameError::Cluster { expected: cluster, found: from_cluster, from });
    }
    let from_incarnation = Incarnation(decoder.u64("from, incarnation")?);
    let to = MemberId(decoder.u64("to")?);
    if to != me {
        return Err(FrameError::Addressee { expected: me, found: to, from });
    }
    let is_known = decoder.bool("to, incarnation known")?;
    let to_incarnation = decoder.u64("to, incarnation")?;
    if !is_known && to_incarnation != 0 {
        return Err(decoder.error("to, incarnation", "marked unknown but not 0").into());
    }
    let to_incarnation = is_known.then_some(Incarnation(to_incarnation));
    let body = body(&mut decoder)?;
    decoder.finish("peer frame")?;
    Ok(PeerMessage { from, from_incarnation, to, to_incarnation, body })
}

/// Estimates the size of `put_body`'s output, so that a large frame is not reallocated as it grows.
fn body_bytes(body: &PeerBody) -> usize {
    match body {
        PeerBody::Raft(message) => 128 + message.entries.iter().map(fields::entry_bytes).sum::<usize>(),
        PeerBody::Forward(commands) => commands.iter().map(|command| 4 + command.len()).sum(),
        PeerBody::CancelForward { numbers, .. } => 8 + 8 * numbers.len(),
        PeerBody::ReadIndex { .. } | PeerBody::ReadIndexReply { .. } | PeerBody::LeaseRequest { .. } => 64,
        PeerBody::LeaseResponse { .. } => 128,
        PeerBody::StateHash { .. } => 24,
        PeerBody::Removed | PeerBody::HearsNoLeader => 0,
    }
}

fn put_body(out: &mut Vec<u8>, body: &PeerBody) {
    match body {
        PeerBody::Raft(message) => {
            out.put_u8_field(1);
            put_raft(out, message);
        }
        PeerBody::Forward(commands) => {
            out.put_u8_field(2);
            out.put_u32_field(u32::try_from(commands.len()).expect("a frame holds few commands"));
            for command in commands {
                out.put_bytes_field(command);
            }
        }
        PeerBody::ReadIndex { attempt } => {
            out.put_u8_field(3);
            out.put_u64_field(*attempt);
        }
        PeerBody::ReadIndexReply { attempt, index } => {
            out.put_u8_field(4);
            out.put_u64_field(*attempt);
            out.put_bool_field(index.is_some());
            out.put_u64_field(index.unwrap_or_default());
        }
        PeerBody::LeaseRequest { id, caller, request } => {
            out.put_u8_field(5);
            put_request_id(out, id);
            put_caller(out, caller);
            put_lease_request(out, request);
        }
        PeerBody::LeaseResponse { id, response } => {
            out.put_u8_field(6);
            put_request_id(out, id);
            put_lease_response(out, response);
        }
        PeerBody::CancelForward { boot, numbers } => {
            out.put_u8_field(7);
            out.put_u32_field(*boot);
            out.put_u32_field(u32::try_from(numbers.len()).expect("a frame holds few commands"));
            for number in numbers {
                out.put_u64_field(*number);
            }
        }
        PeerBody::Removed => out.put_u8_field(8),
        PeerBody::HearsNoLeader => out.put_u8_field(9),
        PeerBody::StateHash { index, hash } => {
            out.put_u8_field(10);
            out.put_u64_field(*index);
            out.extend_from_slice(&hash.to_le_bytes());
        }
    }
}

fn body(decoder: &mut Decoder) -> Result<PeerBody, DecodeError> {
    match decoder.u8("body, kind")? {
        1 => Ok(PeerBody::Raft(raft(decoder)?)),
        2 => {
            let count = decoder.count("forwarded commands", 4)?;
            // Copy each command, because it may stay in the leader's queue long after the rest of the frame
            // is freed.
            let commands = (0..count).map(|_| decoder.bytes("forwarded command").map(fields::owned));
            Ok(PeerBody::Forward(commands.collect::<Result<_, _>>()?))
        }
        3 => Ok(PeerBody::ReadIndex { attempt: decoder.u64("read, attempt")? }),
        4 => {
            let attempt = decoder.u64("read, attempt")?;
            let is_known = decoder.bool("read, answered")?;
            let index = decoder.u64("read, index")?;
            if !is_known && index != 0 {
                return Err(decoder.error("read, index", "marked unanswered but not 0"));
            }
            Ok(PeerBody::ReadIndexReply { attempt, index: is_known.then_some(index) })
        }
        5 => Ok(PeerBody::LeaseRequest {
            id: request_id(decoder)?,
            caller: read_caller(decoder)?,
            request: lease_request(decoder)?,
        }),
        6 => Ok(PeerBody::LeaseResponse { id: request_id(decoder)?, response: lease_response(decoder)? }),
        7 => {
            let boot = decoder.u32("cancel forward, boot")?;
            let count = decoder.count("cancel forward, commands", 8)?;
            let numbers = (0..count).map(|_| decoder.u64("cancel forward, command"));
            Ok(PeerBody::CancelForward { boot, numbers: numbers.collect::<Result<_, _>>()? })
        }
        8 => Ok(PeerBody::Removed),
        9 => Ok(PeerBody::HearsNoLeader),
        10 => Ok(PeerBody::StateHash {
            index: decoder.u64("state hash, index")?,
            hash: decoder.u128("state hash")?,
        }),
        other => Err(decoder.error("body, kind", format!("expected 1 to 10, found {other}"))),
    }
}

fn put_request_id(out: &mut Vec<u8>, id: &RequestId) {
    out.put_u64_field(id.member.0);
    out.put_u32_field(id.boot);
    out.put_u64_field(id.counter);
}

fn request_id(decoder: &mut Decoder) -> Result<RequestId, DecodeError> {
    Ok(RequestId {
        member: MemberId(decoder.u64("request, member")?),
        boot: decoder.u32("request, boot")?,
        counter: decoder.u64("request, counter")?,
    })
}
