use super::*;
use crate::ids::{ClusterId, Incarnation, MemberId};
use crate::raft::EntryKind;
use crate::random::Random;
use crate::wal::{SegmentHeader, encode_batch, encode_closing, encode_header};

const EXPECTED: ExpectedSegment = ExpectedSegment {
    cluster: ClusterId(1),
    member: MemberId(2),
    incarnation: Incarnation(3),
    number: 1,
    previous: None,
};
const FIRST: LogPosition = (1, 1);

/// A segment with votes and replaced entries, and the log that replaying it produces.
struct Written {
    bytes: Vec<u8>,
    log: Suffix,
    /// The offset of the last record before the closing record. It has an entry and the hard state.
    last_record_offset: usize,
}

fn write(seed: u64) -> Written {
    let (mut random, hard_state) = (Random::new(seed), HardState { term: 1, vote: MemberId(0), commit: 1 });
    let ExpectedSegment { cluster, member, incarnation, number, .. } = EXPECTED;
    let tail = LogTail { hard_state, last_index: FIRST.0, last_term: FIRST.1 };
    let header =
        SegmentHeader { cluster, member, incarnation, number, previous: 0, tail, segment_bytes: 2048 };
    let (mut bytes, mut chain) = encode_header(&header);
    let (mut log, mut last_record_offset) = (Suffix { base: FIRST, entries: Vec::new(), hard_state }, 0);
    for is_last in (0..12).map(|step| step == 11) {
        let (is_election, count) = (is_last || random.below(3) == 0, random.below(3).max(is_last.into()));
        if is_election {
            (log.hard_state.term, log.hard_state.vote) = (log.hard_state.term + 1, MemberId(random.below(3)));
            log.entries.truncate(log.entries.len().saturating_sub(random.below(count + 1) as usize));
        }
        let (first, term) = (log.entries.len() as u64 + 2, log.hard_state.term);
        let entry = |index| LogEntry {
            index,
            term,
            kind: EntryKind::Commands,
            data: format!("dRec {index} {term}").into(),
        };
        let entries: Vec<LogEntry> = (first..first + count).map(entry).collect();
        log.entries.extend(entries.clone());
        last_record_offset = bytes.len();
        let record = LogRecord::Append { hard_state: is_election.then_some(log.hard_state), entries };
        encode_batch(&mut chain, &[record], last_record_offset as u64, &mut bytes);
    }
    encode_closing(&mut chain, &mut bytes);
    assert!(bytes.len() < 2048);
    bytes.resize(2048, 0);
    Written { bytes, log, last_record_offset }
}

fn read(bytes: &[u8]) -> Fragments {
    let mut fragments = Fragments::new(vec![FIRST]);
    fragments.push_segment(bytes, &EXPECTED);
    fragments
}

fn flipped(bytes: &[u8], at: usize) -> Vec<u8> {
    let mut bytes = bytes.to_vec();
    bytes[at] ^= 4;
    bytes
}

#[test]
fn peer_restores_exact_log_unless_end_is_lost() {
    for seed in 0..12 {
        let Written { bytes, log, last_record_offset } = write(seed);
        let message = encode_linked(&read(&bytes).entries().cloned().collect::<Vec<_>>());
        for at in 0..bytes.len() {
            let mut fragments = read(&flipped(&bytes, at));
            if let Some(Suffix { base, entries, hard_state }) = fragments.suffix() {
                let expected = (log.after(base), log.hard_state);
                assert_eq!((Some(&entries[..]), hard_state), expected, "seed {seed}, byte {at}");
            }
            decode_linked(message.clone().into())
                .unwrap()
                .into_iter()
                .for_each(|linked| fragments.add(linked));
            let expected = (HEADER_BYTES..last_record_offset).contains(&at).then_some(&log);
            assert_eq!(fragments.whole_log().as_ref(), expected, "seed {seed}, byte {at}");
            assert_eq!(fragments.hard_state(), expected.map(|log| log.hard_state), "seed {seed}, byte {at}");
        }
    }
}

#[test]
fn merging_corrupt_logs_never_yields_wrong_log() {
    let mut restored = 0;
    for seed in 0..2000 {
        let (Written { bytes, log, last_record_offset }, mut random) = (write(seed), Random::new(!seed));
        let mut corrupt = || read(&flipped(&bytes, random.below(last_record_offset as u64) as usize));
        let mut fragments = corrupt();
        corrupt().entries().for_each(|linked| fragments.add(linked.clone()));
        if let Some(found) = fragments.whole_log() {
            assert_eq!(found, log, "seed {seed}");
            restored += 1;
        }
    }
    // The other cases lost a header, the same record, or both sides of a term change.
    assert!(restored > 1000, "only {restored} logs were restored");
}

#[test]
fn salvage_reads_records_after_corrupt_header() {
    let Written { bytes, log, .. } = write(1);
    for at in 0..HEADER_BYTES {
        let mut fragments = Fragments { guesses_headers: true, ..Fragments::new(vec![FIRST]) };
        fragments.push_segment(&flipped(&bytes, at), &EXPECTED);
        assert!(fragments.suffix().unwrap().entries.ends_with(&log.entries[1..]), "byte {at}");
    }
}

#[test]
fn salvage_reads_records_after_lost_first_sector() {
    for seed in 0..100 {
        let Written { mut bytes, log, last_record_offset } = write(seed);
        bytes[..last_record_offset.min(512)].fill(seed as u8);
        let mut fragments = Fragments { guesses_headers: true, ..Fragments::new(vec![FIRST]) };
        fragments.push_segment(&bytes, &EXPECTED);
        let Suffix { base, entries, hard_state } = fragments.suffix().unwrap();
        assert_eq!((Some(&entries[..]), hard_state), (log.after(base), log.hard_state), "seed {seed}");
    }
}

#[test]
fn truncated_segment_has_no_suffix() {
    let bytes = write(1).bytes;
    assert!((0..bytes.len()).all(|length| read(&bytes[..length]).suffix().is_none()));
}

#[test]
fn suffix_after_requires_matching_term() {
    let log = write(1).log;
    let LogEntry { index, term, .. } = log.entries[0];
    assert_eq!(log.after((index, term)), Some(&log.entries[1..]));
    assert_eq!([(index, term + 1), (0, 0), (99, term)].map(|position| log.after(position)), [None; 3]);
}

#[test]
fn corrupt_message_is_rejected() {
    let message = encode_linked(&read(&write(1).bytes).entries().cloned().collect::<Vec<_>>());
    for at in 0..message.len() {
        decode_linked(flipped(&message, at).into()).unwrap_err();
        decode_linked(Bytes::copy_from_slice(&message[..at])).unwrap_err();
    }
}

#[test]
fn corrupt_version_is_distinguished_from_newer_format() {
    let mut header = flipped(&write(1).bytes[..HEADER_BYTES], MAGIC.len());
    assert!(has_corrupt_version(&header));
    let (fields, checksum) = header.split_at_mut(HEADER_BYTES - 4);
    checksum.copy_from_slice(&crc32c::crc32c(fields).to_le_bytes());
    assert!(!has_corrupt_version(&header));
}
