//! The walk's lock contention. No call has a timeout here, so a waiter that misses its turn is noticed.

use super::Walk;
use super::store::LONG_TTL_SECS;
use crate::check::Promise;
use crate::nemesis;
use crate::plan::Fault;
use crate::workload::keys::prefix;
use bytes::Bytes;
use detcd_engine::request::{LeaseGrantRequest, LeaseId, RangeRequest, Request, Response};
use futures_util::future::{try_join, try_join_all};
use madsim::time::{sleep, timeout};
use server_sim::recipes::{self, Refusal};
use std::time::Duration;

const ROUNDS: usize = 3;
const HOLD: Duration = Duration::from_millis(5);
/// Longer than a delete and a new claim take.
const PAUSE_MS: u64 = 60;

impl Walk {
    pub(super) async fn contend_for_lock(&mut self) -> Result<(), String> {
        let contenders = try_join_all((100..103).map(|id| self.contend(LeaseId(id))));
        let how = |_| Promise::Progress.broken("a client still waits for a lock that every holder releases");
        timeout(self.run.recovery(), contenders).await.map_err(how)?.map(drop)
    }

    async fn contend(&self, lease: LeaseId) -> Result<(), String> {
        let mut stream = self.run.swarm.seed.stream(&format!("walk/lock/{}", lease.0));
        self.send_valid(0, Request::LeaseGrant(LeaseGrantRequest { id: lease, ttl_secs: LONG_TTL_SECS }))
            .await?;
        for _ in 0..ROUNDS {
            let (place, other) = (stream.pick(&self.present), stream.pick(&self.present));
            let (is_repeated, hold, patience) =
                (stream.happens(300_000), stream.delay(HOLD), stream.delay(HOLD));
            // The client gives up its claim and makes a new one, before the first call's member notices.
            let repeat = async {
                if !is_repeated {
                    return Ok(());
                }
                sleep(patience).await;
                nemesis::inject(&self.run.cluster, Fault::Pause { member: place, for_ms: PAUSE_MS });
                self.unlock(other, format!("walk/{:x}", lease.0).into()).await?;
                self.hold_lock(other, lease, hold, true).await
            };
            try_join(self.hold_lock(place, lease, hold, is_repeated), repeat).await?;
        }
        Ok(())
    }

    /// `may_be_lost` says that another call may delete the claim.
    async fn hold_lock(
        &self,
        place: usize,
        lease: LeaseId,
        hold: Duration,
        may_be_lost: bool,
    ) -> Result<(), String> {
        let member = self.run.cluster.handle(place).expect("it is present");
        let acquired = match recipes::lock(&member, "walk".into(), lease).await {
            Ok(acquired) => acquired,
            Err(Refusal::SessionExpired) if may_be_lost => return Ok(()),
            Err(error) => return Err(Promise::Model.broken(format!("Lock failed: {error}"))),
        };
        let queue =
            RangeRequest { revision: acquired.reached.revision, ..RangeRequest::of(prefix(b"walk/")) };
        let reply = self.send_valid(place, Request::Range(queue)).await?;
        let Response::Range(queue) = reply.response else { unreachable!("it is a range") };
        let oldest = queue.kvs.iter().map(|claim| claim.create_revision()).min();
        if oldest != Some(acquired.create_revision) {
            return Err(Promise::LockHolder.broken(format!("{acquired:?} was granted in {queue:?}")));
        }
        sleep(hold).await;
        self.unlock(place, acquired.key).await
    }

    async fn unlock(&self, place: usize, key: Bytes) -> Result<(), String> {
        let member = self.run.cluster.handle(place).expect("it is present");
        let failed = |error| Promise::Model.broken(format!("Unlock failed: {error}"));
        recipes::unlock(&member, key).await.map(drop).map_err(failed)
    }
}
