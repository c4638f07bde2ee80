//! Locks and elections in the random walk. Individual calls have no timeout, so a waiter that misses its
//! wakeup is detected.

use super::store::LONG_TTL_SECS;
use super::{Walk, require_equal};
use crate::check::Promise;
use crate::clock::simulated_now;
use crate::nemesis;
use crate::plan::Fault;
use crate::workload::keys::prefix;
use bytes::Bytes;
use detcd_engine::request::{LeaseGrantRequest, LeaseId, RangeRequest, Request, RequestError, Response};
use detcd_engine::simulation::{Tunable, retune};
use futures_util::FutureExt;
use futures_util::future::{try_join, try_join_all};
use madsim::time::{sleep, timeout};
use server_sim::recipes::{self, Acquired, Leadership, Observer, Refusal};
use std::pin::pin;
use std::time::Duration;

const ROUNDS: usize = 3;
const HOLD: Duration = Duration::from_millis(5);
/// How long a member is paused. Longer than it takes to delete a lock key and create it again.
const PAUSE_MS: u64 = 60;

impl Walk {
    /// Checks that an observer reports every value of successive leaders, even if its watch starts late.
    pub(super) async fn observe_election(&mut self) -> Result<(), String> {
        let (observed_at, elected_at) = (self.any_member(), self.leader());
        let delay = Duration::from_millis(self.stream.within(0..3 * PAUSE_MS));
        let member = |place| self.run.cluster.handle(place).expect("it is present");
        let values = ["a", "b", "c", "d"].map(Bytes::from);
        let observe = async {
            let (mut observer, mut found) = (Observer::new(member(observed_at), b"seat", false), Vec::new());
            while found.last() != values.last() {
                let mut next = pin!(observer.next());
                // Simulate a task that is not scheduled for a while after sending its first read.
                if found.is_empty() {
                    assert!(next.as_mut().now_or_never().is_none(), "the election has no leader yet");
                    sleep(delay).await;
                }
                found.push(Bytes::copy_from_slice(next.await?.response.value()));
            }
            Ok(found)
        };
        let lead = async {
            sleep(Duration::from_millis(PAUSE_MS)).await;
            let member = member(elected_at);
            let campaign =
                |value: &Bytes| recipes::campaign(&member, "seat".into(), LeaseId(0), value.clone());
            let Acquired { key, create_revision, lease, .. } = campaign(&values[0]).await?;
            let leadership = Leadership { key, create_revision, lease };
            recipes::proclaim(&member, leadership.clone(), values[1].clone()).await?;
            recipes::proclaim(&member, leadership.clone(), values[2].clone()).await?;
            recipes::resign(&member, leadership).await?;
            campaign(&values[3]).await
        };
        let how = |_| Promise::Progress.broken("an observer does not report the last leader");
        let result = timeout(self.run.recovery(), try_join(observe, lead)).await.map_err(how)?;
        require_equal("an observer", result.map(|(found, _)| found), Ok(values.to_vec()))
    }

    /// Checks that late calls for an ended leadership do not affect a later one with the same key.
    pub(super) async fn use_ended_leadership(&mut self) -> Result<(), String> {
        let (place, lease) = (self.leader(), LeaseId(99));
        let grant = LeaseGrantRequest { id: lease, ttl_secs: LONG_TTL_SECS };
        self.send_valid(place, Request::LeaseGrant(grant)).await?;
        let member = self.run.cluster.handle(place).expect("it is present");
        let campaign = |value: &'static str| recipes::campaign(&member, "chair".into(), lease, value.into());
        let calls = async {
            let Acquired { key, create_revision, .. } = campaign("first").await?;
            let ended = Leadership { key, create_revision, lease };
            recipes::resign(&member, ended.clone()).await?;
            campaign("second").await?;
            let proclaimed = recipes::proclaim(&member, ended.clone(), "late".into()).await;
            recipes::resign(&member, ended).await?;
            let leader = recipes::leader(&member, b"chair").await?.response;
            Ok::<_, Refusal>((proclaimed.err(), Bytes::copy_from_slice(leader.value())))
        };
        require_equal("an ended leadership", calls.await, Ok((Some(Refusal::NotLeader), "second".into())))
    }

    pub(super) async fn contend_for_lock(&mut self) -> Result<(), String> {
        retune(Tunable::WaiterPreemptionMs, Some(self.stream.pick(&[0, 20])));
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
            // The client deletes its lock key and locks again, before the member serving the first call
            // notices.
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

    /// Acquires, checks and releases the lock. `may_be_lost` is true if another call may delete the lock key.
    async fn hold_lock(
        &self,
        place: usize,
        lease: LeaseId,
        hold: Duration,
        may_be_lost: bool,
    ) -> Result<(), String> {
        let member = self.run.cluster.handle(place).expect("it is present");
        let acquired =
            match self.repeat_if_skipped(place, || recipes::lock(&member, "walk".into(), lease)).await {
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
        self.repeat_if_skipped(place, || recipes::unlock(&member, key.clone()))
            .await
            .map(drop)
            .map_err(failed)
    }

    /// Retries a call if a paused member skipped its log entry by installing a snapshot. The member cannot
    /// determine the outcome in that case, so it returns a timeout error before the timeout has elapsed.
    async fn repeat_if_skipped<T, F>(&self, place: usize, call: impl Fn() -> F) -> Result<T, Refusal>
    where
        F: Future<Output = Result<T, Refusal>>,
    {
        let timeout = Duration::from_millis(self.run.swarm.knobs_of(place).request_timeout_ms);
        loop {
            let (sent_at, result) = (simulated_now(), call().await);
            // Compare with half of the timeout, because the member's clock may run fast.
            let is_early = simulated_now() < sent_at + timeout / 2;
            if !is_early || result.as_ref().err() != Some(&RequestError::Timeout.into()) {
                return result;
            }
        }
    }
}
