//! The final phase of a run with undetectable data loss. The history may have forked, but once all members
//! can reach each other, at most one side may serve, and a member that has contacted the other side must
//! report the conflict.

use super::Run;
use crate::check::Promise;
use crate::history::{KeyValue, key_value};
use crate::nemesis;
use crate::workload::client::put;
use crate::workload::keys::everything;
use bytes::Bytes;
use detcd_engine::probe;
use detcd_engine::request::{RangeRequest, Reply, Request, Response};
use futures_util::future::join_all;
use madsim::time::{sleep, timeout};
use std::path::Path;
use std::time::Duration;

/// How long the two sides run before the next step. Longer than a member with lost entries needs to get
/// elected.
const APART: Duration = Duration::from_secs(6);
const WRITES_BEFORE_RETURN: usize = 30;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);

impl Run {
    pub(super) async fn one_history_is_served(&self) -> Result<(), String> {
        let places = || 0..self.cluster.data_members();
        for _ in 0..APART.as_secs() {
            join_all(places().map(|place| self.write_marker(place))).await;
            sleep(REQUEST_TIMEOUT).await;
        }
        if self.cluster.has_displaced_volume() && self.swarm.seed.stream("real volumes").happens(500_000) {
            self.real_volumes_return().await;
        }
        nemesis::end_liveness(&self.cluster, &self.trace);
        self.let_recover().await;
        self.followers_keep_up().await?;
        let written =
            join_all(places().map(|place| self.write_marker(place))).await.into_iter().flatten().max();
        let read =
            Vec::from_iter(join_all(places().map(|place| self.read_all(place))).await.into_iter().flatten());
        for (place, revision, keys) in &read {
            let differs = read.iter().find(|other| other.1 == *revision && other.2 != *keys);
            if let Some((other, ..)) = differs {
                let how = format!("members {place} and {other} serve different keys at revision {revision}");
                return Err(Promise::OneHistory.broken(how));
            }
            if Some(*revision) < written {
                let how =
                    format!("member {place} serves revision {revision} after {written:?} was acknowledged");
                return Err(Promise::OneHistory.broken(how));
            }
        }
        places().try_for_each(|place| self.conflict_is_reported(place, read.iter().map(|(place, ..)| *place)))
    }

    /// Reattaches the original volumes one at a time. Before each one is reattached, the forked cluster
    /// writes more entries than it lost. `check::lineage` checks the result.
    async fn real_volumes_return(&self) {
        let places = || 0..self.cluster.data_members();
        for place in places() {
            for _ in 0..WRITES_BEFORE_RETURN {
                if join_all(places().map(|place| self.write_marker(place))).await.iter().all(Option::is_none)
                {
                    break;
                }
            }
            if self.cluster.put_back(place) {
                probe!("real_volume_returned_after_a_fork");
                sleep(APART).await;
            }
        }
    }

    /// Checks that a member that cannot follow its leader stops following and reports why, instead of lagging
    /// silently.
    async fn followers_keep_up(&self) -> Result<(), String> {
        let members = || {
            (0..self.cluster.data_members()).filter_map(|place| Some((place, self.cluster.member(place)?)))
        };
        let Some(leader) = members().map(|(_, member)| member.status()).find(|status| status.is_leader)
        else {
            return Ok(());
        };
        // A leader that has lost a value cannot bring a follower up to date.
        let lagging = || {
            let mut statuses = members().map(|(place, member)| (place, member.status()));
            let found = statuses
                .find(|(_, status)| status.leader == leader.leader && status.applied < leader.applied);
            let (place, status) =
                found.filter(|_| members().all(|(_, member)| member.damaged_values() == 0))?;
            Some(format!("member {place} stays at index {} without an alarm", status.applied))
        };
        self.until(Promise::OneHistory, lagging).await
    }

    fn conflict_is_reported(
        &self,
        place: usize,
        mut serving: impl Iterator<Item = usize>,
    ) -> Result<(), String> {
        let names = self.cluster.machine(place).names(Path::new("/data/member"));
        if !names.iter().any(|name| name == "conflict") || self.cluster.member(place).is_none() {
            return Ok(());
        }
        probe!("second_history_met");
        match serving.next() {
            Some(other) => Err(Promise::OneHistory.broken(format!(
                "member {place} has met a second history, and member {other} still serves reads"
            ))),
            None => Ok(()),
        }
    }

    /// Writes a unique key, and returns its revision if the write succeeds.
    pub(super) async fn write_marker(&self, place: usize) -> Option<i64> {
        let key = Bytes::from(format!("history/{place}/{}", self.history.now().order));
        Some(self.try_request(place, Request::Put(put(&key, Bytes::new()))).await?.revision)
    }

    pub(super) async fn read_all(&self, place: usize) -> Option<(usize, i64, Vec<KeyValue>)> {
        let reply = self.try_request(place, Request::Range(RangeRequest::of(everything()))).await?;
        let Response::Range(found) = reply.response else { unreachable!("it is a range") };
        Some((place, reply.revision, found.kvs.iter().map(key_value).collect()))
    }

    pub(super) async fn try_request(&self, place: usize, request: Request) -> Option<Reply> {
        timeout(REQUEST_TIMEOUT, self.cluster.member(place)?.request(request, false)).await.ok()?.ok()
    }
}
