//! Reads the formats of release b3f1ceb (docs/data-format.md#released-formats), for the server's startup
//! migration.
//!
//! Members migrate independently, from snapshots at different indexes, and must reach the same state hash. So
//! converting a snapshot gives the same state as converting and applying the entries before it: in both, a
//! member that has published its attributes gets `Release::FIRST`.

use crate::auth::Auth;
use crate::codec::{DecodeError, Decoder, Encode};
use crate::command::{self, Command, EntryBuilder, Proposal, decode_alarm, decode_urls};
use crate::ids::MemberId;
use crate::raft::{HardState, RecoveredLog, SnapshotMeta, fields};
use crate::release::{Release, put_release};
use crate::snapshot::{Layout, Reader};
use crate::state::{State, put_alarms, put_member, put_removed};
use crate::txn;
use crate::wal::{
    self, Chain, ExpectedSegment, LogReplay, ReplayError, SegmentContents, SegmentReader, WalError,
};
use bytes::{Bytes, BytesMut};
use std::collections::BTreeSet;
use twox_hash::XxHash3_128;

/// The WAL format version of release b3f1ceb. It is the only way to recognize that release's data, because
/// its snapshots and entries have the same version, 1, as the current ones.
pub const WAL_VERSION: u32 = 1;
/// The size of an old segment header without its checksum. Version 2 appends the file length.
const HEADER_FIELDS_BYTES: usize = 88;

/// Reads a whole WAL segment. `is_last` allows a torn tail.
pub fn read_segment(
    bytes: &[u8],
    expected: ExpectedSegment,
    is_last: bool,
) -> Result<SegmentContents, WalError> {
    let mut from = Decoder::new(bytes.iter().copied().take(HEADER_FIELDS_BYTES + 4).collect());
    let mut header = from.array::<HEADER_FIELDS_BYTES>("segment header")?.to_vec();
    let (stored, computed) = (from.u32("checksum")?, crc32c::crc32c(&header));
    if stored != computed {
        return Err(WalError::HeaderChecksum { expected: stored, found: computed });
    }
    header[wal::MAGIC.len()..][..4].copy_from_slice(&wal::VERSION.to_le_bytes());
    header.put_u64_field(bytes.len() as u64);
    header.put_u32_field(crc32c::crc32c(&header));
    let (header, _) = wal::read_header(&header.into(), &expected)?;
    let chain = Chain::after_header(stored, HEADER_FIELDS_BYTES + 4);
    let mut reader = SegmentReader::new(expected, is_last, bytes.len()).with_header(header, chain);
    bytes.chunks(1 << 20).try_for_each(|chunk| reader.push(chunk))?;
    reader.finish()
}

/// Creates a reader for old snapshots, which verifies their checksums and the old state hash.
pub fn snapshot_reader() -> Reader {
    Reader::with_layout(Layout { convert_header, state_hash })
}

/// Converts an old snapshot header by inserting each member's release, the removed members, the cluster
/// version and the auth summary.
fn convert_header(old: Bytes) -> Result<Bytes, DecodeError> {
    let mut from = Decoder::new(old.clone());
    let (mut new, mut copied) = (Vec::new(), 0);
    from.u64("cluster id")?;
    fields::snapshot_meta(&mut from)?;
    from.array::<24>("revisions and lease grants")?;
    for _ in 0..from.u32("alarms")? {
        decode_alarm(&mut from)?;
    }
    for _ in 0..from.u32("members")? {
        from.u64("member id")?;
        from.text("member name")?;
        decode_urls(&mut from)?;
        decode_urls(&mut from)?;
        from.bool("learner")?;
        let has_published = from.bool("incarnation known")?;
        from.u64("incarnation")?;
        let end = old.len() - from.remaining();
        new.extend_from_slice(&old[copied..end]);
        put_release(&mut new, has_published.then_some(Release::FIRST));
        copied = end;
    }
    put_removed(&mut new, &BTreeSet::new());
    put_release(&mut new, Some(Release::FIRST));
    put_release(&mut new, None);
    Auth::default().put_summary(&mut new);
    new.extend_from_slice(&old[copied..]);
    Ok(new.into())
}

fn state_hash(state: &State) -> u128 {
    let mut fields = [state.cluster.0, state.applied.0, state.applied.1].map(u64::to_le_bytes).concat();
    put_alarms(&mut fields, &state.alarms, state.gate);
    fields.put_u32_field(u32::try_from(state.members.len()).expect("the count was read from a u32"));
    state.members.values().for_each(|member| put_member(&mut fields, member));
    state.window.encode(&mut fields);
    fields.extend_from_slice(&state.mvcc.hash().to_le_bytes());
    fields.put_u64_field(state.leases.grants());
    fields.extend_from_slice(&state.leases.hash().to_le_bytes());
    XxHash3_128::oneshot(&fields)
}

/// The log that follows the snapshot `meta`, with its entries converted. Indexes, terms and the vote are
/// preserved.
pub fn convert_log(replay: LogReplay, meta: &SnapshotMeta, mut state: State) -> Result<RecoveredLog, String> {
    let stored = replay.tail().hard_state;
    let mut log = match replay.finish(meta) {
        Ok(log) => log,
        // The old release adopted a received snapshot even if it crashed before writing the snapshot's WAL
        // record.
        Err(ReplayError::NotInstalled { .. } | ReplayError::SnapshotDiffers { .. })
            if meta.index > stored.commit =>
        {
            let vote = if meta.term > stored.term { MemberId(0) } else { stored.vote };
            let hard_state = HardState { term: stored.term.max(meta.term), vote, commit: meta.index };
            RecoveredLog { hard_state, entries: Vec::new() }
        }
        Err(error) => return Err(error.to_string()),
    };
    // Uncommitted entries are converted too. By raft's log matching property, every member that has an entry
    // has the same entries before it, and therefore converts it to the same bytes.
    for entry in log.entries.iter_mut().filter(|entry| !entry.data.is_empty()) {
        let converted = convert_entry(entry.data.clone(), &mut state);
        entry.data = converted.map_err(|error| format!("entry {}: {error}", entry.index))?;
        state.mvcc.compact_slice(usize::MAX);
    }
    Ok(log)
}

fn convert_entry(old: Bytes, state: &mut State) -> Result<Bytes, DecodeError> {
    let mut from = Decoder::new(old);
    let mut new = EntryBuilder::new(1, from.remaining());
    let (1, count @ 1..) = (from.u8("entry format")?, from.u32("commands of an entry")?) else {
        return Err(from.error("entry", "unknown format or no commands"));
    };
    for _ in 0..count {
        let mut proposal = decode_command(from.bytes("command")?)?;
        // The old release had no limit on compared keys. Replaying under the current limit would drop an
        // acknowledged write.
        if let Command::Txn(txn) = &mut proposal.command {
            txn::resolve_excessive_compares(state.mvcc.current(), txn);
        }
        state.apply(&proposal);
        new.push(&command::encode(&mut BytesMut::new(), &proposal));
    }
    from.finish("entry")?;
    Ok(new.finish())
}

/// Decodes a command in the old format. Only the attributes command differs: it lacks the trailing release
/// field.
fn decode_command(old: Bytes) -> Result<Proposal, DecodeError> {
    command::decode(old.clone()).or_else(|error| {
        let mut extended = old.to_vec();
        put_release(&mut extended, Some(Release::FIRST));
        let proposal = command::decode(extended.into()).ok();
        proposal.filter(|proposal| matches!(proposal.command, Command::Attributes(_))).ok_or(error)
    })
}
