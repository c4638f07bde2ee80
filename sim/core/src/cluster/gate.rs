//! Closes the cutover gate for a while, during the full workload.

use super::Cluster;
use crate::clock::simulated_now;
use detcd_engine::gate::{Gate, Phase};
use detcd_engine::ids::LeaseId;
use detcd_engine::request::{AlarmRequest, Reply, Request, Response};
use madsim::time::{sleep, timeout};
use std::collections::BTreeSet;
use std::sync::MutexGuard;
use std::time::Duration;

const RETRY: Duration = Duration::from_millis(50);
const PATIENCE: Duration = Duration::from_secs(2);

impl Cluster {
    /// Closes the gate until `until`. Does nothing while an earlier call is in progress.
    pub(crate) async fn close_gate(self, phase: Phase, until: Duration) {
        if self.gate_reopens_at().is_some() {
            return;
        }
        *self.gate_reopens_at() = Some(until);
        let closed = self.set_gate(Gate::default(), phase).await;
        let before = self.revision_and_leases().await;
        while self.gate_reopens_at().is_some_and(|at| simulated_now() < at) {
            sleep(RETRY).await;
        }
        let after = self.revision_and_leases().await;
        assert!(
            before == after || self.agreement().raft().waiver().is_some(),
            "invariant violated: no key or lease changes in phase {phase:?}, but {before:?} became {after:?}"
        );
        self.set_gate(closed, Phase::Open).await;
        *self.gate_reopens_at() = None;
    }

    pub(crate) fn reopen_gate(&self) {
        self.gate_reopens_at().iter_mut().for_each(|at| *at = Duration::ZERO);
    }

    fn gate_reopens_at(&self) -> MutexGuard<'_, Option<Duration>> {
        self.0.gate_reopens_at.lock().expect("no panic while it is held")
    }

    /// Sends a gate change and returns the resulting gate. A request for a stale attempt changes nothing, and
    /// its response contains the current gate.
    async fn set_gate(&self, mut gate: Gate, phase: Phase) -> Gate {
        while gate.phase != phase {
            let request = Request::Alarm(AlarmRequest::Activate(gate.next(phase).to_alarm()));
            let Response::Alarm(alarms) = self.administer(request).await.response else { unreachable!() };
            gate = Gate::of_alarm(alarms[0]).expect("the response has the gate");
        }
        gate
    }

    async fn revision_and_leases(&self) -> (i64, BTreeSet<LeaseId>) {
        let Reply { revision, response, .. } = self.administer(Request::LeaseLeases).await;
        let Response::LeaseLeases(ids) = response else { unreachable!() };
        (revision, ids.into_iter().collect())
    }

    async fn administer(&self, request: Request) -> Reply {
        for place in (0..self.data_members()).cycle() {
            if let Some(member) =
                self.handle(place).filter(|_| !self.is_secluded(place) && !self.slot(place).is_unchecked)
                && let Ok(Ok(reply)) =
                    timeout(PATIENCE, member.for_migration().request(request.clone(), true)).await
            {
                self.trace().event("operator", format_args!("at place {place}: {request:?}: {reply:?}"), &[]);
                return reply;
            }
            sleep(RETRY).await;
        }
        unreachable!("there is a data member")
    }
}
