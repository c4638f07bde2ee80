//! A final phase: a follower reads through a leader whose commit index is behind the latest write. The read
//! may fail, but must not return stale data.

use super::Run;
use crate::check::Promise;
use crate::clock::simulated_now;
use crate::network::{FrameKind, Link};
use crate::workload::client::put;
use bytes::Bytes;
use detcd_engine::key_range::KeyRange;
use detcd_engine::request::{RangeRequest, Request, Txn, TxnOp};
use futures_util::future::join_all;
use madsim::time::{sleep, timeout};
use std::time::Duration;

const NEVER: Duration = Duration::MAX;

/// Each form of a linearizable read. One such range, in either branch, makes a transaction linearizable.
fn reads_of(key: &Bytes) -> [Request; 3] {
    let range = |serializable| RangeRequest { serializable, ..RangeRequest::of(KeyRange::One(key.clone())) };
    let txn = |flags: [bool; 2]| {
        let [success, failure] = flags.map(|serializable| vec![TxnOp::Range(range(serializable))]);
        Request::Txn(Txn { compares: Vec::new(), success, failure })
    };
    [Request::Range(range(false)), txn([true, false]), txn([false, true])]
}

impl Run {
    pub(super) async fn follower_reads_are_current(&self) -> Result<(), String> {
        let (cluster, network, election) =
            (&self.cluster, self.cluster.network(), self.swarm.knobs.election_timeout());
        let (leader, _) = self.make_steady().await?;
        let (key, after) =
            (Bytes::from("follower reads"), |places| (leader + places) % cluster.data_members());
        let write = |place| self.must_succeed(place, Request::Put(put(&key, Bytes::new())));
        let links = |keeps: &dyn Fn(&Link) -> bool| {
            Vec::from_iter(
                Link::all(cluster.size())
                    .filter(keeps)
                    .map(|link| (cluster.id(link.from), cluster.id(link.to))),
            )
        };
        let written = if cluster.size() >= 5 {
            // Partition the leader and one follower, and stall their clocks so that they do not notice.
            let minority = [leader, after(1)];
            minority
                .iter()
                .filter_map(|place| cluster.clock(*place))
                .for_each(|clock| clock.stall(simulated_now() + self.recovery()));
            for (from, to) in links(&|link| minority.contains(&link.from) != minority.contains(&link.to)) {
                network.cut(from, to, NEVER);
            }
            write(after(2)).await?.revision
        } else {
            // Only the old leader knows that the write is committed, and the new one cannot commit.
            let written = write(leader).await?.revision;
            links(&|link| link.from == leader)
                .into_iter()
                .for_each(|(from, to)| network.cut(from, to, NEVER));
            links(&|_| true)
                .into_iter()
                .for_each(|(from, to)| network.lose(from, to, FrameKind::AppendResponse, 1_000_000, NEVER));
            sleep(election * 4).await;
            written
        };
        let read = async |(place, request)| {
            let member = cluster.handle(place)?;
            Some((timeout(election, member.request(request, false)).await.ok()?.ok()?.revision, place))
        };
        let reads =
            (0..cluster.data_members()).flat_map(|place| reads_of(&key).map(|request| (place, request)));
        match join_all(reads.map(read)).await.into_iter().flatten().min() {
            Some((seen, place)) if seen < written => Err(Promise::Linearizable
                .broken(format!("member {place} read revision {seen} after {written} was acknowledged"))),
            _ => Ok(()),
        }
    }
}
