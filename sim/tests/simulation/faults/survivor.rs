//! A member becomes a cluster of its own while its machine loses power, at one operation of its disk after the other: the next
//! start finds what was there before or the new state, whole.

use detcd_engine::config::Config;
use detcd_engine::ids::{LeaseId, MemberId};
use detcd_engine::key_range::KeyRange;
use detcd_engine::membership::{InitialCluster, Member, MembershipChange};
use detcd_engine::peer_message::PeerMessage;
use detcd_engine::request::{PutLease, PutRequest, PutValue, RangeRequest, Request, Response};
use detcd_engine::survivor::SKIPPED;
use madsim::runtime::Handle;
use madsim::time::sleep;
use server_sim::callers::Callers;
use server_sim::clock::BoxFuture;
use server_sim::handle::MemberHandle;
use server_sim::member::{self, Deps, MemberConfig, StartError};
use server_sim::metrics::Metrics;
use server_sim::peer::pb::{SnapshotAck, SnapshotChunk};
use server_sim::peer::{PeerInbox, Transport};
use server_sim::readers::OnTheSpot;
use server_sim::wire;
use sim_core::case::Case;
use sim_core::clock::SimClock;
use sim_core::disk::{DiskProfile, Machine};
use sim_core::random::Seed;
use sim_core::trace::Trace;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

const KEYS: u64 = 30;
/// Of a member that starts, reads and stops there are fewer.
const OPERATIONS_MAX: u64 = 500;

/// There are no others.
#[derive(Debug)]
struct Nobody;

impl Transport for Nobody {
    fn attach(&self, _: PeerInbox) {}
    fn set_members(&self, _: &[Member]) {}
    fn send(&self, _: PeerMessage) {}
    fn send_chunk(&self, _: MemberId, _: SnapshotChunk) -> BoxFuture<'static, Option<SnapshotAck>> {
        Box::pin(std::future::ready(None))
    }
    fn detach(&self) {}
}

#[derive(Clone, Copy, Debug)]
enum Start {
    /// It founds its cluster, writes, and adds a member that never starts.
    First,
    Again,
    Alone,
}

/// What a member holds: members, keys and revision.
type Found = (usize, u64, i64);

async fn live(machine: Machine, start: Start) -> Result<Found, StartError> {
    let initial_cluster = InitialCluster::new("sim", [vec!["http://10.0.0.1:2380".to_owned()]]);
    let me = *initial_cluster.members.keys().next().expect("one member");
    let engine = Config { snapshot_commands_min: 10, ..Config::new(me, initial_cluster.id) };
    let clock = Arc::new(SimClock::start(1_000_000));
    let deps = Deps {
        disk: Arc::new(machine.boot()),
        clock: Arc::clone(&clock) as _,
        transport: Arc::new(Nobody),
        encode_events: wire::encode_batch,
        readers: Arc::new(OnTheSpot),
        metrics: Metrics::new(),
        callers: Arc::new(Callers::plain(clock)),
        observer: None,
    };
    let (data_dir, wal_segment_bytes) = (PathBuf::from("/data"), 4096);
    let member = match start {
        Start::First => {
            let config = MemberConfig { engine, data_dir, initial_cluster, wal_segment_bytes };
            member::start(config, deps, 1).await?
        }
        Start::Again => member::restart(engine, data_dir, wal_segment_bytes, deps, 2).await?,
        Start::Alone => member::survive(engine, data_dir, wal_segment_bytes, deps, 3).await?,
    };
    let handle = member.handle();
    if matches!(start, Start::First) {
        write(&handle).await;
    }
    let all = KeyRange::From(b"\0".as_slice().into());
    let range = RangeRequest { serializable: true, ..RangeRequest::of(all) };
    let reply = handle.request(Request::Range(range), false).await.expect("it needs no quorum");
    let Response::Range(range) = reply.response else { panic!("{:?}", reply.response) };
    let found = (member.membership().len(), range.count, reply.revision);
    member.stop().await;
    Ok(found)
}

async fn write(handle: &MemberHandle) {
    assert!(handle.reaches(|status| status.is_ready).await);
    for key in 0..KEYS {
        let (value, lease) = (PutValue::Set("value".into()), PutLease::Set(LeaseId(0)));
        let put = PutRequest { key: key.to_string().into(), value, lease, prev_kv: false };
        handle.request(Request::Put(put), false).await.expect("it is alone");
    }
    let peer_urls = vec!["http://10.0.0.2:2380".to_owned()];
    let add = MembershipChange::Add { id: MemberId(2), peer_urls, is_learner: false };
    handle.request(Request::Membership(add), false).await.expect("it is alone");
}

/// `None` where the power failed before it had stopped.
async fn run(machine: &Machine, start: Start) -> Option<Found> {
    let node = Handle::current().create_node().build();
    let mut living = node.spawn(live(machine.clone(), start));
    loop {
        tokio::select! {
            biased;
            found = &mut living => {
                machine.cancel_power_failure();
                machine.process_ends();
                let found = found.expect("the power is on");
                return Some(found.unwrap_or_else(|error| panic!("{start:?}: {error}")));
            }
            () = sleep(Duration::from_millis(100)) => {}
        }
        if machine.is_down() {
            Handle::current().kill(node.id());
            machine.lose_power();
            return None;
        }
    }
}

#[test]
fn force_new_cluster_is_atomic_across_power_failures() {
    let before = (2, KEYS, 1 + KEYS.cast_signed());
    let after = (1, KEYS, before.2 + i64::from(SKIPPED));
    let (mut failures, mut found_late) = (0, 0);
    for seed in 0..10 {
        let mut runtime = madsim::runtime::Runtime::with_seed_and_config(seed, madsim::Config::default());
        runtime.set_time_limit(Duration::from_secs(100_000));
        runtime.block_on(async {
            let profile =
                DiskProfile { sync_us: 0, slow_syncs_per_million: 0, ..Case::standard(1, 1000).swarm.disk };
            let machine = Machine::new("m0".to_owned(), profile, Seed(seed).stream("disk"), Trace::default());
            run(&machine, Start::First).await.expect("no power failure is due");
            for operations in 0..OPERATIONS_MAX {
                machine.fail_after(operations);
                if let Some(found) = run(&machine, Start::Alone).await {
                    assert_eq!(found, after, "{operations} operations");
                    break;
                }
                failures += 1;
                let found = run(&machine, Start::Again).await.expect("no power failure is due");
                assert!([before, after].contains(&found), "after {operations} operations: {found:?}");
                if found == after {
                    found_late += 1;
                    break;
                }
            }
            // Whoever starts it once more, in whichever way, finds the same.
            for start in [Start::Alone, Start::Again, Start::Alone] {
                assert_eq!(run(&machine, start).await, Some(after));
            }
        });
    }
    assert!(failures > 100 && found_late > 0, "{failures} power failures, {found_late} after it was done");
}
