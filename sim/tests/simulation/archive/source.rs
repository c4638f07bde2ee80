//! The archiver's machine: its clocks and output, and its connection to simulated members.

use super::{EPOCH_MS, now_ms};
use async_trait::async_trait;
use detcd_archive::{
    Change, Clock, Connection, Entry, Error, Feed, Reporter, Revision, Sample, Snapshot, Source,
};
use detcd_engine::key_range::KeyRange;
use detcd_engine::request::Request;
use detcd_engine::watch::{WatchCreate, WatchInput};
use futures_util::stream::{self, BoxStream, StreamExt};
use madsim::time::sleep;
use server_sim::grpc::{Backup, ServiceConfig, service};
use server_sim::handle::MemberHandle;
use server_sim::pb::detcdpb::operations_server::Operations;
use server_sim::pb::detcdpb::{SampleRequest, SampleResponse};
use sim_core::client_transport::in_process::InProcess;
use sim_core::client_transport::{CallMetadata, ClientTransport, WatchFeed};
use sim_core::cluster::Cluster;
use sim_core::random::Seed;
use sim_core::watch_response::{WatchEvent, WatchResponse};
use std::fmt::Debug;
use std::sync::atomic::{AtomicI64, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::mpsc;
use tonic::{Status, Streaming};

#[derive(Default)]
pub(super) struct Host {
    /// The errors of the wall clocks here and at the members.
    pub(super) own_error_ms: AtomicI64,
    pub(super) member_error_ms: AtomicI64,
    /// Open connections are rejected once when this changes, as when auth is enabled.
    pub(super) auth_epoch: AtomicI64,
    pub(super) lines: Mutex<Vec<String>>,
}

#[async_trait]
impl Clock for Host {
    fn wall_ms(&self) -> i64 {
        EPOCH_MS + now_ms() + self.own_error_ms.load(Relaxed)
    }

    fn monotonic_ms(&self) -> i64 {
        now_ms()
    }

    async fn sleep(&self, duration_ms: i64) {
        sleep(Duration::from_millis(duration_ms.unsigned_abs())).await;
    }
}

impl Reporter for Host {
    fn say(&self, text: &str) {
        self.lines.lock().unwrap().push(format!("{:>7} {text}", now_ms()));
    }

    fn progress(&self, _: &dyn Fn() -> String) {}
}

fn transient(cause: impl Debug) -> Error {
    Error::Transient(format!("the member failed: {cause:?}"))
}

pub(super) struct SimSource {
    pub(super) cluster: Cluster,
    pub(super) host: Arc<Host>,
    pub(super) attempts: AtomicUsize,
}

struct SimConnection {
    cluster: Cluster,
    place: usize,
    member: MemberHandle,
    host: Arc<Host>,
    auth_epoch: i64,
    requests: mpsc::UnboundedSender<SampleRequest>,
    responses: tokio::sync::Mutex<BoxStream<'static, Result<SampleResponse, Status>>>,
}

#[async_trait]
impl Source for SimSource {
    async fn connect(&self) -> Result<Arc<dyn Connection>, Error> {
        let place = self.attempts.fetch_add(1, Relaxed) % self.cluster.size();
        let member = self.cluster.handle(place).ok_or_else(|| transient("down"))?;
        let (requests, mut queue) = mpsc::unbounded_channel();
        let queue =
            Streaming::from_stream(stream::poll_fn(move |context| queue.poll_recv(context)).map(Ok).boxed());
        let service =
            service(member.clone(), ServiceConfig { txn_ops_max: 128, learner_serves_reads: false });
        let responses =
            service.sample(tonic::Request::new(queue)).await.map_err(transient)?.into_inner().into();
        let (cluster, host, auth_epoch) =
            (self.cluster.clone(), Arc::clone(&self.host), self.host.auth_epoch.load(Relaxed));
        Ok(Arc::new(SimConnection { cluster, place, member, host, auth_epoch, requests, responses }))
    }
}

#[async_trait]
impl Connection for SimConnection {
    async fn sample(&self, is_full: bool, past_revision: i64) -> Result<Sample, Error> {
        // The first sample of a connection is full.
        if !is_full && self.auth_epoch != self.host.auth_epoch.load(Relaxed) {
            return Err(Error::Fatal("permission denied".to_owned()));
        }
        _ = self.requests.send(SampleRequest { is_full, past_revision, ..SampleRequest::default() });
        let response = self.responses.lock().await.next().await.ok_or_else(|| transient("closed"))?;
        let SampleResponse {
            cluster_id,
            fingerprints,
            revision,
            compacted_revision,
            store_hash,
            entries,
            hashes,
            past_hashes,
            ..
        } = response.map_err(transient)?;
        let entries = entries.into_iter().map(|entry| Entry {
            bucket: entry.bucket.into(),
            key: entry.key.into(),
            value: (!entry.is_deleted).then(|| entry.value.into()),
        });
        let (entries, time_ms) =
            (entries.collect(), Some(EPOCH_MS + now_ms() + self.host.member_error_ms.load(Relaxed)));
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
        let transport = InProcess::new(self.cluster.clone(), Seed(0).stream("feed"));
        Box::new(SimFeed { transport, place: self.place, after_revision, watch: None })
    }

    async fn snapshot(&self) -> Result<Snapshot, Error> {
        self.member.request(Request::MemberList { linearizable: true }, true).await.map_err(transient)?;
        let backup = Backup::begin(self.member.clone()).await.map_err(transient)?;
        let chunks = stream::try_unfold(backup, |mut backup| async {
            sleep(Duration::from_millis(20)).await;
            Ok(backup.next().await.map_err(transient)?.map(|message| (message.blob, backup)))
        });
        Ok(Snapshot { size_bytes: 0, chunks: chunks.boxed() })
    }
}

struct SimFeed {
    transport: InProcess,
    place: usize,
    after_revision: i64,
    watch: Option<Box<dyn WatchFeed>>,
}

#[async_trait]
impl Feed for SimFeed {
    async fn next_batch(&mut self) -> Result<Vec<Revision>, Error> {
        if self.watch.is_none() {
            let watch = self.transport.watch(self.place, CallMetadata::default()).await;
            let create = WatchCreate {
                start_revision: self.after_revision + 1,
                ..WatchCreate::of(KeyRange::From("\0".into()))
            };
            self.watch.insert(watch.ok_or_else(|| transient("down"))?).send(WatchInput::Create(create));
        }
        let events = loop {
            match self.watch.as_mut().unwrap().next().await {
                Some(WatchResponse::Events { events, .. }) => break events,
                Some(WatchResponse::Created { .. }) => {}
                other => return Err(transient(other)),
            }
        };
        let change = |WatchEvent { kv, .. }: &WatchEvent| Change {
            key: kv.key.clone(),
            value: kv.value.clone(),
            create_revision: kv.create_revision,
            version: kv.version,
            lease: kv.lease,
        };
        let revisions =
            events.chunk_by(|one, other| one.kv.mod_revision == other.kv.mod_revision).map(|events| {
                self.after_revision += 1;
                assert_eq!(events[0].kv.mod_revision, self.after_revision);
                Revision { changes: events.iter().map(change).collect() }
            });
        Ok(revisions.collect())
    }
}
