//! Incrementally encodes a state view as a snapshot.

use super::sections::{put_section, put_section_with};
use super::{FileList, MAGIC, MANIFEST_MAGIC, section, section_bytes};
use crate::auth::AuthWriter;
use crate::codec::Encode;
use crate::command::{COMMAND_BYTES_MAX, UNIT_BYTES_MAX};
use crate::lease::{Lease, LeaseView};
use crate::mvcc::{ByAddress, RecordHeader, RecordRef, Recount};
use crate::raft::SnapshotMeta;
use crate::release::put_release;
use crate::state::{MemoryDamage, StateView, put_alarms, put_members, put_removed};

/// The size at which a section is split even between two versions of one key. This is costly, because the
/// next section has to skip that key's older versions again.
const SECTION_BYTES_WITHIN_KEY: usize = 16 * 1024 * 1024;
/// The size of a section of records in address order. Each takes one read, and one round trip to a peer.
const SEQUENTIAL_SECTION_BYTES: usize = 256 * 1024;
/// A record's header and its two lengths.
const RECORD_FIELDS_BYTES: usize = 44;
const _: () = assert!(SECTION_BYTES_WITHIN_KEY + RECORD_FIELDS_BYTES + COMMAND_BYTES_MAX <= UNIT_BYTES_MAX);
/// The size of an encoded lease.
pub(crate) const LEASE_BYTES: u64 = 33;

/// Encodes a snapshot in chunks. It reads an immutable view, so the state may change between chunks.
#[derive(Debug)]
pub struct Writer {
    state: StateView,
    meta: SnapshotMeta,
    is_manifest: bool,
    /// Yields the records in address order. `None` if they are written in key order.
    by_address: Option<ByAddress>,
    next: Next,
    /// The records of the next section, once they are chosen.
    upcoming: Vec<RecordRef>,
    /// The revision before which values are omitted, because the receiver already has them.
    resume_revision: i64,
    /// The stubs before `resume_revision` that were chosen along with `upcoming`.
    upcoming_stubs: Vec<RecordRef>,
    auth: AuthWriter,
    /// The leases that are left to write. A manifest has only the changes that its index runs lack.
    leases: std::vec::IntoIter<Lease>,
    /// Key and position of the last record written.
    last_record: Option<(Vec<u8>, (i64, u32))>,
    lease_count: u64,
    record_count: u64,
    /// The recomputed hash of the records written so far.
    recount: Recount,
    crc: u32,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Next {
    Header,
    Auth,
    Leases,
    Records,
    End,
    Nothing,
}

impl Writer {
    /// Creates a writer for `state`, whose log position is `meta`.
    pub fn new(meta: SnapshotMeta, state: StateView) -> Writer {
        assert_eq!(meta.index, state.applied.0, "a snapshot holds the state at its index");
        let auth = AuthWriter::new(state.auth.clone());
        Writer {
            state,
            meta,
            is_manifest: false,
            by_address: None,
            next: Next::Header,
            upcoming: Vec::new(),
            resume_revision: 0,
            upcoming_stubs: Vec::new(),
            auth,
            leases: Vec::new().into_iter(),
            last_record: None,
            lease_count: 0,
            record_count: 0,
            recount: Recount::default(),
            crc: 0,
        }
    }

    /// Creates a writer for the manifest of a paged state that has no write buffer.
    #[doc(hidden)]
    pub fn manifest(meta: SnapshotMeta, state: StateView) -> Writer {
        Writer { is_manifest: true, ..Writer::new(meta, state) }
    }

    /// Creates a writer that orders records like this member's value files, so that their values can be read
    /// sequentially. Every release reads records in any order. The output is deterministic for one member,
    /// but differs between members.
    #[doc(hidden)]
    pub fn sequential(meta: SnapshotMeta, state: StateView) -> Writer {
        Writer { by_address: Some(ByAddress::new(&state.mvcc)), ..Writer::new(meta, state) }
    }

    /// Makes a sequential writer omit the values that the receiver has (`Received::resume_revision`).
    #[doc(hidden)]
    #[must_use]
    pub fn resuming_at(self, resume_revision: i64) -> Writer {
        Writer { resume_revision, ..self }
    }

    /// Does a bounded amount of index scanning ahead of the next call of `upcoming`. Returns false once there
    /// is nothing left to scan.
    #[doc(hidden)]
    pub fn prepare(&mut self) -> bool {
        self.by_address.as_mut().is_some_and(ByAddress::scan_step)
    }

    /// Returns the records that will be written next. For a paged state, load them before each `next_piece`.
    #[doc(hidden)]
    pub fn upcoming(&mut self) -> &mut [RecordRef] {
        if self.upcoming.is_empty() && self.upcoming_stubs.is_empty() && !self.is_manifest {
            let is_received =
                |record: &RecordRef| !record.is_loaded() && record.mod_revision() < self.resume_revision;
            let size_bytes = |record: &RecordRef| {
                encoded_bytes(record) - if is_received(record) { record.value_bytes() } else { 0 }
            };
            match &mut self.by_address {
                Some(records) => {
                    let window = records
                        .next_window(tunable!(SnapshotSectionBytes, SEQUENTIAL_SECTION_BYTES), size_bytes);
                    (self.upcoming_stubs, self.upcoming) = window.into_iter().partition(is_received);
                }
                None => self.choose_records(),
            }
        }
        &mut self.upcoming
    }

    /// Reports memory corruption detected while writing. Call it after the last chunk. Readers reject such a
    /// snapshot, so it must not replace an older one.
    pub fn damage(&self) -> Option<MemoryDamage> {
        assert_eq!(self.next, Next::Nothing, "all is written");
        self.state.damage(&self.recount).filter(|_| !self.is_manifest)
    }

    /// Returns the next chunk of about 64 KiB, or `None` after the last.
    pub fn next_piece(&mut self) -> Option<Vec<u8>> {
        match self.next {
            Next::Header => {
                self.next = Next::Auth;
                let mut out = if self.is_manifest { MANIFEST_MAGIC } else { MAGIC }.to_vec();
                out.put_u32_field(u32::from(self.state.version.format()));
                let payload = self.header();
                put_section(&mut out, &mut self.crc, section::HEADER, &payload);
                if self.is_manifest {
                    let files = FileList::encode(self.state.mvcc.values());
                    put_section(&mut out, &mut self.crc, section::FILES, &files);
                    if !self.state.history.is_only_position() {
                        put_section(&mut out, &mut self.crc, section::HISTORY, &self.state.history.encode());
                    }
                    if !self.state.own_alarms.is_empty() {
                        let mut members = Vec::new();
                        put_removed(&mut members, &self.state.own_alarms);
                        put_section(&mut out, &mut self.crc, section::OWN_ALARMS, &members);
                    }
                }
                Some(out)
            }
            Next::Auth => match self.auth.next_piece(section_bytes()) {
                Some(payload) => Some(self.section(section::AUTH, &payload)),
                None => {
                    let flushed =
                        if self.is_manifest { &self.state.flushed_leases } else { &LeaseView::default() };
                    self.leases = self.state.leases.changes_since(flushed).into_iter();
                    self.lease_count = self.leases.len() as u64;
                    self.next = Next::Leases;
                    self.next_piece()
                }
            },
            Next::Leases => match lease_payload(&mut self.leases) {
                Some(payload) => Some(self.section(section::LEASES, &payload)),
                None => {
                    self.next = Next::Records;
                    self.next_piece()
                }
            },
            Next::Records => match self.record_sections() {
                Some(sections) => Some(sections),
                None => {
                    self.next = Next::End;
                    self.next_piece()
                }
            },
            Next::End => {
                self.next = Next::Nothing;
                let mut payload = Vec::new();
                payload.put_u64_field(self.lease_count);
                payload.put_u64_field(self.record_count);
                payload.extend_from_slice(&self.state.hash.to_le_bytes());
                Some(self.section(section::END, &payload))
            }
            Next::Nothing => None,
        }
    }

    fn header(&self) -> Vec<u8> {
        let mut payload = Vec::new();
        payload.put_u64_field(self.state.cluster.0);
        payload.put_u64_field(self.meta.index);
        payload.put_u64_field(self.meta.term);
        for members in [&self.meta.voters, &self.meta.learners] {
            payload.put_u32_field(u32::try_from(members.len()).expect("a few members"));
            for member in members {
                payload.put_u64_field(member.0);
            }
        }
        payload.put_i64_field(self.state.mvcc.revision());
        payload.put_i64_field(self.state.mvcc.compacted_revision());
        payload.put_u64_field(self.state.leases.grants());
        put_alarms(&mut payload, &self.state.alarms, self.state.gate);
        put_members(&mut payload, &self.state.members);
        put_removed(&mut payload, &self.state.removed);
        put_release(&mut payload, Some(self.state.version));
        put_release(&mut payload, self.state.downgrade);
        self.state.auth.put_summary(&mut payload);
        self.state.window.encode(&mut payload);
        if crate::release::simulated::is_next_format(self.state.version.format()) {
            payload.put_i64_field(self.state.mvcc.revision());
        }
        payload
    }

    fn choose_records(&mut self) {
        let (from, after) = match &self.last_record {
            Some((key, position)) => (key.as_slice(), Some((key.as_slice(), *position))),
            None => (&[][..], None),
        };
        let is_written = |record: &RecordRef| {
            after.is_some_and(|(key, last)| record.key() == key && record.position() <= last)
        };
        let mut payload_bytes = 0;
        for record in self.state.mvcc.versions_from(from).skip_while(is_written) {
            let is_new_key = self.upcoming.last().is_none_or(|last| last.key() != record.key());
            if payload_bytes >= if is_new_key { section_bytes() } else { SECTION_BYTES_WITHIN_KEY } {
                break;
            }
            payload_bytes += encoded_bytes(&record);
            self.upcoming.push(record);
        }
        if let Some(last) = self.upcoming.last() {
            self.last_record = Some((last.key().to_vec(), last.position()));
        }
    }

    /// The next sections of stubs and records; `None` once all are written.
    fn record_sections(&mut self) -> Option<Vec<u8>> {
        let mut out = Vec::with_capacity(self.upcoming().iter().map(encoded_bytes).sum::<usize>() + 32);
        for (kind, records) in
            [(section::STUBS, &mut self.upcoming_stubs), (section::RECORDS, &mut self.upcoming)]
        {
            if records.is_empty() {
                continue;
            }
            self.record_count += records.len() as u64;
            put_section_with(&mut out, &mut self.crc, kind, |payload| {
                for record in records.drain(..) {
                    put_record(payload, &record, kind);
                    self.recount.add(&record);
                }
            });
        }
        (!out.is_empty()).then_some(out)
    }

    fn section(&mut self, kind: u8, payload: &[u8]) -> Vec<u8> {
        let mut out = Vec::with_capacity(payload.len() + 9);
        put_section(&mut out, &mut self.crc, kind, payload);
        out
    }
}

fn put_record(out: &mut Vec<u8>, record: &RecordRef, kind: u8) {
    let RecordHeader { create_revision, mod_revision, sub, version, lease } = record.header();
    out.put_i64_field(create_revision);
    out.put_i64_field(mod_revision);
    out.put_u32_field(sub);
    out.put_i64_field(version);
    out.put_i64_field(lease.0);
    out.put_bytes_field(record.key());
    match record.external().filter(|_| kind == section::STUBS) {
        Some(external) => {
            out.put_u32_field(external.value_bytes);
            out.extend_from_slice(&external.digest.to_bytes());
        }
        None => out.put_bytes_field(record.value()),
    }
}

fn encoded_bytes(record: &RecordRef) -> usize {
    RECORD_FIELDS_BYTES + record.key().len() + record.value_bytes()
}

/// The next section of leases; `None` once all are written.
pub(crate) fn lease_payload(leases: &mut impl Iterator<Item = Lease>) -> Option<Vec<u8>> {
    let mut payload = Vec::new();
    for lease in leases.take(section_bytes().div_ceil(LEASE_BYTES as usize)) {
        payload.put_i64_field(lease.id.0);
        payload.put_u64_field(lease.grant_number);
        payload.put_i64_field(lease.granted_ttl_secs);
        payload.put_bool_field(lease.remaining_ttl_secs.is_some());
        payload.put_i64_field(lease.remaining_ttl_secs.unwrap_or(0));
    }
    (!payload.is_empty()).then_some(payload)
}
