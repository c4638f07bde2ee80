//! Dispatches client requests. Each is rejected (`admission`), served immediately, queued as a read or
//! proposed.

use super::pending::WaitsFor;
use super::reads::WaitingRead;
use super::{Engine, auth, queries};
use crate::command::{Command, DowngradeStep};
use crate::effects::{Read, ReadQuery};
use crate::ids::RequestId;
use crate::peer_message::LeaseRequest;
use crate::request::{AlarmRequest, Caller, DowngradeRequest, Request, RequestError};
use crate::txn;

impl Engine {
    pub(super) fn on_request(
        &mut self,
        id: RequestId,
        require_leader: bool,
        caller: Caller,
        request: Request,
    ) {
        assert!(
            id.member == self.config.member && id.boot == self.config.boot && id.counter > 0,
            "request id {id} of member {}, boot {}",
            self.config.member,
            self.config.boot
        );
        // An isolated member's log may never get the alarm, so the member reports it locally.
        if let (true, Request::Alarm(AlarmRequest::List(kind))) = (self.is_isolated(), &request) {
            return self.push_reply(id, queries::alarm_list(&self.state, self.alarms(), &caller, *kind));
        }
        if let Err(refusal) = self.admit_caller(require_leader) {
            return self.push_reply(id, Err(refusal));
        }
        match request {
            Request::Range(range) if range.serializable => {
                self.read_now(id, &caller, ReadQuery::Range(range));
            }
            Request::Txn(txn) if txn::is_read_only(&txn) && txn::is_serializable(&txn) => {
                self.read_now(id, &caller, ReadQuery::Txn(txn));
            }
            Request::MemberList { linearizable: false } => {
                let members = queries::member_list(&self.state, &caller);
                self.push_reply(id, members);
            }
            Request::Auth(request) if auth::is_served_locally(&request) => {
                let answer = queries::serve_auth(&self.state, &caller, &request);
                self.push_reply(id, answer);
            }
            request => match self.admit_waiting() {
                Ok(()) => self.on_waiting_request(id, caller, request),
                Err(refusal) => self.push_reply(id, Err(refusal)),
            },
        }
    }

    /// Handles a request that must wait for a read index or for apply.
    fn on_waiting_request(&mut self, id: RequestId, caller: Caller, request: Request) {
        match request {
            Request::Range(range) => self.read(id, caller, WaitingRead::Query(id, ReadQuery::Range(range))),
            Request::Txn(txn) if txn::is_read_only(&txn) => {
                self.read(id, caller, WaitingRead::Query(id, ReadQuery::Txn(txn)));
            }
            Request::Put(put) => self.propose_request(id, caller, Command::Put(put)),
            Request::DeleteRange(delete) => self.propose_request(id, caller, Command::DeleteRange(delete)),
            Request::Txn(txn) => self.propose_request(id, caller, Command::Txn(txn)),
            Request::Compact(compact) => {
                self.propose_request(id, caller, Command::Compact(compact.revision));
                if compact.physical && self.pending.contains(id) {
                    self.physical_compactions.push(id);
                }
            }
            Request::LeaseGrant(grant) => {
                let command = self.resolve_grant(grant);
                self.propose_request(id, caller, command);
            }
            Request::LeaseRevoke(lease) => self.propose_request(id, caller, Command::LeaseRevoke(lease)),
            Request::LeaseKeepAlive(lease) => {
                self.route_lease_request(id, caller, LeaseRequest::KeepAlive(lease));
            }
            Request::LeaseTimeToLive(request) => {
                self.route_lease_request(id, caller, LeaseRequest::TimeToLive(request));
            }
            Request::LeaseLeases => self.read(id, caller, WaitingRead::Leases(id)),
            Request::MemberList { linearizable: _ } => self.read(id, caller, WaitingRead::Members(id)),
            Request::Membership(change) => match self.admit_change(&change) {
                Ok(rules) => self.propose_request(id, caller, Command::Membership(change, rules)),
                Err(rejection) => {
                    self.rejection = Some(rejection);
                    self.push_reply(id, Err(RequestError::Unhealthy));
                }
            },
            Request::MoveLeader(to) => self.move_leader(id, &caller, to),
            Request::Alarm(AlarmRequest::List(kind)) => self.read(id, caller, WaitingRead::Alarms(id, kind)),
            Request::Alarm(AlarmRequest::Activate(alarm)) => {
                self.propose_request(id, caller, Command::AlarmActivate(alarm))
            }
            Request::Alarm(AlarmRequest::Deactivate(alarm)) => {
                self.propose_request(id, caller, Command::AlarmDeactivate(alarm));
            }
            Request::Downgrade(DowngradeRequest::Validate(to)) => {
                self.read(id, caller, WaitingRead::Downgrade(id, to));
            }
            Request::Downgrade(DowngradeRequest::Enable(to)) => {
                self.propose_request(id, caller, Command::Downgrade(DowngradeStep::Enable(to)));
            }
            Request::Downgrade(DowngradeRequest::Cancel) => {
                self.propose_request(id, caller, Command::Downgrade(DowngradeStep::Cancel));
            }
            Request::Auth(request) => self.on_waiting_auth(id, caller, request),
        }
    }

    /// Registers a pending request with the request timeout.
    pub(super) fn wait_for(&mut self, id: RequestId, waits_for: WaitsFor) {
        self.pending.add(id, self.now, self.now.plus_ms(self.config.request_timeout_ms), waits_for);
    }

    /// Authorizes and serves a serializable read from the local state.
    fn read_now(&mut self, id: RequestId, caller: &Caller, query: ReadQuery) {
        if let Err(refusal) = queries::authorize_read(&self.state, caller, &query) {
            return self.push_reply(id, Err(refusal));
        }
        self.emit_read(id, query);
    }

    /// Emits an authorized read, with a view of the local state, for the server to evaluate.
    pub(super) fn emit_read(&mut self, id: RequestId, query: ReadQuery) {
        let read = Read { id, view: self.state.mvcc.view(), query, term: self.raft.term() };
        self.effects.reads.push(read);
    }

    /// Queues a linearizable read, which must observe all previously acknowledged writes.
    pub(super) fn read(&mut self, id: RequestId, caller: Caller, waiting: WaitingRead) {
        self.wait_for(id, WaitsFor::Read(caller));
        self.reads.push(waiting);
    }
}
