//! Encodes a large response in chunks.
//!
//! A gRPC message starts with its length, so a large response takes two passes. The first computes the length
//! from the stubs. The second loads and encodes one chunk at a time, as fast as the client reads. Between
//! chunks, memory holds one window of values, and either the stubs or, for a Range in key order, only a view
//! and a cursor.
//!
//! Chunks are encoded on the client's thread, which other clients share. Many deleted or filtered keys can
//! lie between two results, so a chunk ends after a bounded number of scanned keys, whether they match or
//! not.

use super::error::{ReadError, revocable};
use super::events::LargeEvents;
use super::layout::{LEASE_KEYS, Layout, Part, RecordField, Scans};
use super::load::{Held, Purpose, Source};
use super::records::{Records, Rest, key_value};
use super::size::{SMALL_BYTES_MAX, UNCOUNTED_BYTES_MAX, small_bytes_max};
use super::sliced::Sliced;
use crate::metrics::HeldView;
use crate::pb;
use crate::storage::value_store::{Activity, Items, OpenStream};
use bytes::{BufMut, Bytes, BytesMut};
use detcd_engine::mvcc::{Listing, Scan};
use detcd_engine::request::{RangeResponse, Response, TxnResponse};
use detcd_engine::{probe, tunable};
use futures_util::StreamExt;
use futures_util::stream::{self, BoxStream};
use prost::Message;
use tokio::task::yield_now;
use tonic::Status;

/// A client shows that it is reading by asking for the next piece, so no piece is larger.
const UNSPLIT_BYTES_MAX: usize = 2 * StreamedResponse::PIECE_BYTES;

/// A response of type `M` that is ready for a transport, either whole or streamed.
#[doc(hidden)]
#[derive(Debug)]
pub enum Outgoing<M> {
    Whole(M),
    Streamed(Box<StreamedResponse>),
}

impl<M: Message + Default> Outgoing<M> {
    /// Like `into_message`, but rejects the response to a read if it exceeds the memory limit.
    pub(crate) async fn into_admitted_message(mut self) -> Result<M, Status> {
        if let Outgoing::Streamed(response) = &mut self {
            response.admit_whole()?;
        }
        self.into_message().await
    }

    /// For a transport that needs the whole message in memory.
    ///
    /// # Errors
    /// Fails if a value cannot be read.
    pub async fn into_message(self) -> Result<M, Status> {
        match self {
            Outgoing::Whole(message) => Ok(message),
            Outgoing::Streamed(response) => {
                M::decode(response.into_bytes().await?).map_err(|error| Status::internal(error.to_string()))
            }
        }
    }
}

/// A response that is encoded as it is sent.
#[derive(Clone, Debug)]
pub struct StreamedResponse {
    /// The parts that are not encoded yet, and the length of the whole message.
    layout: Layout,
    encoded_bytes: usize,
    /// `None` if all records are loaded.
    source: Option<Box<(Source, OpenStream)>>,
    /// The reservation for all records if they are loaded, and otherwise for a large value in the last chunk.
    held: Option<Held>,
    sliced: Option<Box<Sliced>>,
    /// That of the stream that this message belongs to.
    activity: Option<Activity>,
}

impl StreamedResponse {
    /// The target chunk size. A chunk ends with the first record that reaches it.
    pub const PIECE_BYTES: usize = 64 * 1024;
    /// A response up to this size is scanned only once, and loaded before it is sent.
    pub const FOUND_BYTES_MAX: usize = SMALL_BYTES_MAX;

    fn new(layout: Layout) -> StreamedResponse {
        StreamedResponse { layout, encoded_bytes: 0, source: None, held: None, sliced: None, activity: None }
    }

    /// A Range response whose keys have been found.
    pub fn of_found(header: Option<pb::ResponseHeader>, found: RangeResponse) -> StreamedResponse {
        StreamedResponse::new(Layout::of_range(header, found))
    }

    /// A Range response whose keys are found as they are sent. This scans all of them once.
    pub fn of_scan(header: Option<pb::ResponseHeader>, scan: Scan, held: HeldView) -> StreamedResponse {
        StreamedResponse::new(Scans::new(held).layout(header, scan))
    }

    /// One message of a RangeStream.
    pub(super) fn of_range_chunk(
        header: Option<pb::ResponseHeader>,
        found: RangeResponse,
    ) -> StreamedResponse {
        StreamedResponse::new(Layout::of_range_chunk(header, found))
    }

    /// The response to a Txn. This scans all keys of its ranges once.
    pub(super) fn of_listed_txn(
        header: Option<pb::ResponseHeader>,
        response: TxnResponse<Listing>,
        held: HeldView,
    ) -> StreamedResponse {
        let mut scans = Scans::new(held);
        StreamedResponse::new(Layout::of_txn(header, response, &mut |header, listing| match listing {
            Listing::Found(found) => Layout::of_range(header, found),
            Listing::Scan(scan) => scans.layout(header, *scan),
        }))
    }

    /// The response to a write. Takes time linear in the number of records.
    pub(crate) fn of_reply(header: Option<pb::ResponseHeader>, response: Response) -> StreamedResponse {
        probe!("reply_streamed");
        StreamedResponse::new(match response {
            Response::Put(prev_kv) => Layout::of_put(header, prev_kv),
            Response::DeleteRange(delete) => Layout::of_delete(header, delete),
            Response::Txn(txn) => Layout::of_txn(header, txn, &mut Layout::of_range),
            _ => unreachable!("every other response is small"),
        })
    }

    /// The response to a `LeaseTimeToLive`. The keys share their memory with the lease.
    pub(crate) fn of_lease(response: pb::LeaseTimeToLiveResponse) -> StreamedResponse {
        StreamedResponse::new(Layout::of_lease(response))
    }

    /// A watch response that consists of `head` and `events`.
    pub(crate) async fn of_events(head: &pb::WatchResponse, events: LargeEvents) -> Result<Self, ReadError> {
        probe!("watch_events_streamed");
        let mut response =
            StreamedResponse::new(Layout::of_events(head, events.cursor(), events.encoded_bytes));
        response.load_from(events.source).await?;
        Ok(response)
    }

    /// The total length of all chunks.
    pub fn encoded_len(&self) -> usize {
        self.layout.length
    }

    /// The size of the next chunk. It shrinks with the window when there are many responses.
    #[doc(hidden)]
    pub fn piece_bytes(&self) -> usize {
        let share_bytes = self.source.as_deref().map_or(usize::MAX, |(source, _)| source.share_bytes());
        tunable!(RangePieceBytes, Self::PIECE_BYTES).min(share_bytes)
    }

    /// Whether all values are in memory, so that `next_piece` can encode the rest without loading any.
    #[doc(hidden)]
    pub fn is_loaded(&self) -> bool {
        self.source.is_none()
    }

    /// Whether the response is counted towards the memory budget, and so must be kept until its chunks are
    /// sent.
    #[doc(hidden)]
    pub fn holds_memory(&self) -> bool {
        self.held.is_some()
    }

    fn fields(&mut self) -> impl Iterator<Item = &mut RecordField> {
        self.layout.parts.iter_mut().filter_map(|part| match part {
            Part::Records(field) => Some(field),
            Part::Fields(_) | Part::LeaseKeys(_) => None,
        })
    }

    fn purpose(&self) -> Purpose {
        Purpose::Part { response_bytes: self.layout.length as u64 }
    }

    /// Loads a small response now, while a failure can still be reported as a status. A large one is loaded
    /// by `into_pieces`.
    pub(crate) async fn load_from(&mut self, source: Source) -> Result<(), ReadError> {
        self.activity.clone_from(&source.activity);
        if self.layout.length <= small_bytes_max() && self.fields().all(|field| field.records.are_all_found())
        {
            let is_counted = self.layout.length > UNCOUNTED_BYTES_MAX;
            self.held = is_counted.then(|| source.try_hold(self.layout.length)).flatten();
            if !is_counted || self.holds_memory() {
                return self.load_found(&source).await;
            }
        }
        probe!("range_streamed");
        let (is_damaged, open) = (source.is_damaged(), source.open_stream());
        self.source = Some(Box::new((source, open)));
        // If a value is known to be unreadable, check all values first. Once a response has begun it can only
        // be aborted, and the client would retry without seeing the cause.
        if is_damaged { Box::pin(self.read_ahead()).await } else { Ok(()) }
    }

    async fn load_found(&mut self, source: &Source) -> Result<(), ReadError> {
        let purpose = self.purpose();
        for field in self.fields().filter(|field| !field.keys_only) {
            source.load(field.records.found.as_mut_slice(), purpose).await?;
        }
        Ok(())
    }

    /// Checks that the response may be held in memory as a whole.
    fn admit_whole(&mut self) -> Result<(), ReadError> {
        let value_bytes =
            self.fields().filter(|field| !field.keys_only).map(|field| field.bytes_left as u64).sum();
        self.source.as_deref().map_or(Ok(()), |(source, _)| source.admit_whole(value_bytes))
    }

    /// The same response with all its values in memory, so that `next_piece` alone can encode it. It must
    /// have no events.
    ///
    /// # Errors
    /// Fails if the values exceed the memory limit or cannot be read.
    #[doc(hidden)]
    pub async fn into_loaded(mut self) -> Result<StreamedResponse, Status> {
        self.admit_whole()?;
        let Some(source) = self.source.take() else { return Ok(self) };
        for field in self.fields() {
            let mut found = Vec::from_iter(&mut field.records.found);
            while field.records.find_more() {
                found.extend(&mut field.records.found);
                yield_now().await;
            }
            field.records = Records::of_found(found);
        }
        self.load_found(&source.0).await?;
        Ok(self)
    }

    /// The remaining chunks, each loaded and encoded when it is polled. A chunk may end within a value, and
    /// is empty if no scanned key matched. The stream ends after an error.
    #[doc(hidden)]
    pub fn into_pieces(self) -> BoxStream<'static, Result<Bytes, Status>> {
        let watched = self.source.as_deref().map(|(source, _)| (source.store(), source.holdings()));
        let next = async |(mut response, mut unsent): (StreamedResponse, Bytes)| {
            response.activity.iter().for_each(Activity::note);
            if unsent.is_empty() {
                let Some(piece) = response.load_piece().await? else { return Ok(None) };
                unsent = piece;
            }
            let is_large = unsent.len() > UNSPLIT_BYTES_MAX;
            let piece =
                if is_large { unsent.split_to(Self::PIECE_BYTES) } else { std::mem::take(&mut unsent) };
            Ok(Some((piece, (response, unsent))))
        };
        let pieces = stream::try_unfold((self, Bytes::new()), next).boxed();
        match watched {
            Some((store, holdings)) => revocable(&store, pieces, Items::Pieces, holdings),
            None => pieces,
        }
    }

    async fn load_piece(&mut self) -> Result<Option<Bytes>, ReadError> {
        let purpose = self.purpose();
        if let Some((source, _)) = self.source.as_deref() {
            self.held = None;
            if let Some(mut sliced) = self.sliced.take() {
                let (slice, held) = sliced.next(source, purpose).await?;
                (self.held, self.sliced) = (held, Some(sliced).filter(|sliced| !sliced.is_done()));
                return Ok(Some(slice));
            }
            let window_bytes = source.window_bytes();
            if let Some(Part::Records(field)) = self.layout.parts.front_mut()
                && field.needs_values(window_bytes)
            {
                let records = field.records.found.as_mut_slice();
                if records[0].value_bytes() > window_bytes {
                    let (record, mut piece) = (records[0].clone(), BytesMut::new());
                    let _loading = source.reserve_for_load(&record).await;
                    source.load(&mut records[..1], purpose).await?;
                    // Encode exactly one record.
                    field.encode(&mut piece, 1, usize::MAX, &mut false);
                    self.encoded_bytes += piece.len();
                    self.held = source.try_hold(piece.len());
                    if self.held.is_some() {
                        return Ok(Some(piece.freeze()));
                    }
                    let (head, sliced) = Sliced::split(&piece, record);
                    self.sliced = Some(Box::new(sliced));
                    return Ok(Some(head));
                }
                source.load_window(records, purpose).await?;
            }
        }
        let capacity = (self.layout.length - self.encoded_bytes).min(self.piece_bytes() + 1024);
        let mut piece = BytesMut::with_capacity(capacity);
        Ok(self.next_piece(&mut piece).then(|| piece.freeze()))
    }

    /// Reads all values once, for a transport that cannot report an error after the response has begun.
    ///
    /// # Errors
    /// Fails if a value cannot be read.
    #[doc(hidden)]
    pub async fn check_values(&self) -> Result<(), Status> {
        Ok(self.read_ahead().await?)
    }

    async fn read_ahead(&self) -> Result<(), ReadError> {
        let mut ahead = self.clone();
        while !ahead.is_loaded() && ahead.load_piece().await?.is_some() {
            // Skip the remaining slices, because the whole value has already been read.
            ahead.sliced = None;
            yield_now().await;
        }
        Ok(())
    }

    async fn into_bytes(mut self) -> Result<Bytes, ReadError> {
        let mut message = BytesMut::with_capacity(self.layout.length);
        while let Some(piece) = self.load_piece().await? {
            message.put(piece);
        }
        Ok(message.freeze())
    }

    /// Appends the next chunk, which is empty if no scanned key matched. Returns false if nothing was left.
    pub fn next_piece(&mut self, piece: &mut BytesMut) -> bool {
        if self.layout.parts.is_empty() {
            return false;
        }
        let start = piece.len();
        // Only `into_pieces` reports activity, so a large message of a stream leaves all its records to that.
        let is_head_only =
            self.activity.is_some() && self.encoded_bytes == 0 && self.layout.length > UNSPLIT_BYTES_MAX;
        let (end, mut may_scan) = (start + if is_head_only { 1 } else { self.piece_bytes() }, true);
        let window_bytes = self.source.as_deref().map_or(usize::MAX, |(source, _)| source.window_bytes());
        while piece.len() < end
            && let Some(part) = self.layout.parts.front_mut()
        {
            match part {
                Part::Fields(fields) => piece.put_slice(fields),
                Part::LeaseKeys(keys) => {
                    if let Some(key) = keys.next() {
                        prost::encoding::bytes::encode(LEASE_KEYS, &key, piece);
                    }
                    if keys.len() > 0 {
                        continue;
                    }
                }
                Part::Records(field) => {
                    if !field.encode(piece, end, window_bytes, &mut may_scan) {
                        break;
                    }
                }
            }
            self.layout.parts.pop_front();
        }
        self.encoded_bytes += piece.len() - start;
        true
    }
}

impl RecordField {
    /// Whether the next record must go through `load_piece`, because it is a stub or exceeds the window.
    fn needs_values(&self, window_bytes: usize) -> bool {
        let next = self.records.found.as_slice().first().filter(|_| !self.keys_only);
        next.is_some_and(|record| !record.is_loaded() || record.value_bytes() > window_bytes)
    }

    /// Appends loaded records until `piece` is `end` bytes long, and returns whether the field is complete.
    fn encode(&mut self, piece: &mut BytesMut, end: usize, window_bytes: usize, may_scan: &mut bool) -> bool {
        // Stop at the announced length, because many keys that do not match may follow the last record.
        while self.bytes_left > 0 {
            if piece.len() >= end || self.needs_values(window_bytes) {
                return false;
            }
            let Some(record) = self.records.found.next() else {
                if !std::mem::take(may_scan) {
                    return false;
                }
                assert!(self.records.find_more(), "{} announced bytes were not found", self.bytes_left);
                continue;
            };
            let start = piece.len();
            match &mut self.records.rest {
                Rest::Events(cursor) => cursor.encode(record, piece),
                _ => prost::encoding::message::encode(self.number, &key_value(record, self.keys_only), piece),
            }
            let bytes_left = self.bytes_left.checked_sub(piece.len() - start);
            self.bytes_left = bytes_left.expect("no more bytes are encoded than were announced");
        }
        true
    }
}

#[cfg(test)]
#[path = "streamed_tests.rs"]
mod tests;
