//! Where the work of a long read is done: by the readers, so that it delays no other client.

use crate::disk::real_disk;
use crate::disk::recovery::{config_in, deps_on};
use detcd::clock::RealClock;
use detcd::grpc::{self, ServiceConfig};
use detcd::member::{self, Deps};
use detcd::metrics::Metrics;
use detcd::pb::{self, kv_server::Kv};
use detcd::peer::grpc::{DialPlain, GrpcTransport};
use detcd::readers::{Job, KEYS_HERE_MAX, Readers};
use detcd_testkit::PATIENCE;
use futures_util::StreamExt;
use futures_util::future::try_join_all;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use tempfile::TempDir;
use tonic::Request;

/// Runs each job at once, and counts them.
#[derive(Debug, Default)]
struct Counted(AtomicUsize);

impl Readers for Counted {
    fn run(&self, job: Job) {
        self.0.fetch_add(1, Ordering::SeqCst);
        job();
    }

    fn waiting(&self) -> usize {
        0
    }
}

#[tokio::test]
async fn only_long_ranges_run_on_reader_threads() {
    let (dir, readers) = (TempDir::new().unwrap(), Arc::new(Counted::default()));
    let transport =
        GrpcTransport::new(Arc::new(RealClock::start()), Arc::new(DialPlain), Metrics::new().peers);
    let deps = Deps { readers: Arc::<Counted>::clone(&readers), ..deps_on(real_disk(), Arc::new(transport)) };
    let mut config = config_in(dir.path());
    // One segment and no snapshot: the disk is not the subject here.
    (config.wal_segment_bytes, config.engine.snapshot_commands_min) = (1 << 20, 10_000);
    let member = member::start(config, deps, 7).await.unwrap();
    assert!(tokio::time::timeout(PATIENCE, member.handle().serves()).await.expect("it serves in time"));
    let service =
        grpc::service(member.handle(), ServiceConfig { txn_ops_max: 128, learner_serves_reads: false });
    let put = |key| pb::PutRequest {
        key: format!("{key:04}").into(),
        value: vec![0; 200].into(),
        ..Default::default()
    };
    try_join_all((0..=KEYS_HERE_MAX).map(|key| Kv::put(&service, Request::new(put(key))))).await.unwrap();

    let jobs_by_chunk = async |range_end: &'static str| {
        let range = pb::RangeRequest { key: "0".into(), range_end: range_end.into(), ..Default::default() };
        let chunks = service.range_stream(Request::new(range)).await.unwrap().into_inner();
        readers.0.store(0, Ordering::SeqCst);
        let jobs = chunks.map(Result::unwrap).map(|_| readers.0.swap(0, Ordering::SeqCst));
        jobs.collect::<Vec<_>>().await
    };
    assert_eq!(jobs_by_chunk("0010").await, [0]);
    assert_eq!(jobs_by_chunk("9999").await, [1, 1]);
    member.stop().await;
}
