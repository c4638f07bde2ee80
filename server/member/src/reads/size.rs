//! Decides which responses are small enough to be held in memory as a whole.

use crate::storage::value_store::WINDOW_BYTES_MIN;
use detcd_engine::request::{RecordRef, Response, TxnOpResponse, TxnResponse};
use detcd_engine::tunable;

pub(super) const SMALL_BYTES_MAX: usize = 1024 * 1024;
/// A response up to this size is not counted towards the memory budget, because a streamed one may hold as
/// much.
pub(super) const UNCOUNTED_BYTES_MAX: usize = WINDOW_BYTES_MIN as usize;
/// Bounds the time to lay out a response on a client's thread.
const QUICK_LAYOUT_BYTES_MAX: usize = 128 * 1024;

pub(super) fn small_bytes_max() -> usize {
    tunable!(RangeFoundBytes, SMALL_BYTES_MAX)
}

/// Whether a response may be loaded and encoded as a whole. Stops at the first record that exceeds the limit.
pub(crate) fn is_small(response: &Response) -> bool {
    is_within(response, UNCOUNTED_BYTES_MAX)
}

/// Whether a response has so few records that it needs no reader thread.
pub(crate) fn is_quick_to_lay_out(response: &Response) -> bool {
    is_within(response, QUICK_LAYOUT_BYTES_MAX)
}

fn is_within(response: &Response, limit_bytes: usize) -> bool {
    let mut room_bytes = small_bytes_max().min(limit_bytes);
    match response {
        Response::Put(prev_kv) => fits(prev_kv.as_slice(), false, &mut room_bytes),
        Response::DeleteRange(delete) => fits(&delete.prev_kvs, false, &mut room_bytes),
        Response::Txn(txn) => txn_fits(txn, &mut room_bytes),
        _ => true,
    }
}

fn txn_fits(txn: &TxnResponse, room_bytes: &mut usize) -> bool {
    txn.responses.iter().all(|op| match op {
        TxnOpResponse::Range { response, .. } => fits(&response.kvs, response.keys_only, room_bytes),
        TxnOpResponse::Put { prev_kv, .. } => fits(prev_kv.as_slice(), false, room_bytes),
        TxnOpResponse::DeleteRange { response, .. } => fits(&response.prev_kvs, false, room_bytes),
        TxnOpResponse::Txn(nested) => txn_fits(nested, room_bytes),
    })
}

fn fits(records: &[RecordRef], keys_only: bool, room_bytes: &mut usize) -> bool {
    records.iter().all(|record| {
        let size_bytes = record.size_bytes() as usize - if keys_only { record.value_bytes() } else { 0 };
        room_bytes.checked_sub(size_bytes).map(|left| *room_bytes = left).is_some()
    })
}
