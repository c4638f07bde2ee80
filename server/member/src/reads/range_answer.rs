//! Encodes a Range response in chunks.
//!
//! A gRPC message starts with its length, so a large response takes two passes. The first scans the keys to compute the
//! length. The second encodes one chunk at a time, as fast as the client reads. Between chunks, only a view and a
//! cursor are in memory (`detcd_engine::mvcc::Scan`).
//!
//! Chunks are encoded on the client's thread, which other clients share. Many deleted or filtered keys can lie between
//! two results, so a chunk ends after a bounded number of scanned keys, whether they match or not.

use crate::disk::DiskError;
use crate::metrics::HeldView;
use crate::pb;
use crate::storage::value_store::Loader;
use crate::wire::KeyValue;
use crate::wire::kv::count;
use bytes::{BufMut, Bytes, BytesMut};
use detcd_engine::mvcc::Scan;
use detcd_engine::request::{RangeResponse, RecordRef};
use prost::Message;
use prost::encoding::{WireType, encode_key, encode_varint, encoded_len_varint, key_len};

/// Keys that are looked at for one piece, at most: below a tenth of a millisecond.
const PIECE_KEYS: usize = 500;
/// `RangeResponse.kvs`.
const KVS: u32 = 2;

/// A RangeResponse, on its way to be sent.
#[derive(Debug)]
pub struct RangeAnswer {
    /// Of the whole message.
    length: usize,
    /// In the pieces so far.
    encoded: usize,
    /// Goes first.
    head: Bytes,
    records: Records,
    keys_only: bool,
    /// Goes last.
    tail: Bytes,
    /// `None` if no value has to be read from disk.
    loader: Option<Box<Loader>>,
}

/// What a Range found, or finds as it is asked for it.
#[derive(Debug)]
pub(super) enum Records {
    Found(std::vec::IntoIter<RecordRef>),
    Scanned { scan: Box<Scan>, found: std::vec::IntoIter<RecordRef>, _held: HeldView },
}

impl RangeAnswer {
    /// A piece ends with the record that reaches this.
    pub const PIECE_BYTES: usize = 64 * 1024;
    /// What is found of an answer up to this is kept, and not looked for again.
    pub const FOUND_BYTES_MAX: usize = 1024 * 1024;

    /// Of keys that were found already.
    pub fn of_found(header: Option<pb::ResponseHeader>, found: RangeResponse) -> RangeAnswer {
        let RangeResponse { kvs, keys_only, more, count } = found;
        let records_bytes = kvs.iter().map(|record| field_bytes(&key_value(record.clone(), keys_only))).sum();
        RangeAnswer::new(header, records_bytes, Records::Found(kvs.into_iter()), keys_only, (more, count))
    }

    /// Of keys that are found as they are sent. Looks at all of them once.
    pub fn of_scan(header: Option<pb::ResponseHeader>, scan: Scan, held: HeldView) -> RangeAnswer {
        let (keys_only, count) = (scan.request().keys_only, scan.count());
        let mut ahead = scan.clone();
        let (mut records_bytes, mut kept) = (0, Vec::new());
        while !ahead.is_done() {
            let found = ahead.next_keys(PIECE_KEYS);
            let bytes = |record: &RecordRef| field_bytes(&key_value(record.clone(), keys_only));
            records_bytes += found.iter().map(bytes).sum::<usize>();
            if records_bytes <= Self::FOUND_BYTES_MAX {
                kept.extend(found);
            } else {
                kept = Vec::new();
            }
        }
        let more = ahead.has_more();
        let is_kept = records_bytes <= Self::FOUND_BYTES_MAX;
        let records = if is_kept { Records::Found(kept.into_iter()) } else { Records::of_scan(scan, held) };
        RangeAnswer::new(header, records_bytes, records, keys_only, (more, count))
    }

    fn new(
        header: Option<pb::ResponseHeader>,
        records_bytes: usize,
        records: Records,
        keys_only: bool,
        (more, counted): (bool, u64),
    ) -> RangeAnswer {
        let head = pb::RangeResponse { header, ..Default::default() }.encode_to_vec();
        let tail = pb::RangeResponse { more, count: count(counted), ..Default::default() }.encode_to_vec();
        let length = head.len() + records_bytes + tail.len();
        RangeAnswer {
            length,
            encoded: 0,
            head: head.into(),
            records,
            keys_only,
            tail: tail.into(),
            loader: None,
        }
    }

    /// How many bytes all pieces have together.
    pub fn encoded_len(&self) -> usize {
        self.length
    }

    /// The records that were found, are not encoded yet, and whose values are to be sent.
    pub(crate) fn upcoming(&mut self) -> &mut [RecordRef] {
        let (Records::Found(found) | Records::Scanned { found, .. }) = &mut self.records;
        if self.keys_only { &mut [] } else { found.as_mut_slice() }
    }

    /// Whether `upcoming` holds all records.
    pub(crate) fn is_all_found(&self) -> bool {
        matches!(self.records, Records::Found(_))
    }

    pub(crate) fn set_loader(&mut self, loader: Loader) {
        self.loader = Some(Box::new(loader));
    }

    /// Whether `load` must be called before the next piece. Only `Service::range_streamed` returns such responses.
    #[doc(hidden)]
    pub fn needs_values(&self) -> bool {
        let (Records::Found(found) | Records::Scanned { found, .. }) = &self.records;
        !self.keys_only && found.as_slice().first().is_some_and(|record| !record.is_loaded())
    }

    /// Loads the values of the next pieces.
    ///
    /// # Errors
    /// A value cannot be read.
    #[doc(hidden)]
    pub async fn load(&mut self) -> Result<(), DiskError> {
        let Some(loader) = self.loader.take() else { return Ok(()) };
        let loaded = loader.load_window(self.upcoming()).await;
        self.loader = Some(loader);
        loaded.map(drop)
    }

    /// Appends the next piece, which is empty where keys were looked at in vain; `false` when nothing was left.
    pub fn next_piece(&mut self, piece: &mut BytesMut) -> bool {
        if self.encoded == self.length {
            return false;
        }
        let before = piece.len();
        piece.put(std::mem::take(&mut self.head));
        let mut has_looked = false;
        while piece.len() - before < Self::PIECE_BYTES {
            // Behind the last record there may be many keys that are not asked for.
            if self.encoded + (piece.len() - before) + self.tail.len() == self.length {
                piece.put(std::mem::take(&mut self.tail));
                break;
            }
            if self.needs_values() {
                break;
            }
            let Some(record) = self.records.next_found() else {
                if std::mem::replace(&mut has_looked, true) {
                    break;
                }
                let has_keys = self.records.look();
                assert!(has_keys, "{} bytes were announced, and only {} found", self.length, self.encoded);
                continue;
            };
            let record = key_value(record, self.keys_only);
            encode_key(KVS, WireType::LengthDelimited, piece);
            encode_varint(record.encoded_len() as u64, piece);
            record.encode(piece).expect("the buffer grows");
        }
        self.encoded += piece.len() - before;
        assert!(self.encoded <= self.length, "{} bytes were announced, {} made", self.length, self.encoded);
        true
    }
}

impl Records {
    pub(super) fn of_scan(scan: Scan, held: HeldView) -> Records {
        Records::Scanned { scan: Box::new(scan), found: Vec::new().into_iter(), _held: held }
    }

    /// Whether the limit of a scan left keys out. Of one that is done.
    pub(super) fn has_more(&self) -> bool {
        match self {
            Records::Found(_) => false,
            Records::Scanned { scan, .. } => scan.has_more(),
        }
    }

    /// The next record, however many keys are before it.
    pub(super) fn next(&mut self) -> Option<RecordRef> {
        loop {
            let found = self.next_found();
            if found.is_some() || !self.look() {
                return found;
            }
        }
    }

    /// The next of the records that were found so far.
    fn next_found(&mut self) -> Option<RecordRef> {
        let (Records::Found(found) | Records::Scanned { found, .. }) = self;
        found.next()
    }

    /// Looks at the next keys, once all is taken that was found; `false` where there are none.
    fn look(&mut self) -> bool {
        match self {
            Records::Scanned { scan, found, .. } if !scan.is_done() => {
                *found = scan.next_keys(PIECE_KEYS).into_iter();
                true
            }
            Records::Found(_) | Records::Scanned { .. } => false,
        }
    }
}

pub(super) fn key_value(record: RecordRef, keys_only: bool) -> KeyValue {
    if keys_only { KeyValue::keys_only(record) } else { KeyValue::of(record) }
}

/// What a record takes in a RangeResponse.
pub(super) fn field_bytes(record: &KeyValue) -> usize {
    let length = record.encoded_len();
    key_len(KVS) + encoded_len_varint(length as u64) + length
}

#[cfg(test)]
#[path = "range_answer_tests.rs"]
mod tests;
