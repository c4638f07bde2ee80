//! No client starves beside a bulk load, on a leader or a follower.

use crate::faults::{in_cluster, quiet};
use detcd_engine::ids::LeaseId;
use detcd_engine::request::{AuthChange, AuthRequest, PutLease, PutRequest, PutValue, Request};
use futures_util::future::join_all;
use madsim::time::{Instant, sleep};
use server_sim::admission::connection;
use server_sim::callers::Proof;
use server_sim::handle::MemberHandle;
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
fn small_and_large_writes_of_other_connections_pass_a_bulk_load() {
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
                 test -p detcd-sim pass_a_bulk_load",
                started.elapsed()
            );
        });
    }
}

#[test]
fn a_user_does_not_gain_by_opening_more_connections() {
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
                "member {place}: position {position}; replay: cargo test --test simulation more_connections"
            );
        });
    }
}
