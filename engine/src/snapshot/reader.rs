//! Incrementally decodes a snapshot into a state.

pub(crate) mod reindex;

use super::sections::{Sections, read_counter};
use super::{FileList, MAGIC, MANIFEST_MAGIC, SnapshotError, meta_of, section};
use crate::auth::AuthReader;
use crate::codec::{DecodeError, Decoder};
use crate::command::{decode_alarm, decode_urls};
use crate::dedup_window::DedupWindow;
use crate::gate::Gate;
use crate::history::History;
use crate::ids::{ClusterId, Incarnation, LeaseId, MemberId};
use crate::lease::{Lease, Lessor};
use crate::membership::Member;
use crate::mvcc::{
    Digest, External, Forgotten, IndexRun, Merge, Pager, RECORD_OVERHEAD_BYTES, Rebuilt, Received,
    RecordHeader, RecordRef, ValueFile, rebuild,
};
use crate::raft::SnapshotMeta;
use crate::release::{Release, read_release};
use crate::request::{Alarm, AlarmKind};
use crate::state::State;
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};

/// Reads a snapshot that is pushed in chunks of any size. Each section is decoded only after its checksum is
/// verified, and the state is returned only after its hash is verified.
#[derive(Debug, Default)]
pub struct Reader {
    layout: Layout,
    sections: Sections,
    header: Option<Header>,
    auth: AuthReader,
    leases: Vec<Lease>,
    /// The leases read from the index runs.
    flushed_leases: BTreeMap<LeaseId, Lease>,
    records: Merge,
    /// The number of records read, excluding those of the index runs.
    record_count: u64,
    pub(crate) footprint: Footprint,
    /// Assigns addresses to values. `None` if the state keeps all values in memory.
    pager: Option<Pager>,
    files: Option<FileList>,
    end: Option<End>,
    /// Whether to skip the state hash check. Set by a salvage, which compares the hash itself.
    skips_hash: bool,
}

/// The sizes of the records read so far, used to estimate the index's memory.
#[derive(Debug, Default)]
pub(crate) struct Footprint {
    /// The versions that will be packed, and the length of their keys and inline values.
    pub(crate) packed: u64,
    pub(crate) packed_bytes: u64,
    /// The other versions, and their `resident_bytes`.
    pub(crate) versions: u64,
    pub(crate) resident_bytes: u64,
}

/// The parts of a snapshot that differ between releases. The default is the current layout.
#[derive(Debug)]
pub(crate) struct Layout {
    pub(crate) convert_header: fn(Bytes) -> Result<Bytes, DecodeError>,
    pub(crate) state_hash: fn(&State) -> u128,
}

impl Default for Layout {
    fn default() -> Layout {
        Layout { convert_header: Ok, state_hash: State::hash }
    }
}

#[derive(Debug)]
struct Header {
    cluster: ClusterId,
    meta: SnapshotMeta,
    revision: i64,
    compacted_revision: i64,
    lease_grants: u64,
    alarms: BTreeSet<Alarm>,
    own_alarms: BTreeSet<MemberId>,
    members: BTreeMap<MemberId, Member>,
    removed: BTreeSet<MemberId>,
    version: Release,
    downgrade: Option<Release>,
    auth_enabled: bool,
    auth_revision: u64,
    window: DedupWindow,
    history: History,
}

#[derive(Debug)]
struct End {
    lease_count: u64,
    record_count: u64,
    hash: u128,
}

impl Reader {
    /// Creates a reader that builds a resident state.
    pub fn new() -> Reader {
        Reader::default()
    }

    pub(crate) fn with_layout(layout: Layout) -> Reader {
        Reader { layout, ..Reader::default() }
    }

    /// Creates a reader that builds a paged state; finish it with `finish_paged`. Only a local file may be a
    /// manifest.
    #[doc(hidden)]
    pub fn paged(is_local: bool) -> Reader {
        let sections = Sections::accepting(if is_local { &[MAGIC, MANIFEST_MAGIC] } else { &[MAGIC] });
        Reader { sections, pager: Some(Pager::default()), ..Reader::default() }
    }

    /// Like `paged(false)`, for a snapshot that may omit the values in `received`.
    #[doc(hidden)]
    pub fn resuming(received: Received) -> Reader {
        Reader { pager: Some(Pager::resume(received)), ..Reader::default() }
    }

    /// Returns the stubs created since the last call and their concatenated values, to be written to value
    /// files.
    #[doc(hidden)]
    pub fn take_values(&mut self) -> (Vec<RecordRef>, Vec<u8>) {
        self.pager.as_mut().map(Pager::take_values).unwrap_or_default()
    }

    /// The manifest's file list. `None` unless a manifest has been read.
    #[doc(hidden)]
    pub fn files(&self) -> Option<&FileList> {
        self.files.as_ref()
    }

    /// Adds the contents of the next index run that the manifest names.
    pub(crate) fn add_run(&mut self, entries: Merge, lease_changes: Vec<Lease>) {
        self.records.append(entries);
        apply_lease_changes(&mut self.flushed_leases, lease_changes);
    }

    /// Like `finish`, with the files that a manifest names or that hold the output of `take_values`.
    #[doc(hidden)]
    pub fn finish_paged(
        mut self,
        values: Vec<ValueFile>,
        runs: Vec<IndexRun>,
    ) -> Result<(SnapshotMeta, State), SnapshotError> {
        let pager = self.pager.take().expect("the reader was made by `paged`");
        let next_address = self.files.as_ref().map(|files| files.next_address);
        let (meta, mut state) = self.finish()?;
        let values = pager.finish(values, runs, next_address);
        *state.mvcc.values_mut() = values.map_err(|problem| SnapshotError { at: 0, problem })?;
        Ok((meta, state))
    }

    /// Processes the next bytes of the snapshot.
    pub fn push(&mut self, bytes: &[u8]) -> Result<(), SnapshotError> {
        let mut sections = std::mem::take(&mut self.sections);
        let taken = sections.push(bytes, |kind, payload| self.take_section(kind, payload));
        self.sections = sections;
        taken
    }

    /// Returns the state, after checking that the snapshot is complete and that its state hash matches.
    pub fn finish(mut self) -> Result<(SnapshotMeta, State), SnapshotError> {
        let is_manifest = self.sections.magic == MANIFEST_MAGIC;
        let at = self.sections.finish()?;
        let fail = |problem: String| SnapshotError { at, problem };
        if is_manifest != self.files.is_some() || (is_manifest && self.record_count > 0) {
            return Err(fail(
                "a manifest must have a file list, and a snapshot must have records".to_owned(),
            ));
        }
        // Index runs still hold versions that were compacted after they were written.
        let forgotten = if is_manifest { Forgotten::Skipped } else { Forgotten::Refused };
        let header = self.header.expect("the header is the first section");
        let end = self.end.expect("the end section was read");
        let found = (self.leases.len() as u64, self.record_count);
        if found != (end.lease_count, end.record_count) {
            return Err(fail(format!(
                "{} leases and {} records expected, {} and {} found",
                end.lease_count, end.record_count, found.0, found.1
            )));
        }
        let (revision, compacted) = (header.revision, header.compacted_revision);
        let Rebuilt { store: mvcc, leased } =
            rebuild(revision, compacted, self.records, forgotten).map_err(fail)?;
        let lessor = |leases: Vec<Lease>| {
            Lessor::from_leases(header.lease_grants, leases).map_err(|error| fail(error.to_string()))
        };
        let flushed_leases = lessor(self.flushed_leases.values().copied().collect())?.view();
        if is_manifest {
            apply_lease_changes(&mut self.flushed_leases, self.leases);
            self.leases = self.flushed_leases.into_values().collect();
        }
        let mut leases = lessor(self.leases)?;
        attach_keys(leased, &mut leases).map_err(fail)?;
        let state = State {
            cluster: header.cluster,
            mvcc,
            leases,
            flushed_leases,
            gate: header.alarms.iter().find_map(|alarm| Gate::of_alarm(*alarm)).unwrap_or_default(),
            alarms: header.alarms.into_iter().filter(|alarm| Gate::of_alarm(*alarm).is_none()).collect(),
            own_alarms: header.own_alarms,
            members: header.members,
            removed: header.removed,
            version: header.version,
            downgrade: header.downgrade,
            auth: self.auth.finish(header.auth_enabled, header.auth_revision),
            window: header.window,
            applied: (header.meta.index, header.meta.term),
            history: header.history,
        };
        if header.meta != meta_of(&state) {
            return Err(fail(format!("membership does not match the snapshot header {:?}", header.meta)));
        }
        // I16
        let hash = (self.layout.state_hash)(&state);
        if hash != end.hash && !self.skips_hash {
            return Err(fail(format!("state hash {:032x} expected, {hash:032x} found", end.hash)));
        }
        Ok((header.meta, state))
    }

    fn take_section(&mut self, kind: u8, payload: Bytes) -> Result<(), String> {
        let payload =
            if kind == section::HEADER { (self.layout.convert_header)(payload) } else { Ok(payload) };
        let bytes = payload.map_err(|error| error.to_string())?;
        let payload = Decoder::new(bytes.clone());
        if self.header.is_none() != (kind == section::HEADER) {
            return Err(format!(
                "unexpected section of kind {kind}: the header must come first, and only once"
            ));
        }
        let read = match kind {
            section::HEADER => read_header(payload).map(|header| self.header = Some(header)),
            section::LEASES => read_leases(payload, &mut self.leases),
            section::AUTH => self.auth.piece(payload),
            section::RECORDS => self.read_records(payload),
            section::STUBS => self.read_stubs(payload),
            section::FILES => FileList::decode(payload).map(|files| self.files = Some(files)),
            section::HISTORY if self.files.is_some() => self.read_history(bytes),
            section::OWN_ALARMS if self.files.is_some() => self.read_own_alarms(payload),
            section::END => read_end(payload).map(|end| self.end = Some(end)),
            other => return Err(format!("unknown section kind {other}")),
        };
        read.map_err(|error| error.to_string())
    }

    fn read_history(&mut self, bytes: Bytes) -> Result<(), DecodeError> {
        let (history, header) =
            (History::decode(bytes.clone())?, self.header.as_mut().expect("the header was read"));
        if history.position() != (header.meta.index, header.meta.term) {
            return Err(Decoder::new(bytes).error("history", "it does not end at the manifest's entry"));
        }
        header.history = history;
        Ok(())
    }

    fn read_own_alarms(&mut self, mut from: Decoder) -> Result<(), DecodeError> {
        let (members, header) =
            (read_member_ids(&mut from)?, self.header.as_mut().expect("the header was read"));
        if !members.iter().all(|&member| header.alarms.contains(&Alarm { kind: AlarmKind::NoSpace, member }))
        {
            return Err(from.error("own alarms", "one is not among the header's alarms"));
        }
        header.own_alarms = members.into_iter().collect();
        from.finish("own alarms")
    }

    fn read_stubs(&mut self, mut from: Decoder) -> Result<(), DecodeError> {
        while from.remaining() > 0 {
            let (header, key) = read_record_head(&mut from)?;
            let (value_bytes, digest) =
                (from.u32("value length")?, Digest::from_bytes(from.array("digest")?));
            let stub = RecordRef::stub(header, &key, External { address: 0, value_bytes, digest });
            let found = self.pager.as_ref().and_then(|pager| pager.find(&stub));
            probe!("received_value_reused", found.is_some());
            self.add_record(
                found.ok_or_else(|| from.error("stub", "no earlier transfer delivered its value"))?,
            );
        }
        Ok(())
    }

    fn read_records(&mut self, mut from: Decoder) -> Result<(), DecodeError> {
        while from.remaining() > 0 {
            let (header, key) = read_record_head(&mut from)?;
            let record = RecordRef::new(header, &key, &from.bytes("record value")?);
            let indexed = match &mut self.pager {
                Some(pager) => pager.page(&record),
                None => record,
            };
            self.add_record(indexed);
        }
        Ok(())
    }

    fn add_record(&mut self, record: RecordRef) {
        let footprint = &mut self.footprint;
        if self.header.as_ref().is_some_and(|header| record.mod_revision() < header.compacted_revision) {
            footprint.packed += 1;
            footprint.packed_bytes += record.resident_bytes() - RECORD_OVERHEAD_BYTES;
        } else {
            footprint.versions += 1;
            footprint.resident_bytes += record.resident_bytes();
        }
        self.records.push(record);
        self.record_count += 1;
    }

    pub(crate) fn lease_count(&self) -> u64 {
        self.leases.len() as u64
    }
}

/// Returns the members from a prefix of a `.snap` file. Empty unless its header is intact.
pub fn named_members(prefix: &[u8]) -> Vec<Member> {
    let mut reader = Reader::paged(true);
    // The header has its own checksum, so corruption after it does not matter.
    _ = reader.push(prefix);
    reader.header.map(|header| header.members.into_values().collect()).unwrap_or_default()
}

/// Returns the history from a prefix of a `.snap` file. `None` unless its header is intact.
pub fn named_history(prefix: &[u8]) -> Option<History> {
    let mut reader = Reader::paged(true);
    _ = reader.push(prefix);
    reader.header.map(|header| header.history)
}

/// Returns the revision and the compacted revision from a prefix of a `.snap` file.
pub fn named_revisions(prefix: &[u8]) -> Option<(i64, i64)> {
    let mut reader = Reader::paged(true);
    _ = reader.push(prefix);
    reader.header.map(|header| (header.revision, header.compacted_revision))
}

fn read_header(mut from: Decoder) -> Result<Header, DecodeError> {
    let cluster = ClusterId(from.u64("cluster id")?);
    let index = read_counter(&mut from, "snapshot index")?;
    let term = read_counter(&mut from, "snapshot term")?;
    let voters = read_member_ids(&mut from)?;
    let learners = read_member_ids(&mut from)?;
    let header = Header {
        cluster,
        meta: SnapshotMeta { index, term, voters, learners },
        revision: from.i64("revision")?,
        compacted_revision: from.i64("compacted revision")?,
        lease_grants: read_counter(&mut from, "lease grants")?,
        alarms: read_alarms(&mut from)?,
        own_alarms: BTreeSet::new(),
        members: read_members(&mut from)?,
        removed: read_member_ids(&mut from)?.into_iter().collect(),
        version: read_version(&mut from)?,
        downgrade: read_release(&mut from)?,
        auth_enabled: from.bool("auth enabled")?,
        auth_revision: read_auth_revision(&mut from)?,
        window: DedupWindow::decode(&mut from)?,
        history: History::ending_at((index, term)),
    };
    if crate::release::simulated::is_next_format(header.version.format()) {
        from.u64("revision")?;
    }
    from.finish("header")?;
    Ok(header)
}

/// Reads the cluster version, which is required.
fn read_version(from: &mut Decoder) -> Result<Release, DecodeError> {
    read_release(from)?.ok_or_else(|| from.error("cluster version", "none found"))
}

/// Reads the auth revision. Revisions start at 1, so 0 is invalid.
fn read_auth_revision(from: &mut Decoder) -> Result<u64, DecodeError> {
    match read_counter(from, "auth revision")? {
        0 => Err(from.error("auth revision", "expected at least 1, found 0")),
        revision => Ok(revision),
    }
}

fn read_member_ids(from: &mut Decoder) -> Result<Vec<MemberId>, DecodeError> {
    let count = from.count("member ids", 8)?;
    (0..count).map(|_| from.u64("member id").map(MemberId)).collect()
}

fn read_alarms(from: &mut Decoder) -> Result<BTreeSet<Alarm>, DecodeError> {
    let count = from.count("alarms", 9)?;
    (0..count).map(|_| decode_alarm(from)).collect()
}

fn read_members(from: &mut Decoder) -> Result<BTreeMap<MemberId, Member>, DecodeError> {
    let count = from.count("members", 38)?;
    let mut members = BTreeMap::new();
    for _ in 0..count {
        let id = MemberId(from.u64("member id")?);
        let name = from.text("member name")?;
        let peer_urls = decode_urls(from)?;
        let client_urls = decode_urls(from)?;
        let is_learner = from.bool("learner")?;
        let has_incarnation = from.bool("incarnation known")?;
        let incarnation = Incarnation(from.u64("incarnation")?);
        let incarnation = has_incarnation.then_some(incarnation);
        let release = read_release(from)?;
        members.insert(id, Member { id, name, peer_urls, client_urls, is_learner, incarnation, release });
    }
    Ok(members)
}

fn apply_lease_changes(leases: &mut BTreeMap<LeaseId, Lease>, changes: Vec<Lease>) {
    for change in changes {
        if change == Lease::removal(change.id) {
            leases.remove(&change.id);
        } else {
            leases.insert(change.id, change);
        }
    }
}

pub(crate) fn read_leases(mut from: Decoder, leases: &mut Vec<Lease>) -> Result<(), DecodeError> {
    while from.remaining() > 0 {
        let id = LeaseId(from.i64("lease id")?);
        let grant_number = from.u64("grant number")?;
        let granted_ttl_secs = from.i64("lease ttl")?;
        let is_noted = from.bool("remaining time noted")?;
        let remaining = from.i64("remaining time")?;
        let remaining_ttl_secs = is_noted.then_some(remaining);
        leases.push(Lease { id, grant_number, granted_ttl_secs, remaining_ttl_secs });
    }
    Ok(())
}

fn read_record_head(from: &mut Decoder) -> Result<(RecordHeader, Bytes), DecodeError> {
    let create_revision = from.i64("create revision")?;
    let mod_revision = from.i64("mod revision")?;
    let sub = from.u32("sub revision")?;
    let version = from.i64("version")?;
    let lease = LeaseId(from.i64("record lease")?);
    Ok((RecordHeader { create_revision, mod_revision, sub, version, lease }, from.bytes("record key")?))
}

fn read_end(mut from: Decoder) -> Result<End, DecodeError> {
    let lease_count = from.u64("lease count")?;
    let record_count = from.u64("record count")?;
    let hash = from.u128("state hash")?;
    from.finish("last section")?;
    Ok(End { lease_count, record_count, hash })
}

/// Rebuilds the leases' key sets, which are not stored, from the newest version of each key. I9: each key's
/// lease must exist.
pub(crate) fn attach_keys(leased: Vec<RecordRef>, leases: &mut Lessor) -> Result<(), String> {
    for record in leased {
        if !leases.contains(record.lease()) {
            return Err(format!(
                "key {:?} is attached to lease {:?}, which is missing",
                record.key(),
                record.lease()
            ));
        }
        leases.attach(record.lease(), Bytes::copy_from_slice(record.key()));
    }
    Ok(())
}
