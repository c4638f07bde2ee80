//! Checks that readiness is accurate: a member that keeps reporting itself ready can commit a put.

use super::Run;
use crate::check::Promise;
use crate::clock::simulated_now;
use crate::network::FrameKind;
use crate::workload::client::put;
use bytes::Bytes;
use detcd_engine::key_range::KeyRange;
use detcd_engine::request::{RangeRequest, Request, RequestError, Response};
use futures_util::future::try_join_all;
use madsim::time::sleep;
use std::time::Duration;

/// The number of rounds. Several are needed, because a fault can surface between a readiness check and a put,
/// and a lossy link makes some of each fail.
const ROUNDS: usize = 6;

impl Run {
    /// Checks that every ready data member can commit a put. `what` describes the fault.
    pub(super) async fn ready_members_commit(&self, what: &str) -> Result<(), String> {
        let check = async |place| {
            let Some(error) = self.fails_while_ready(place).await else { return Ok(()) };
            Err(Promise::Progress
                .broken(format!("{what} member {place} is ready, but its puts fail: {error}")))
        };
        try_join_all((0..self.cluster.data_members()).map(check)).await.map(drop)
    }

    /// Checks that readiness stays accurate when a follower's forwarded writes are lost. This happens if the
    /// connection for writes is stuck on a large packet, while heartbeats and reads use another one.
    pub(super) async fn lost_forwards_are_noticed(&self, leader: usize) -> Result<(), String> {
        let [from, to] =
            [(leader + 1) % self.cluster.data_members(), leader].map(|place| self.cluster.id(place));
        self.cluster.network().lose(from, to, FrameKind::Forward, 1_000_000, Duration::MAX);
        self.ready_members_commit("with a follower's forwards lost,").await
    }

    async fn fails_while_ready(&self, place: usize) -> Option<RequestError> {
        let (member, key, mut last) =
            (self.cluster.handle(place)?, Bytes::from(format!("ready/{place}/{:?}", simulated_now())), None);
        for _ in 0..ROUNDS {
            // Make the same checks as `/readyz`.
            member.health().can_serve().then_some(())?;
            let read = member
                .request(Request::Range(RangeRequest::of(KeyRange::One(key.clone()))), false)
                .await
                .ok()?;
            // On slow disks, a put can be committed after its timeout.
            let Response::Range(found) = read.response else { unreachable!("the request was a range") };
            (found.count == 0).then_some(())?;
            let error = member.request(Request::Put(put(&key, Bytes::new())), false).await.err()?;
            // With a NOSPACE alarm, the member stays ready so that deletes reach it.
            let mut alarms = member.status().alarms;
            member.add_disk_alarm(&mut alarms);
            last = Some((error != RequestError::NoSpace || alarms.is_empty()).then_some(error)?);
            sleep(self.swarm.knobs.election_timeout()).await;
        }
        last
    }
}
