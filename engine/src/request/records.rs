//! The records whose values a response returns.

use super::{RangeResponse, RecordRef, Response, TxnOpResponse, TxnResponse};

impl RangeResponse {
    fn valued_records(&mut self) -> &mut [RecordRef] {
        if self.keys_only { &mut [] } else { &mut self.kvs }
    }

    fn drop_unused_values(&mut self) {
        if self.keys_only {
            self.kvs
                .iter_mut()
                .filter(|record| !record.is_loaded())
                .for_each(|stub| *stub = stub.without_value());
        }
    }
}

impl Response {
    /// The records that a paged store returned without their values. The server loads them before it
    /// responds.
    #[doc(hidden)]
    pub fn stubs(&mut self) -> Vec<&mut RecordRef> {
        let mut stubs = Vec::new();
        match self {
            Response::Range(range) => add(range.valued_records(), &mut stubs),
            Response::Put(prev) => add(prev.as_mut_slice(), &mut stubs),
            Response::DeleteRange(delete) => add(&mut delete.prev_kvs, &mut stubs),
            Response::Txn(txn) => add_txn(txn, &mut stubs),
            _ => {}
        }
        stubs
    }

    /// Gives the stubs of keys-only ranges an empty value, so that a caller may use every record like any
    /// other.
    #[doc(hidden)]
    pub fn drop_unused_values(&mut self) {
        match self {
            Response::Range(range) => range.drop_unused_values(),
            Response::Txn(txn) => drop_in_txn(txn),
            _ => {}
        }
    }
}

fn drop_in_txn(txn: &mut TxnResponse) {
    for op in &mut txn.responses {
        match op {
            TxnOpResponse::Range { response, .. } => response.drop_unused_values(),
            TxnOpResponse::Txn(nested) => drop_in_txn(nested),
            TxnOpResponse::Put { .. } | TxnOpResponse::DeleteRange { .. } => {}
        }
    }
}

fn add<'a>(records: &'a mut [RecordRef], stubs: &mut Vec<&'a mut RecordRef>) {
    stubs.extend(records.iter_mut().filter(|record| !record.is_loaded()));
}

fn add_txn<'a>(txn: &'a mut TxnResponse, stubs: &mut Vec<&'a mut RecordRef>) {
    for op in &mut txn.responses {
        match op {
            TxnOpResponse::Range { response, .. } => add(response.valued_records(), stubs),
            TxnOpResponse::Put { prev_kv, .. } => add(prev_kv.as_mut_slice(), stubs),
            TxnOpResponse::DeleteRange { response, .. } => add(&mut response.prev_kvs, stubs),
            TxnOpResponse::Txn(nested) => add_txn(nested, stubs),
        }
    }
}
