//! Suspends the expiry of a restored cluster's leases (*holds* them) until applications use them.
//!
//! During a migration the clients of those leases still renew them at the source. If one expired here, its
//! keys would be deleted in a revision that the source does not have, and the clusters could never become
//! equal. A lease is only guaranteed to last at least its TTL, so extending it is safe.
//!
//! An authorized request of an application *releases* the leases that it names or whose keys it reads. One
//! that writes ends the standby, so no lease that an application grants is ever held. A released lease
//! expires normally.
//!
//! This state only moves towards "ended", so members merge it instead of replicating it. A member on standby
//! sends its state to the others when it changes, and once per election timeout. A member that is not on
//! standby responds that the standby has ended.
//!
//! A shadow is a standby that no application can release or end. It holds all leases until its gate opens
//! (`crate::gate`).

use super::Engine;
use crate::cluster::Role;
use crate::gate::Gate;
use crate::ids::LeaseId;
use crate::input::Input;
use crate::key_range::KeyRange;
use crate::peer_message::Message;
use crate::request::{Caller, Request, Txn, TxnOp};
use crate::time::Time;
use crate::txn;
use std::collections::BTreeSet;

const DURATION_MAX_MS: u64 = 30 * 60_000;
/// The maximum number of individually released leases, which bounds the message size. Releasing more ends the
/// standby.
const RELEASED_MAX: usize = 256;
/// For a range with more records than this, the leases are scanned instead of the keys.
const SCANNED_RECORDS_MAX: usize = 1024;

#[derive(Debug)]
pub(super) struct Standby {
    ends_at: Time,
    announce_at: Time,
    released: BTreeSet<LeaseId>,
}

impl Standby {
    pub(super) fn new(now: Time) -> Standby {
        Standby { ends_at: now.plus_ms(DURATION_MAX_MS), announce_at: now, released: BTreeSet::new() }
    }

    fn holds(&self, id: LeaseId) -> bool {
        !self.released.contains(&id)
    }
}

/// Whether a lease must not expire.
pub(super) fn is_held(id: LeaseId, gate: Gate, standby: Option<&Standby>) -> bool {
    !gate.is_open() || standby.is_some_and(|standby| standby.holds(id))
}

impl Engine {
    pub(super) fn on_application(&mut self, input: Input) {
        match input {
            // Reject keepalives while the gate is not open, because the client would conclude that it still
            // holds its locks. Writes need no check here, because apply rejects them.
            Input::Request { id, request: Request::LeaseKeepAlive(_), .. } if !self.state.gate.is_open() => {
                self.push_reply(id, Err(Gate::REJECTION));
            }
            input => {
                self.note_application(&input);
                self.on_input(input);
            }
        }
    }

    pub(super) fn on_replay(&mut self, mut input: Input) {
        if let Input::Request { id, caller, request, .. } = &mut input {
            let changes_data = match request {
                Request::Put(_) | Request::DeleteRange(_) | Request::Compact(_) => true,
                Request::LeaseGrant(_) | Request::LeaseRevoke(_) => true,
                Request::Txn(txn) => !txn::is_read_only(txn),
                _ => false,
            };
            if changes_data {
                if let Err(refusal) = self.state.authorize_administrator(caller) {
                    return self.push_reply(*id, Err(refusal));
                }
                *caller = Caller::replay();
            }
        }
        self.on_input(input);
    }

    /// Restarts all lease deadlines when the gate's phase changes, including those of leases whose expiry the
    /// gate has rejected. Call it after each entry.
    pub(super) fn note_phase(&mut self) {
        let phase = self.state.gate.phase;
        if std::mem::replace(&mut self.phase, phase) != phase && self.leadership.committed_in_term {
            self.deadlines.promote(self.now, self.config.election_timeout_ms, &self.state.leases);
        }
    }

    /// Releases the leases that an application's request or watcher uses. Call it before the input is
    /// handled.
    fn note_application(&mut self, input: &Input) {
        if self.standby.is_none() {
            return;
        }
        match input {
            Input::Request { caller: Caller::Member, .. } => {}
            Input::Request { caller, request, .. } => self.note_application_request(caller, request),
            Input::WatchAs(_, Ok(caller), create)
                if self.state.authorize_watch(caller, &create.range).is_ok() =>
            {
                self.release_range(&create.range);
            }
            _ => {}
        }
    }

    fn note_application_request(&mut self, caller: &Caller, request: &Request) {
        let state = &self.state;
        let ends = match request {
            Request::Range(range) if state.authorize_range(caller, range).is_ok() => {
                return self.release_range(&range.range);
            }
            Request::Txn(txn) if state.authorize_txn(caller, txn).is_ok() => match txn::is_read_only(txn) {
                true => return self.release_read_by(txn),
                false => Ok(()),
            },
            Request::LeaseKeepAlive(id) if state.authorize_renewal(caller, *id).is_ok() => {
                return self.release([*id]);
            }
            Request::LeaseTimeToLive(asked)
                if state.authorize_time_to_live(caller, asked.id, asked.keys).is_ok() =>
            {
                return self.release([asked.id]);
            }
            Request::Put(put) => state.authorize_put(caller, put),
            Request::DeleteRange(delete) => state.authorize_delete(caller, delete),
            Request::LeaseGrant(_) => state.authorize_grant(caller),
            Request::LeaseRevoke(id) => state.authorize_renewal(caller, *id),
            Request::LeaseLeases => state.authorize_lease_list(caller),
            Request::Compact(_) => state.authorize_administrator(caller),
            _ => return,
        };
        if ends.is_ok() {
            self.end_standby();
        }
    }

    fn release_read_by(&mut self, txn: &Txn) {
        txn.compares.iter().for_each(|compare| self.release_range(&compare.range));
        for operation in txn.success.iter().chain(&txn.failure) {
            match operation {
                TxnOp::Range(range) => self.release_range(&range.range),
                TxnOp::Txn(nested) => self.release_read_by(nested),
                TxnOp::Put(_) | TxnOp::DeleteRange(_) => unreachable!("the transaction is read-only"),
            }
        }
    }

    fn release_range(&mut self, range: &KeyRange) {
        if self.standby.is_none() {
            return;
        }
        let (store, leases) = (self.state.mvcc.current(), &self.state.leases);
        let mut records =
            store.versions_from(range.start()).take_while(|record| range.contains(record.key()));
        let live = records.by_ref().take(SCANNED_RECORDS_MAX).filter_map(|record| store.get(record.key()));
        let mut seen: Vec<LeaseId> = live.map(|record| record.lease()).collect();
        if records.next().is_some() {
            let has_key = |id: &LeaseId| {
                let first = leases.attached(*id).and_then(|keys| keys.iter_from(range.start()).next());
                first.is_some_and(|key| range.contains(key))
            };
            seen = leases.iter().map(|lease| lease.id).filter(has_key).take(RELEASED_MAX + 1).collect();
        }
        drop(records);
        self.release(seen);
    }

    pub(super) fn release(&mut self, ids: impl IntoIterator<Item = LeaseId>) {
        let Some(standby) = &mut self.standby else { return };
        let (leases, count_before) = (&self.state.leases, standby.released.len());
        for id in ids.into_iter().filter(|id| leases.contains(*id)) {
            if standby.released.insert(id) {
                probe!("standby_lease_released");
                self.deadlines.release(id, self.now);
            }
        }
        if standby.released.len() == count_before {
            return;
        }
        standby.announce_at = self.now;
        if standby.released.len() > RELEASED_MAX || !leases.iter().any(|lease| standby.holds(lease.id)) {
            self.end_standby();
        }
    }

    pub(super) fn end_standby(&mut self) {
        if self.standby.take().is_some() {
            self.state.leases.iter().for_each(|lease| self.deadlines.release(lease.id, self.now));
            self.broadcast_standby(&Message::StandbyEnded);
        }
    }

    fn broadcast_standby(&mut self, message: &Message) {
        for other in self.cluster.peers.ids(Role::holds_data) {
            self.send(other, message.clone());
        }
    }

    pub(super) fn run_standby_timers(&mut self) {
        if self.standby.as_ref().is_some_and(|standby| self.now >= standby.ends_at) {
            self.end_standby();
        }
        if self.standby.is_some() || !self.state.gate.is_open() {
            self.deadlines.hold_due(self.now, |id| is_held(id, self.state.gate, self.standby.as_ref()));
        }
        let Some(standby) = &mut self.standby else { return };
        if self.now >= standby.announce_at {
            standby.announce_at = self.now.plus_ms(self.config.election_timeout_ms);
            let released = standby.released.iter().copied().collect();
            self.broadcast_standby(&Message::StandbyHolding(released));
        }
    }
}
