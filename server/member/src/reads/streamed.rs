//! Encodes a Range response in chunks.
//!
//! A gRPC message starts with its length, so a large response takes two passes. The first scans the keys to compute the
//! length. The second encodes one chunk at a time, as fast as the client reads. Between chunks, only a view and a
//! cursor are in memory (`detcd_engine::mvcc::Scan`).
//!
//! Chunks are encoded on the client's thread, which other clients share. Many deleted or filtered keys can lie between
//! two results, so a chunk ends after a bounded number of scanned keys, whether they match or not.

use super::evaluate::RangeEncoding;
use super::load::{Purpose, Source};
use crate::metrics::HeldView;
use crate::pb;
use crate::storage::value_store::window_len;
use crate::wire::KeyValue;
use crate::wire::kv::count;
use bytes::{BufMut, Bytes, BytesMut};
use detcd_engine::mvcc::Scan;
use detcd_engine::request::{RangeResponse, RecordRef, RequestError};
use detcd_engine::{probe, tunable};
use futures_util::{Stream, TryStreamExt, stream};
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
    /// `None` if all records are loaded.
    source: Option<Box<Source>>,
}

/// What a Range found, or finds as it is asked for it.
#[derive(Debug)]
pub(super) enum Records {
    Found(std::vec::IntoIter<RecordRef>),
    Scanned { scan: Box<Scan>, found: std::vec::IntoIter<RecordRef>, _held: HeldView },
}

fn found_bytes_max() -> usize {
    tunable!(RangeFoundBytes, RangeAnswer::FOUND_BYTES_MAX)
}

impl RangeEncoding for RangeAnswer {
    fn of_found(header: Option<pb::ResponseHeader>, found: RangeResponse) -> Self {
        RangeAnswer::of_found(header, found)
    }

    fn of_scan(header: Option<pb::ResponseHeader>, scan: Scan, held: HeldView) -> Self {
        RangeAnswer::of_scan(header, scan, held)
    }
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
            let found = ahead.next_keys(tunable!(RangePieceKeys, PIECE_KEYS));
            let bytes = |record: &RecordRef| field_bytes(&key_value(record.clone(), keys_only));
            records_bytes += found.iter().map(bytes).sum::<usize>();
            if records_bytes <= found_bytes_max() {
                kept.extend(found);
            } else {
                kept = Vec::new();
            }
        }
        let more = ahead.has_more();
        let is_kept = records_bytes <= found_bytes_max();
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
            source: None,
        }
    }

    /// How many bytes all pieces have together.
    pub fn encoded_len(&self) -> usize {
        self.length
    }

    /// The records that were found, are not encoded yet, and whose values are to be sent.
    fn upcoming(&mut self) -> &mut [RecordRef] {
        let (Records::Found(found) | Records::Scanned { found, .. }) = &mut self.records;
        if self.keys_only { &mut [] } else { found.as_mut_slice() }
    }

    fn purpose(&self) -> Purpose {
        Purpose::Part { response_bytes: self.length as u64 }
    }

    /// Loads a small response now, while a failure can still be reported as a status. A large one is loaded by
    /// `into_pieces`.
    pub(crate) async fn load_from(&mut self, source: Source) -> Result<(), RequestError> {
        if matches!(self.records, Records::Found(_)) && self.length <= found_bytes_max() {
            let purpose = self.purpose();
            source.load(self.upcoming(), purpose).await?;
        } else {
            probe!("range_streamed");
            self.source = Some(Box::new(source));
        }
        Ok(())
    }

    /// Checks that the response may be held in memory as a whole.
    pub(crate) fn admit_whole(&self) -> Result<(), RequestError> {
        self.source
            .as_ref()
            .filter(|_| !self.keys_only)
            .map_or(Ok(()), |source| source.admit(self.length as u64))
    }

    /// The same response with all its values in memory, so that `next_piece` alone can encode it.
    pub(crate) async fn into_loaded(mut self) -> Result<RangeAnswer, RequestError> {
        self.admit_whole()?;
        if let Some(source) = self.source.take() {
            let mut found = Vec::new();
            while let Some(record) = self.records.next() {
                found.push(record);
                if found.len().is_multiple_of(PIECE_KEYS) {
                    tokio::task::yield_now().await;
                }
            }
            self.records = Records::Found(found.into_iter());
            let purpose = self.purpose();
            source.load(self.upcoming(), purpose).await?;
        }
        Ok(self)
    }

    fn needs_values(&self) -> bool {
        let (Records::Found(found) | Records::Scanned { found, .. }) = &self.records;
        !self.keys_only && found.as_slice().first().is_some_and(|record| !record.is_loaded())
    }

    /// The remaining pieces, each loaded and encoded when it is polled. A piece consists of whole protobuf fields, and is
    /// empty if no scanned key matched. The stream ends after an error.
    #[doc(hidden)]
    pub fn into_pieces(self) -> impl Stream<Item = Result<Bytes, RequestError>> + Send + 'static {
        stream::try_unfold(self, |mut answer| async move {
            if answer.needs_values() {
                let source = answer.source.clone().expect("a response with stubs has a source");
                let purpose = answer.purpose();
                source.load_window(answer.upcoming(), purpose).await?;
            }
            let capacity = (answer.length - answer.encoded).min(Self::PIECE_BYTES + 1024);
            let mut piece = BytesMut::with_capacity(capacity);
            Ok(answer.next_piece(&mut piece).then(|| (piece.freeze(), answer)))
        })
    }

    /// Reads all values once, for a transport that cannot report an error after the response has begun.
    ///
    /// # Errors
    /// A value cannot be read.
    #[doc(hidden)]
    pub async fn check_values(&self) -> Result<(), RequestError> {
        let Some(source) = self.source.as_ref().filter(|_| !self.keys_only) else { return Ok(()) };
        let (mut found, mut scan) = match &self.records {
            Records::Found(found) => (found.clone(), None),
            Records::Scanned { found, scan, .. } => (found.clone(), Some(scan.clone())),
        };
        loop {
            while found.len() > 0 {
                let length = window_len(found.as_slice().iter().take(PIECE_KEYS));
                let mut window: Vec<_> = found.by_ref().take(length).collect();
                source.load(window.as_mut_slice(), Purpose::STREAM).await?;
                tokio::task::yield_now().await;
            }
            let Some(scan) = scan.as_mut().filter(|scan| !scan.is_done()) else { return Ok(()) };
            found = scan.next_keys(PIECE_KEYS).into_iter();
            tokio::task::yield_now().await;
        }
    }

    /// The message that a client decodes from the pieces.
    ///
    /// # Errors
    /// A value cannot be read.
    #[doc(hidden)]
    pub async fn into_message(self) -> Result<pb::RangeResponse, RequestError> {
        let (mut pieces, mut message) = (std::pin::pin!(self.into_pieces()), pb::RangeResponse::default());
        while let Some(piece) = pieces.try_next().await? {
            message.merge(piece).expect("a piece consists of whole fields");
        }
        Ok(message)
    }

    /// Appends the next piece, which is empty where keys were looked at in vain; `false` when nothing was left.
    pub fn next_piece(&mut self, piece: &mut BytesMut) -> bool {
        if self.encoded == self.length {
            return false;
        }
        let before = piece.len();
        piece.put(std::mem::take(&mut self.head));
        let mut has_looked = false;
        while piece.len() - before < tunable!(RangePieceBytes, Self::PIECE_BYTES) {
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
                *found = scan.next_keys(tunable!(RangePieceKeys, PIECE_KEYS)).into_iter();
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
