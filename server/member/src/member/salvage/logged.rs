//! Indexes the values in WAL entries from before the checkpoint. A salvage uses one to recover a lost value
//! if their hashes match.

use crate::disk::{Disk, DiskError};
use crate::storage::wal::{self, WalConfig};
use bytes::Bytes;
use detcd_engine::command::{Command, decode_entry};
use detcd_engine::mvcc::RecordRef;
use detcd_engine::request::{PutRequest, PutValue, Txn, TxnOp};
use detcd_engine::wal::repair::Fragments;
use std::collections::BTreeMap;

/// The maximum number of a key's puts to try, newest first. This avoids quadratic time for a key with many
/// lost versions.
const CANDIDATES_MAX: usize = 256;

/// The values of each key, oldest first.
#[derive(Debug, Default)]
pub(super) struct LoggedValues(BTreeMap<Bytes, Vec<Bytes>>);

impl LoggedValues {
    pub(super) async fn read(disk: &dyn Disk, wal: &WalConfig) -> Result<LoggedValues, DiskError> {
        let mut fragments = Fragments::new(Vec::new());
        fragments.guesses_headers = true;
        let (fragments, mut values) =
            (wal::read_fragments(disk, wal, fragments).await?, LoggedValues::default());
        for proposal in
            fragments.entries().flat_map(|linked| decode_entry(linked.entry.data.clone())).flatten()
        {
            match &proposal.command {
                Command::Put(put) => values.add_put(put),
                Command::Txn(txn) => values.add_txn(txn),
                _ => {}
            }
        }
        Ok(values)
    }

    fn add_put(&mut self, put: &PutRequest) {
        if let PutValue::Set(value) = &put.value {
            self.0.entry(put.key.clone()).or_default().push(value.clone());
        }
    }

    fn add_txn(&mut self, txn: &Txn) {
        for operation in txn.success.iter().chain(&txn.failure) {
            match operation {
                TxnOp::Put(put) => self.add_put(put),
                TxnOp::Txn(nested) => self.add_txn(nested),
                _ => {}
            }
        }
    }

    pub(super) fn load(&self, stub: &RecordRef) -> Option<RecordRef> {
        let candidates = self.0.get(stub.key())?.iter().rev().take(CANDIDATES_MAX);
        candidates.filter(|value| value.len() == stub.value_bytes()).find_map(|value| stub.with_value(value))
    }
}
