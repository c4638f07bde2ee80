//! The keys of a scenario, and the transactions that write them.

use crate::progress::Progress;
use crate::server::{self, RETRY_INTERVAL};
use bytes::Bytes;
use detcd::pb::{CompactionRequest, PutRequest, RequestOp, TxnRequest, request_op};
use detcd_testkit::load::keys::{Keys, Random};
use detcd_testkit::{Process, put};
use futures_util::{StreamExt, stream};
use indicatif::HumanCount;
use std::fmt;
use tonic::Code;

const KEY_BYTES: usize = 32;
pub(crate) const PUTS_PER_TXN: usize = 50;
const TXNS_IN_FLIGHT: usize = 8;
const COMPACTED_KEY_BYTES: usize = 40;
/// A compacted dataset is written in this many parts, so that the uncompacted keys never dominate the memory.
const COMPACTED_PARTS: usize = 10;

#[derive(Clone)]
pub(crate) struct Dataset {
    pub(crate) keys: Keys,
    pub(crate) value_bytes: usize,
    /// How often each key is written.
    versions: u64,
    is_compacted: bool,
}

impl Dataset {
    pub(crate) fn new(keys: u64, value_bytes: usize, versions: u64) -> Dataset {
        Dataset { keys: Keys::new(keys, KEY_BYTES, value_bytes), value_bytes, versions, is_compacted: false }
    }

    /// Keys that are written once, and compacted as they are written.
    pub(crate) fn compacted(keys: u64, value_bytes: usize) -> Dataset {
        Dataset {
            keys: Keys::new(keys, COMPACTED_KEY_BYTES, value_bytes),
            value_bytes,
            versions: 1,
            is_compacted: true,
        }
    }

    /// The value of key `number` once `write` has finished.
    pub(crate) fn latest_value(&self, number: u64) -> Bytes {
        self.value(number, self.versions)
    }

    fn value(&self, number: u64, version: u64) -> Bytes {
        self.keys.value(&mut Random::new(version * self.keys.count() + number))
    }

    /// Writes every version of every key, attached to `lease` unless that is 0.
    pub(crate) async fn write(&self, member: &Process, lease: i64) {
        let progress = &Progress::start("writing", self.keys.count() * self.versions);
        let kv = &server::kv(member);
        let firsts: Vec<u64> = (0..self.keys.count()).step_by(PUTS_PER_TXN).collect();
        let parts = if self.is_compacted { COMPACTED_PARTS } else { 1 };
        for version in 1..=self.versions {
            let write = |first| async move {
                let txn = self.txn(first, version, lease);
                while let Err(status) = kv.clone().txn(txn.clone()).await {
                    // On a small machine, the writes themselves can cause a timeout or an election.
                    assert_eq!(status.code(), Code::Unavailable, "a write failed: {status}");
                    progress.note(&format!("retrying a write: {}", status.message()));
                    tokio::time::sleep(RETRY_INTERVAL).await;
                }
                progress.advance(txn.success.len() as u64);
            };
            for part in firsts.chunks(firsts.len().div_ceil(parts)) {
                stream::iter(part.iter().copied()).for_each_concurrent(TXNS_IN_FLIGHT, write).await;
                if self.is_compacted {
                    compact_all(member).await;
                }
            }
        }
    }

    pub(crate) fn txn(&self, first: u64, version: u64, lease: i64) -> TxnRequest {
        let puts = (first..self.keys.count()).take(PUTS_PER_TXN).map(|number| {
            let put = PutRequest { lease, ..put(self.keys.key(number), self.value(number, version)) };
            RequestOp { request: Some(request_op::Request::RequestPut(put)) }
        });
        TxnRequest { success: puts.collect(), ..Default::default() }
    }
}

/// Overwrites one other key, and compacts everything before that.
async fn compact_all(member: &Process) {
    let mut kv = server::kv(member);
    // Each attempt has its own revision, because a compaction that timed out may have been applied.
    let mut attempt = async || {
        let revision = kv.put(put("revision", "")).await?.into_inner().header.unwrap().revision;
        kv.compact(CompactionRequest { revision, physical: true }).await
    };
    while let Err(status) = attempt().await {
        assert_eq!(status.code(), Code::Unavailable, "a compaction failed: {status}");
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

impl fmt::Display for Dataset {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} keys of {} B", HumanCount(self.keys.count()), HumanCount(self.value_bytes as u64))?;
        if self.versions > 1 {
            write!(f, ", written {} times", self.versions)?;
        }
        if self.is_compacted {
            write!(f, ", compacted")?;
        }
        Ok(())
    }
}
