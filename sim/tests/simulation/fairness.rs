//! No client starves beside a bulk load, on a leader or a follower.

use crate::faults::{in_cluster, quiet};
use detcd_engine::ids::LeaseId;
use detcd_engine::key_range::KeyRange;
use detcd_engine::request::{
    AuthChange, AuthRequest, PutLease, PutRequest, PutValue, RangeRequest, Request, Response, SortOrder,
    SortTarget,
};
use detcd_engine::simulation::require_probe;
use futures_util::future::join_all;
use madsim::time::{Instant, sleep};
use server_sim::admission::connection;
use server_sim::callers::Proof;
use server_sim::handle::MemberHandle;
use server_sim::memory::Use;
use sim_core::disk::OperationKind;
use sim_core::random::Seed;
use std::time::Duration;

const BULK_WRITES: usize = 100;
const BULK_BYTES: usize = 128 * 1024;

/// Returns the revision, which gives the order in the log.
async fn put(member: &MemberHandle, value_bytes: usize) -> i64 {
    let (value, lease) = (PutValue::Set(vec![0; value_bytes].into()), PutLease::Set(LeaseId(0)));
    let put = PutRequest { key: "key".into(), value, lease, prev_kv: false };
    member.request(Request::Put(put), false).await.expect("no write fails").revision
}

#[test]
fn bulk_load_does_not_starve_other_connections() {
    // Every pair of members, whichever of them leads.
    for seed in 0..9 {
        let mut swarm = quiet();
        swarm.seed = Seed(seed as u64);
        in_cluster(swarm, move |cluster| async move {
            let [bulk, other] = [seed / 3, seed % 3].map(|place| cluster.handle(place).expect("it is up"));
            let first = put(&other, 1).await;
            let started = Instant::now();
            let load = connection(join_all((0..BULK_WRITES).map(|_| put(&bulk, BULK_BYTES))));
            let late = |value_bytes| {
                let other = &other;
                connection(async move {
                    sleep(Duration::from_millis(1)).await;
                    put(other, value_bytes).await - first
                })
            };
            let (_, small, large) = tokio::join!(load, late(10), late(2 * BULK_BYTES));
            assert!(
                small < 20 && large < 30,
                "seed {seed}: the writes came at positions {small} and {large} of a load that took {:?}; replay: cargo \
                 test -p detcd-sim bulk_load_does_not_starve",
                started.elapsed()
            );
        });
    }
}

#[test]
fn sorted_reads_wait_for_memory_across_budget_changes() {
    in_cluster(quiet(), |cluster| async move {
        let _probes = [require_probe("read_waited_for_memory"), require_probe("memory_granted_after_a_wait")];
        let member = cluster.handle(0).expect("it is up");
        member.set_memory_budget(1 << 20);
        let (count, key) = (1000_u16, |number: u16| [&[1][..], &number.to_be_bytes()].concat());
        let write = async |number: u16| {
            let value = PutValue::Set((!number).to_be_bytes().repeat(100).into());
            let put = PutRequest {
                key: key(number).into(),
                value,
                lease: PutLease::Set(LeaseId(0)),
                prev_kv: false,
            };
            member.request(Request::Put(put), false).await.expect("no write fails");
        };
        for first in (0..count).step_by(50) {
            join_all((first..first + 50).map(write)).await;
        }
        sleep(Duration::from_secs(2)).await;
        cluster.machine(0).delay("values", OperationKind::Read, Duration::from_millis(5));
        let read = async |first: u16| {
            let all = RangeRequest::of(KeyRange::From(key(first).into()));
            let sorted = RangeRequest { order: SortOrder::Ascend, target: SortTarget::Value, ..all };
            let reply = member.request(Request::Range(sorted), false).await.expect("it waits");
            let Response::Range(found) = reply.response else { unreachable!("it is a range") };
            let keys = found.kvs.iter().map(|found| found.key().to_vec());
            assert!(keys.eq((first..count).rev().map(key)), "from key {first}");
        };
        let resize = async {
            for size_bytes in [2 << 20, 1 << 20].repeat(10) {
                sleep(Duration::from_millis(1)).await;
                member.set_memory_budget(size_bytes);
            }
        };
        tokio::join!(join_all((0..10).map(|step| read(100 * step))), resize);
        assert_eq!(member.memory().used_bytes(Use::Sorts), 0);
    });
}

#[test]
fn extra_connections_do_not_increase_user_share() {
    for place in 0..3 {
        in_cluster(quiet(), move |cluster| async move {
            let member = cluster.handle(place).expect("it is up");
            let add = |name: &str| {
                let (name, role) = (name.to_owned(), "root".to_owned());
                [
                    AuthChange::UserAdd { name: name.clone(), password: None },
                    AuthChange::UserGrantRole { user: name, role },
                ]
            };
            for change in [add("root"), add("bulk")].into_iter().flatten().chain([AuthChange::Enable]) {
                member.request(Request::Auth(AuthRequest::Change(change)), false).await.expect("it is valid");
            }
            let [root, bulk] =
                ["root", "bulk"].map(|name| member.on_behalf_of(Proof::Certificate(name.to_owned())));
            let first = put(&root, 1).await;
            let load = join_all((0..BULK_WRITES).map(|_| connection(put(&bulk, BULK_BYTES))));
            let late = connection(async {
                sleep(Duration::from_millis(1)).await;
                put(&root, 2 * BULK_BYTES).await - first
            });
            let (_, position) = tokio::join!(load, late);
            assert!(
                position < 30,
                "member {place}: position {position}; replay: cargo test --test simulation extra_connections"
            );
        });
    }
}
