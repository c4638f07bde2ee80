//! Scenarios for states that random faults almost never reach.

use super::Run;
use super::corruption::{key, value};
use crate::case::Case;
use crate::check::Promise;
use crate::cluster::Cluster;
use crate::disk::Flaw;
use crate::nemesis;
use crate::network::Link;
use crate::plan::Fault;
use crate::runner::{Simulator, on_new_thread};
use crate::swarm::{SizeGroup, Swarm};
use crate::trace::Trace;
use crate::workload::client::put;
use bytes::Bytes;
use detcd_engine::key_range::KeyRange;
use detcd_engine::request::{Call, CompactRequest, DeleteRangeRequest, PutRequest, PutValue, Request};
use detcd_engine::simulation::{memory, require_probe};
use madsim::time::sleep;
use server_sim::grpc;
use server_sim::pb::detcdpb::ReplaceMemberRequest;
use server_sim::pb::detcdpb::operations_server::Operations;
use std::sync::Arc;
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);

/// Runs `scenario` with the leader and a follower. Afterwards, all three members must agree and have the
/// first marked value.
fn check<P, F>(
    probe: fn() -> P,
    configure: fn(&mut Swarm),
    scenario: impl FnOnce(Arc<Run>, usize, usize) -> F + Send + 'static,
) where
    F: Future<Output = Result<(), String>> + Send + 'static,
{
    let mut swarm = Case::standard(0, 0).swarm;
    configure(&mut swarm);
    let main = async move {
        let trace = Trace::default();
        let cluster = Cluster::new(&swarm, &trace);
        madsim::task::spawn(cluster.network().clone().deliver_all());
        (0..3).for_each(|place| cluster.start(place));
        let run = Arc::new(Run::without_clients(cluster, swarm, trace));
        run.write_marked_values().await?;
        let (leader, _) = run.make_steady().await?;
        scenario(Arc::clone(&run), leader, (leader + 1) % 3).await?;
        sleep(20 * SECOND).await;
        run.until(Promise::Converges, || run.diverging()).await?;
        for place in 0..3 {
            run.must_read(place, 0).await?;
        }
        run.cluster.clear();
        Ok(())
    };
    let result = on_new_thread(0, || {
        let simulator = Simulator::new(0, 600 * SECOND);
        simulator.run(main)?;
        std::panic::catch_unwind(|| drop(probe())).map_err(|_| "the probe was not reached".to_owned())
    });
    assert_eq!(result, Ok(()), "replay: cargo test --test sim_unit_tests directed");
}

fn with_value_files(swarm: &mut Swarm) {
    (swarm.small_sizes, swarm.knobs.log_bytes_max) = (vec![SizeGroup::ValueFiles], 1024);
}

fn with_short_log(swarm: &mut Swarm) {
    (swarm.small_sizes, swarm.knobs.log_bytes_max) = (vec![SizeGroup::CatchUpEntries], 1024);
}

/// Returns a put that must read the stored value when it is applied.
fn touch() -> Request {
    Request::Put(PutRequest { value: PutValue::Keep, ..put(&key(0), Bytes::new()) })
}

impl Run {
    async fn overwrite(&self, place: usize, keys: usize) -> Result<(), String> {
        for number in 0..keys {
            self.must_succeed(place, Request::Put(put(&key(number), value(number)))).await?;
        }
        Ok(())
    }

    async fn compact_all(&self, place: usize) -> Result<(), String> {
        let revision = self.must_succeed(place, Request::Put(put(&key(1), value(1)))).await?.revision;
        self.must_succeed(place, CompactRequest { revision, physical: false }.into_request()).await.map(drop)
    }

    fn bring_back(&self, place: usize) {
        self.cluster.release(place);
        self.cluster.start(place);
    }
}

#[test]
fn member_starts_alone_although_replay_needs_corrupt_value() {
    check(
        || require_probe("replay_left_to_engine"),
        with_value_files,
        async |run, leader, follower| {
            run.must_succeed(follower, touch()).await?;
            // These entries evict the put from the in-memory log without causing a checkpoint.
            let delete = DeleteRangeRequest { range: KeyRange::One("absent".into()), prev_kv: false };
            for _ in 0..30 {
                run.must_succeed(follower, Request::DeleteRange(delete.clone())).await?;
            }
            sleep(SECOND).await;
            (0..3).for_each(|place| run.cluster.hold(place));
            run.cluster.machine(follower).corrupt_copies("val", &value(0), Flaw::FlippedBit);
            for place in [follower, leader, 3 - leader - follower] {
                run.bring_back(place);
                sleep(20 * SECOND).await;
            }
            Ok(())
        },
    );
}

#[test]
fn member_fetches_state_if_peers_compacted_needed_value() {
    check(
        || require_probe("state_requested_for_compacted_value"),
        with_value_files,
        async |run, leader, follower| {
            run.cluster.hold(follower);
            run.cluster.machine(follower).corrupt_copies("val", &value(0), Flaw::FlippedBit);
            run.must_succeed(leader, touch()).await?;
            run.compact_all(leader).await?;
            sleep(SECOND).await;
            run.bring_back(follower);
            Ok(())
        },
    );
}

#[test]
fn leader_does_not_send_corrupt_memory_in_snapshot() {
    check(
        || require_probe("memory_corruption_found_sending_snapshot"),
        with_short_log,
        async |run, leader, follower| {
            run.cluster.hold(follower);
            run.overwrite(leader, 100).await?;
            run.compact_all(leader).await?;
            // Write a small value, because only small values stay in memory.
            for _ in 0..2 {
                run.must_succeed(leader, Request::Put(put(&"small".into(), "v".into()))).await?;
            }
            sleep(5 * SECOND).await;
            run.cluster.seclude(leader);
            memory::damage(run.cluster.id(leader).0, 0);
            sleep(SECOND).await;
            run.bring_back(follower);
            Ok(())
        },
    );
}

#[test]
fn snapshot_is_installed_during_compaction() {
    let slow_compaction = |swarm: &mut Swarm| {
        with_short_log(swarm);
        (swarm.knobs.compaction_slice_keys, swarm.busy_turn_us) = (1, 20_000);
    };
    check(
        || require_probe("snapshot_installed_during_compaction"),
        slow_compaction,
        async |run, leader, follower| {
            run.overwrite(leader, 1000).await?;
            run.overwrite(leader, 1000).await?;
            run.compact_all(follower).await?;
            let links = Link::all(3).filter(|link| link.to == follower).collect();
            nemesis::inject(&run.cluster, Fault::Cut { links, for_ms: 3000 });
            run.overwrite(leader, 100).await
        },
    );
}

#[test]
fn returning_member_cancels_its_replacement() {
    check(
        || require_probe("replacement_cancelled"),
        |_| (),
        async |run, leader, follower| {
            let (cluster, member) = (&run.cluster, run.cluster.handle(leader).expect("it runs"));
            let before = member.members().await;
            cluster.hold(follower);
            sleep(5 * SECOND).await;
            // Slow down the third member, so that the first step of the replacement cannot commit until the
            // follower is back.
            let third = cluster.machine(3 - leader - follower);
            third.slow_syncs(10 * SECOND, crate::clock::simulated_now() + 5 * SECOND);
            let service = grpc::service(
                member.clone(),
                grpc::ServiceConfig { txn_ops_max: 0, learner_serves_reads: false },
            );
            let request =
                ReplaceMemberRequest { name: cluster.id(follower).to_string(), peer_urls: Vec::new() };
            let operations = third.operations();
            madsim::task::spawn(async move { service.replace_member(tonic::Request::new(request)).await });
            run.until(Promise::Progress, || {
                (third.operations() == operations).then(|| "nothing was proposed".to_owned())
            })
            .await?;
            run.bring_back(follower);
            sleep(20 * SECOND).await;
            assert_eq!(member.members().await, before);
            Ok(())
        },
    );
}

#[test]
fn member_without_memory_for_two_indexes_catches_up_despite_crashes() {
    for variant in 0..8 {
        check(
            || require_probe("restart_for_second_index"),
            with_short_log,
            async move |run, _, _| {
                let mut stream = run.swarm.seed.stream(&format!("second index/{variant}"));
                run.member_catches_up_with_one_index(&mut stream).await?;
                run.write_marked_values().await
            },
        );
    }
}
