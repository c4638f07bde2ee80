//! The interface to the cluster that is archived.

use crate::error::Error;
use crate::format::{Entry, Revision};
use async_trait::async_trait;
use bytes::Bytes;
use futures_util::stream::BoxStream;
use std::sync::Arc;

/// A linearizable sample of the state that a watch does not show.
#[derive(Clone, Debug, Default)]
pub struct Sample {
    /// The cluster's ID.
    pub cluster_id: u64,
    /// Identify the members' data directories. Only an administrator can learn them.
    pub fingerprints: Vec<u64>,
    /// The current revision.
    pub revision: i64,
    /// The compacted revision.
    pub compacted_revision: i64,
    /// The store hash of docs/data-format.md.
    pub store_hash: Bytes,
    /// Leases, users, roles and alarms.
    pub entries: Vec<Entry>,
    /// The member's wall clock. Release bfecb36e does not report it.
    pub time_ms: Option<i64>,
    /// The store hash that a compaction at `revision` would leave. Release c29e6e2c reports neither this nor the next field.
    pub live_hash: Option<Bytes>,
    /// The store hash and the live hash of the past revision that was asked for, unless that is compacted.
    pub past_hashes: Option<(Bytes, Bytes)>,
}

/// A snapshot file on its way from a member.
pub struct Snapshot {
    /// Its approximate length.
    pub size_bytes: u64,
    /// Its contents.
    pub chunks: BoxStream<'static, Result<Bytes, Error>>,
}

/// A cluster.
#[async_trait]
pub trait Source: Send + Sync {
    /// Successive calls prefer different members.
    async fn connect(&self) -> Result<Arc<dyn Connection>, Error>;
}

/// A connection to one member.
#[async_trait]
pub trait Connection: Send + Sync {
    /// Unless `is_full`, the entries are the changes since the connection's previous sample. `past_revision` may be 0.
    async fn sample(&self, is_full: bool, past_revision: i64) -> Result<Sample, Error>;
    /// Watches all keys from the revision after this one.
    fn feed(&self, after_revision: i64) -> Box<dyn Feed>;
    /// A snapshot that includes every revision that was committed before the call.
    async fn snapshot(&self) -> Result<Snapshot, Error>;
}

/// The cluster's history, in order and without omissions.
#[async_trait]
pub trait Feed: Send {
    /// Waits for one or more whole revisions. Cancel safe.
    async fn next_batch(&mut self) -> Result<Vec<Revision>, Error>;
}
