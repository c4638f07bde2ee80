//! The archiver's view of a cluster, over gRPC.

use crate::remote::cluster::{Cluster, Endpoints};
use crate::remote::error::{self as remote, At, SOURCE};
use crate::remote::feed;
use async_trait::async_trait;
use bytes::Bytes;
use detcd_archive::{
    Change, Clock, Connection, Entry, Error, Feed, Revision, Sample, Snapshot, Source, Succession,
};
use detcd_member::pb::SnapshotRequest;
use detcd_member::pb::detcdpb::{SampleRequest, SampleResponse};
use futures_util::{StreamExt, TryStreamExt, stream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use tokio::sync::{Mutex, mpsc};
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::{Code, Status, Streaming};

fn convert(error: remote::Error) -> Error {
    match error {
        remote::Error::Fatal(text) => Error::Fatal(text),
        // The next connection finds the gap, and begins a new chain.
        remote::Error::Gap(_) => {
            Error::Transient("the cluster compacted changes that were not archived yet".to_owned())
        }
        error => Error::Transient(error.to_string()),
    }
}

fn of_status(status: Status) -> Error {
    convert(remote::Error::of(SOURCE, &status))
}

fn closed() -> Error {
    convert(remote::Error::stream_closed(SOURCE))
}

pub(super) struct ClusterSource {
    pub(super) endpoints: Endpoints,
    pub(super) progress: Progress,
}

/// What the members are told for `detcd doctor`.
#[derive(Clone)]
pub(super) struct Progress {
    pub(super) archiver: Weak<Succession>,
    pub(super) clock: Arc<dyn Clock>,
    pub(super) interval_ms: u32,
}

impl Progress {
    fn backup_age_ms(&self) -> Option<u32> {
        let (_, restorable_at_ms) = self.archiver.upgrade()?.status().restorable?;
        (self.clock.monotonic_ms() - restorable_at_ms).try_into().ok()
    }
}

struct Member {
    progress: Progress,
    cluster: Cluster,
    /// Until the archiver has seen a sample, the cluster may not be the one that it has a backup of.
    has_sampled: AtomicBool,
    requests: mpsc::UnboundedSender<SampleRequest>,
    responses: Mutex<Streaming<SampleResponse>>,
}

#[async_trait]
impl Source for ClusterSource {
    async fn connect(&self) -> Result<Arc<dyn Connection>, Error> {
        let (cluster, (requests, queue)) =
            (self.endpoints.connect().await.map_err(convert)?, mpsc::unbounded_channel());
        let responses = match cluster.operations().sample(UnboundedReceiverStream::new(queue)).await {
            Err(status) if status.code() == Code::Unimplemented => {
                return Err(Error::Fatal(format!(
                    "{} does not support continuous backup; name a member of a current detcd release, not a proxy",
                    cluster.url
                )));
            }
            responses => responses.at(SOURCE).map_err(convert)?,
        };
        Ok(Arc::new(Member {
            progress: self.progress.clone(),
            cluster,
            has_sampled: AtomicBool::new(false),
            requests,
            responses: Mutex::new(responses),
        }))
    }
}

#[async_trait]
impl Connection for Member {
    async fn sample(&self, is_full: bool, past_revision: i64) -> Result<Sample, Error> {
        let has_sampled = self.has_sampled.swap(true, Ordering::Relaxed);
        // If the stream has ended, the response says why.
        _ = self.requests.send(SampleRequest {
            is_full,
            backup_age_ms: self.progress.backup_age_ms().filter(|_| has_sampled),
            interval_ms: self.progress.interval_ms,
            past_revision,
        });
        let response = self.responses.lock().await.message().await.map_err(of_status)?.ok_or_else(closed)?;
        let SampleResponse {
            cluster_id,
            fingerprints,
            revision,
            compacted_revision,
            store_hash,
            entries,
            time_ms,
            hashes,
            past_hashes,
        } = response;
        let entries = entries.into_iter().map(|entry| Entry {
            bucket: entry.bucket.into(),
            key: entry.key.into(),
            value: (!entry.is_deleted).then(|| entry.value.into()),
        });
        let (entries, time_ms) = (entries.collect(), Some(time_ms).filter(|time_ms| *time_ms != 0));
        Ok(Sample {
            cluster_id,
            fingerprints,
            revision,
            compacted_revision,
            store_hash,
            entries,
            time_ms,
            live_hash: hashes.map(|hashes| hashes.live_hash),
            past_hashes: past_hashes.map(|hashes| (hashes.store_hash, hashes.live_hash)),
        })
    }

    fn feed(&self, after_revision: i64) -> Box<dyn Feed> {
        Box::new(feed::Feed::after(self.cluster.clone(), after_revision))
    }

    async fn snapshot(&self) -> Result<Snapshot, Error> {
        // A snapshot is a local read, so a linearizable one must precede it.
        self.cluster.revision().await.map_err(convert)?;
        let mut messages =
            self.cluster.maintenance().snapshot(SnapshotRequest {}).await.map_err(of_status)?.into_inner();
        let first = messages.message().await.map_err(of_status)?.ok_or_else(closed)?;
        let size_bytes = first.remaining_bytes + first.blob.len() as u64;
        let chunks =
            stream::iter([Ok(first)]).chain(messages).map_ok(|message| message.blob).map_err(of_status);
        Ok(Snapshot { size_bytes, chunks: chunks.boxed() })
    }
}

#[async_trait]
impl Feed for feed::Feed {
    async fn next_batch(&mut self) -> Result<Vec<Revision>, Error> {
        let change = |feed::Change { is_delete, kv }: &feed::Change| {
            let key = Bytes::copy_from_slice(kv.key());
            if *is_delete {
                return Change { key, ..Change::default() };
            }
            let (value, create_revision) = (Bytes::copy_from_slice(kv.value()), kv.create_revision());
            Change { key, value, create_revision, version: kv.version(), lease: kv.lease() }
        };
        let batch = feed::Feed::next_batch(self).await.map_err(convert)?;
        Ok(batch
            .iter()
            .map(|revision| Revision { changes: revision.changes.iter().map(change).collect() })
            .collect())
    }
}
