//! The records of one repeated field of a response, found a few at a time.

use super::event_cursor::EventCursor;
use crate::metrics::HeldView;
use crate::wire::KeyValue;
use detcd_engine::mvcc::{RecordRef, Scan};
use detcd_engine::tunable;
use prost::Message;
use prost::encoding::encoded_len_varint;
use std::sync::Arc;

/// The maximum number of keys scanned for one chunk, which takes under a tenth of a millisecond.
pub(super) fn piece_keys() -> usize {
    tunable!(RangePieceKeys, 500)
}

#[derive(Clone, Debug)]
pub(super) struct Records {
    /// Records that have been found but not yet consumed.
    pub(super) found: std::vec::IntoIter<RecordRef>,
    pub(super) rest: Rest,
}

/// The source of the remaining records.
#[derive(Clone, Debug)]
pub(super) enum Rest {
    None,
    Scan { scan: Box<Scan>, _held: Arc<HeldView> },
    Events(EventCursor),
}

impl Records {
    pub(super) fn of_found(found: Vec<RecordRef>) -> Records {
        Records { found: found.into_iter(), rest: Rest::None }
    }

    pub(super) fn of_scan(scan: Scan, held: impl Into<Arc<HeldView>>) -> Records {
        Records::of_rest(Rest::Scan { scan: Box::new(scan), _held: held.into() })
    }

    pub(super) fn of_rest(rest: Rest) -> Records {
        Records { found: Vec::new().into_iter(), rest }
    }

    pub(super) fn are_all_found(&self) -> bool {
        matches!(self.rest, Rest::None)
    }

    /// Whether a finished scan omitted keys because it reached the request's limit.
    pub(super) fn has_more(&self) -> bool {
        matches!(&self.rest, Rest::Scan { scan, .. } if scan.has_more())
    }

    /// Returns the next record, scanning as many keys as that takes.
    pub(super) fn next(&mut self) -> Option<RecordRef> {
        loop {
            let found = self.found.next();
            if found.is_some() || !self.find_more() {
                return found;
            }
        }
    }

    /// Replaces `found`, which must be empty, with the next batch of records, which may be empty. Returns
    /// false at the end.
    pub(super) fn find_more(&mut self) -> bool {
        let found = match &mut self.rest {
            Rest::Scan { scan, .. } if !scan.is_done() => Some(scan.next_keys(piece_keys())),
            Rest::Events(cursor) => cursor.next_records(piece_keys()),
            Rest::None | Rest::Scan { .. } => None,
        };
        found.map(|found| self.found = found.into_iter()).is_some()
    }
}

pub(super) fn key_value(record: RecordRef, keys_only: bool) -> KeyValue {
    if keys_only { KeyValue::keys_only(record) } else { KeyValue::of(record) }
}

/// The size of a message as a field whose number is below 16.
pub(super) fn field_bytes(message: &impl Message) -> usize {
    let length = message.encoded_len();
    1 + encoded_len_varint(length as u64) + length
}
