//! The leader's handling of leases: keepalives, TTL checkpoints and expiry. See `crate::lease` for the rules.

use super::pending::{WaitsFor, lease_of};
use super::reads::{Requester, WaitingRead};
use super::standby::is_held;
use super::{Engine, queries};
use crate::command::Command;
use crate::ids::{Grant, RequestId};
use crate::lease::Lease;
use crate::peer_message::{LeaseRequest, LeaseResponse, PeerBody};
use crate::request::{Caller, LeaseId, RequestError, Response};
use crate::state::LeaseChange;
use std::collections::BTreeMap;

/// The maximum number of leases that one command expires or checkpoints, which keeps a command far below the
/// entry size limit.
fn leases_per_command() -> usize {
    tunable!(CommandLeases, 10_000)
}

/// The maximum number of lease expiries in flight in the log. This limits the delay of a write behind them to
/// some tens of milliseconds.
const ENDING_LEASES_MAX: usize = 2048;

/// Keepalives that wait for their lease's TTL checkpoint to be cleared through the log.
pub(super) type WaitingForClear = BTreeMap<LeaseId, Vec<Requester>>;

impl Engine {
    /// Routes a local client's lease request to the leader, which alone tracks deadlines.
    pub(super) fn route_lease_request(&mut self, id: RequestId, caller: Caller, request: LeaseRequest) {
        self.wait_for(id, WaitsFor::Lease { caller: caller.clone(), request, sent_at: self.now });
        if self.raft.is_leader() {
            self.reads.push(WaitingRead::Lease(Requester::Client(id), caller, request));
        } else if let Some(leader) = self.raft.leader() {
            let message = self.address(leader, PeerBody::LeaseRequest { id, caller, request });
            probe!("lease_asked_of_a_follower");
            self.effects.send.push(message);
        }
    }

    /// Serves a lease request whose read index has been confirmed and applied.
    pub(super) fn serve_lease_request(&mut self, asker: Requester, caller: &Caller, request: LeaseRequest) {
        if !self.leadership.committed_in_term {
            return self.send_lease_response(asker, Err(RequestError::NotLeader));
        }
        if let Err(refusal) = queries::authorize_lease(&self.state, caller, request) {
            return self.send_lease_response(asker, Err(refusal));
        }
        match request {
            LeaseRequest::KeepAlive(id) => self.keep_alive(asker, id),
            LeaseRequest::TimeToLive(request) => {
                let left_ms = self.deadlines.remaining_ms(request.id, self.now);
                let response = queries::time_to_live(&self.state, request, left_ms);
                self.send_lease_response(asker, Ok(LeaseResponse::TimeToLive(response)));
            }
        }
    }

    fn keep_alive(&mut self, asker: Requester, id: LeaseId) {
        let grant = self.state.leases.get(id).map(Lease::grant);
        let Some(grant) = grant.filter(|_| !self.deadlines.is_expiring(id)) else {
            probe!("keepalive_too_late");
            return self.send_lease_response(asker, Ok(LeaseResponse::KeepAlive { ttl_secs: 0 }));
        };
        if self.deadlines.needs_clearing(id) {
            let waiting = self.waiting_for_clear.entry(id).or_default();
            probe!("checkpoint_cleared_before_keepalive");
            probe!("keepalives_shared_a_clear", !waiting.is_empty());
            waiting.push(asker);
            if waiting.len() == 1 {
                self.deadlines.clearing(id);
                self.propose_own(Command::LeaseRemaining(vec![(grant, None)]));
            }
            return;
        }
        self.renew(id, &[asker]);
    }

    fn renew(&mut self, id: LeaseId, askers: &[Requester]) {
        let granted = self.state.leases.get(id).map(|lease| lease.granted_ttl_secs);
        let ttl_secs = match granted {
            Some(ttl_secs) if self.deadlines.renewed(id, ttl_secs, self.now) => {
                self.counters.leases_renewed += askers.len() as u64;
                ttl_secs
            }
            Some(_) | None => 0,
        };
        for asker in askers {
            self.send_lease_response(*asker, Ok(LeaseResponse::KeepAlive { ttl_secs }));
        }
    }

    /// Sends a lease response to a local client or to the member that forwarded the request.
    pub(super) fn send_lease_response(
        &mut self,
        asker: Requester,
        response: Result<LeaseResponse, RequestError>,
    ) {
        match asker {
            Requester::Client(id) => self.on_lease_response(id, response),
            Requester::Member(to, id) => {
                self.send(to, PeerBody::LeaseResponse { id, response });
            }
        }
    }

    /// Passes the leader's response to the client, if it is still waiting. After `NotLeader`, the request is
    /// retried with the next leader.
    pub(super) fn on_lease_response(&mut self, id: RequestId, response: Result<LeaseResponse, RequestError>) {
        let Some(request) = self.pending.lease_request(id) else {
            return;
        };
        let answer = match (response, request) {
            (Err(RequestError::NotLeader), _) => return self.pending.schedule_retry(id, self.now),
            (Err(error), _) => Err(error),
            (Ok(LeaseResponse::KeepAlive { ttl_secs }), LeaseRequest::KeepAlive(lease)) => {
                Ok(Response::LeaseKeepAlive { id: lease, ttl_secs })
            }
            (Ok(LeaseResponse::TimeToLive(response)), LeaseRequest::TimeToLive(_)) => {
                Ok(Response::LeaseTimeToLive(response))
            }
            (Ok(response), request) => {
                let reason = format!("unexpected response for lease {}: {response:?}", lease_of(request).0);
                self.effects.refused.push((id.member, reason));
                return;
            }
        };
        self.reply(id, answer);
    }

    /// Lists the leases, ordered by expiry if this member tracks their deadlines.
    pub(super) fn lease_list(&self) -> Response {
        let leases = if self.leadership.committed_in_term {
            self.deadlines.soonest_first()
        } else {
            self.state.leases.iter().map(|lease| lease.id).collect()
        };
        Response::LeaseLeases(leases)
    }

    /// Updates the leader's deadlines after an applied command.
    pub(super) fn on_lease_change(&mut self, change: LeaseChange) {
        if !self.leadership.committed_in_term {
            return;
        }
        match change {
            LeaseChange::Granted(grant, ttl_secs) => self.deadlines.granted(grant, ttl_secs, self.now),
            LeaseChange::Ended(id) => {
                self.deadlines.removed(id);
                probe!("lease_ended_during_keepalive", self.waiting_for_clear.contains_key(&id));
                for asker in self.waiting_for_clear.remove(&id).unwrap_or_default() {
                    self.send_lease_response(asker, Ok(LeaseResponse::KeepAlive { ttl_secs: 0 }));
                }
            }
            LeaseChange::Cleared(id) => {
                let askers = self.waiting_for_clear.remove(&id).unwrap_or_default();
                self.renew(id, &askers);
            }
        }
    }

    /// Fails the keepalives that wait for a TTL checkpoint that could not be cleared. The next keepalive
    /// retries.
    pub(super) fn fail_clearing(&mut self, notes: &[(Grant, Option<i64>)], error: RequestError) {
        for (grant, _) in notes.iter().filter(|(_, remaining_secs)| remaining_secs.is_none()) {
            for asker in self.waiting_for_clear.remove(&grant.lease).unwrap_or_default() {
                self.send_lease_response(asker, Err(error));
            }
        }
    }

    /// Whether the lease timers run. They pause while the maximum number of expiries is waiting to be
    /// applied.
    pub(super) fn are_lease_timers_active(&self) -> bool {
        self.leadership.committed_in_term && self.deadlines.ending() < ENDING_LEASES_MAX
    }

    /// Proposes commands to expire the leases that are due and to checkpoint remaining TTLs.
    pub(super) fn run_lease_timers(&mut self) {
        if !self.are_lease_timers_active() {
            return;
        }
        let due = self.take_due_leases();
        if !due.is_empty() {
            probe!("lease_expired");
            self.propose_own(Command::LeaseExpire(due));
        }
        let mut left = self.deadlines.take_checkpoints(self.now, leases_per_command());
        left.retain(|(grant, _)| !is_held(grant.lease, self.state.gate, self.standby.as_ref()));
        if !left.is_empty() {
            probe!("remaining_recorded");
            let notes = left.into_iter().map(|(grant, secs)| (grant, Some(secs))).collect();
            self.propose_own(Command::LeaseRemaining(notes));
        }
    }

    /// Takes the expired leases. A lease is skipped while an authorized keepalive for it is pending here,
    /// however long apply takes.
    fn take_due_leases(&mut self) -> Vec<Grant> {
        let mut waiting: Option<Vec<(LeaseId, &Caller)>> = None;
        let max = leases_per_command().min(ENDING_LEASES_MAX - self.deadlines.ending());
        self.deadlines.take_due_unless(self.now, max, |id| {
            let waiting = waiting.get_or_insert_with(|| {
                let mut waiting: Vec<_> = self.reads.keepalives().collect();
                waiting.sort_by_key(|(lease, _)| *lease);
                waiting
            });
            let first = waiting.partition_point(|(lease, _)| *lease < id);
            let mut callers = waiting[first..].iter().take_while(|(lease, _)| *lease == id);
            self.waiting_for_clear.contains_key(&id)
                || callers.any(|(_, caller)| self.state.authorize_renewal(caller, id).is_ok())
        })
    }

    /// Clears all deadlines when this member loses leadership, and leaves the pending keepalives to the next
    /// leader.
    pub(super) fn demote_leases(&mut self) {
        self.deadlines.demote();
        let waiting = std::mem::take(&mut self.waiting_for_clear);
        probe!("keepalive_lost_with_leadership", !waiting.is_empty());
        for asker in waiting.into_values().flatten() {
            self.send_lease_response(asker, Err(RequestError::NotLeader));
        }
    }
}
