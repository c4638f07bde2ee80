//! The RangeStream response: a Range response split into messages that the client merges.
//!
//! Each message carries its own keys. As in etcd, only the last has the header, `more` and `count`. Between
//! messages, memory holds only a view, a cursor and the keys of one lookahead scan, which detects the last
//! message.

use super::evaluate::RangeEncoding;
use super::records::{Records, field_bytes, key_value};
use super::streamed::StreamedResponse;
use crate::metrics::HeldView;
use crate::pb;
use crate::wire::kv::range_response;
use detcd_engine::mvcc::Scan;
use detcd_engine::request::{RangeResponse, RecordRef};

/// Produces the chunks of a RangeResponse one at a time.
#[derive(Debug)]
pub struct RangeChunks {
    header: Option<pb::ResponseHeader>,
    records: Records,
    /// The first record of the next chunk.
    ahead: Option<RecordRef>,
    keys_only: bool,
    /// The response's `more` field. `None` for a scan, where it is known only at the end.
    more: Option<bool>,
    count: u64,
    is_finished: bool,
}

impl RangeEncoding for RangeChunks {
    fn of_found(header: Option<pb::ResponseHeader>, found: RangeResponse) -> Self {
        RangeChunks::of_found(header, found)
    }

    fn of_scan(header: Option<pb::ResponseHeader>, scan: Scan, held: HeldView) -> Self {
        RangeChunks::of_scan(header, scan, held)
    }
}

impl RangeChunks {
    /// The target chunk size. A chunk ends with the first record that reaches it.
    pub const CHUNK_BYTES: usize = 256 * 1024;

    /// Chunks a response whose keys have already been found.
    pub fn of_found(header: Option<pb::ResponseHeader>, found: RangeResponse) -> RangeChunks {
        let RangeResponse { kvs, keys_only, more, count } = found;
        RangeChunks::new(header, Records::of_found(kvs), keys_only, Some(more), count)
    }

    /// Chunks a scan, whose keys are found as they are sent. Fetches the first key and counts all of them.
    pub fn of_scan(header: Option<pb::ResponseHeader>, scan: Scan, held: HeldView) -> RangeChunks {
        let (keys_only, count) = (scan.request().keys_only, scan.count());
        RangeChunks::new(header, Records::of_scan(scan, held), keys_only, None, count)
    }

    fn new(
        header: Option<pb::ResponseHeader>,
        mut records: Records,
        keys_only: bool,
        more: Option<bool>,
        count: u64,
    ) -> RangeChunks {
        let ahead = records.next();
        RangeChunks { header, records, ahead, keys_only, more, count, is_finished: false }
    }

    /// Whether building the next chunk scans keys, as opposed to only assembling records that were already
    /// found.
    pub fn looks_at_keys(&self) -> bool {
        !self.records.are_all_found()
    }

    /// Returns the next chunk, or `None` after the last.
    pub fn next_chunk(&mut self) -> Option<pb::RangeStreamResponse> {
        let (header, found) = self.next_records(Self::CHUNK_BYTES)?;
        Some(pb::RangeStreamResponse { range_response: Some(range_response(header, found)) })
    }

    /// Like `next_chunk`, with a lower target size, for a message whose values are loaded as it is sent.
    pub(crate) fn next_streamed(&mut self, size_bytes: usize) -> Option<StreamedResponse> {
        let (header, found) = self.next_records(size_bytes.min(Self::CHUNK_BYTES))?;
        Some(StreamedResponse::of_range_chunk(header, found))
    }

    fn next_records(&mut self, size_bytes: usize) -> Option<(Option<pb::ResponseHeader>, RangeResponse)> {
        if self.is_finished {
            return None;
        }
        let (mut kvs, mut bytes, keys_only) = (Vec::new(), 0, self.keys_only);
        while bytes < size_bytes
            && let Some(record) = self.ahead.take()
        {
            bytes += field_bytes(&key_value(record.clone(), keys_only));
            kvs.push(record);
            self.ahead = self.records.next();
        }
        self.is_finished = self.ahead.is_none();
        if !self.is_finished {
            return Some((None, RangeResponse { kvs, keys_only, more: false, count: 0 }));
        }
        let more = self.more.unwrap_or_else(|| self.records.has_more());
        Some((self.header, RangeResponse { kvs, keys_only, more, count: self.count }))
    }
}

#[cfg(test)]
#[path = "range_chunks_tests.rs"]
mod tests;
