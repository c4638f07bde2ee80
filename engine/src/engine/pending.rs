//! Tracks pending client requests and their deadlines.
//!
//! A request that cannot be served immediately stays here until it completes, is abandoned or times out.
//! Request counters increase monotonically and all requests have the same timeout, so the oldest request
//! always expires first.
//!
//! Commands are numbered separately (`CommandId`). A number maps to its request from when the command is
//! queued until it is applied or abandoned.

use crate::command::Encoded;
use crate::ids::RequestId;
use crate::peer_message::LeaseRequest;
use crate::request::{Caller, LeaseId, RequestError};
use crate::time::Time;
use bytes::Bytes;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

/// The pending requests of this member's clients.
#[derive(Debug, Default)]
pub(super) struct Pending {
    by_counter: BTreeMap<u64, PendingRequest>,
    /// Maps the number of each unapplied command to the counter of its request.
    commands: BTreeMap<u64, u64>,
}

/// A pending request.
#[derive(Debug)]
pub(super) struct PendingRequest {
    pub(super) id: RequestId,
    pub(super) since: Time,
    pub(super) until: Time,
    pub(super) waits_for: WaitsFor,
}

/// The event that a request is waiting for.
#[derive(Debug)]
pub(super) enum WaitsFor {
    /// The local apply of the request's command. The command is kept so that it can be resent after a leader
    /// change.
    Command {
        /// The command's number.
        number: u64,
        /// The encoded command.
        command: Encoded,
        /// When the command was last proposed or forwarded.
        sent_at: Time,
        /// Set if this command replaces the client's. The request then fails with this error, whatever the
        /// outcome.
        refusal: Option<RequestError>,
    },
    /// A read index confirmed by a quorum.
    Read(Caller),
    /// The leader's response to a lease request.
    Lease {
        /// The client's identity.
        caller: Caller,
        /// The request, kept so that it can be resent after a leader change.
        request: LeaseRequest,
        /// When the request was last sent.
        sent_at: Time,
    },
    /// Memory for the stored values that the request's command reads. The command has no number yet.
    Memory,
    /// A compaction's physical work.
    Compaction,
    /// A leadership transfer (`leadership` tracks the target).
    Leader,
    /// Confirmation that another voter has learned of this member's removal.
    RemovalAck,
}

impl PendingRequest {
    /// The error that the client gets regardless of the outcome, if any.
    pub(super) fn refusal(&self) -> Option<RequestError> {
        match self.waits_for {
            WaitsFor::Command { refusal, .. } => refusal,
            WaitsFor::Read(_)
            | WaitsFor::Lease { .. }
            | WaitsFor::Memory
            | WaitsFor::Compaction
            | WaitsFor::Leader
            | WaitsFor::RemovalAck => None,
        }
    }

    /// The number of the command that the request is waiting for.
    pub(super) fn command(&self) -> Option<u64> {
        match self.waits_for {
            WaitsFor::Command { number, .. } => Some(number),
            WaitsFor::Read(_)
            | WaitsFor::Lease { .. }
            | WaitsFor::Memory
            | WaitsFor::Compaction
            | WaitsFor::Leader
            | WaitsFor::RemovalAck => None,
        }
    }
}

impl Pending {
    pub(super) fn len(&self) -> usize {
        self.by_counter.len()
    }

    pub(super) fn add(&mut self, id: RequestId, since: Time, until: Time, waits_for: WaitsFor) {
        if let WaitsFor::Command { number, .. } = &waits_for {
            let before = self.commands.insert(*number, id.counter);
            assert_eq!(before, None, "command number {number} of request {id} was used before");
        }
        let before = self.by_counter.insert(id.counter, PendingRequest { id, since, until, waits_for });
        assert!(before.is_none(), "request id {id} was used before");
    }

    /// Removes a request that waits for memory, and returns its arrival time and deadline.
    pub(super) fn take_times(&mut self, id: RequestId) -> Option<(Time, Time)> {
        self.take(id).map(|waiting| (waiting.since, waiting.until))
    }

    /// Removes an abandoned request, and returns the number of its command, if any. A command that is already
    /// in the log is still applied.
    pub(super) fn forget(&mut self, id: RequestId) -> Option<u64> {
        self.take(id)?.command()
    }

    /// Whether the request is still pending.
    pub(super) fn contains(&self, id: RequestId) -> bool {
        self.waiting(id).is_some()
    }

    /// Returns the encoded command of a pending request, as it was proposed or forwarded.
    pub(super) fn command_of(&self, id: RequestId) -> Option<&Encoded> {
        let WaitsFor::Command { command, .. } = &self.waiting(id)?.waits_for else { return None };
        Some(command)
    }

    /// Removes the request, and returns the result to send to its client, or `None` if it is no longer
    /// pending.
    pub(super) fn answer<T>(
        &mut self,
        id: RequestId,
        answer: Result<T, RequestError>,
    ) -> Option<Result<T, RequestError>> {
        let waiting = self.take(id)?;
        Some(waiting.refusal().map_or(answer, Err))
    }

    /// Removes a request that will be completed elsewhere, and returns whether it was still pending.
    pub(super) fn finish(&mut self, id: RequestId) -> bool {
        self.take(id).is_some()
    }

    fn waiting(&self, id: RequestId) -> Option<&PendingRequest> {
        self.by_counter.get(&id.counter).filter(|waiting| waiting.id == id)
    }

    fn take(&mut self, id: RequestId) -> Option<PendingRequest> {
        let Entry::Occupied(waiting) = self.by_counter.entry(id.counter) else {
            return None;
        };
        if waiting.get().id != id {
            return None;
        }
        let taken = waiting.remove();
        forget_command(&mut self.commands, &taken);
        Some(taken)
    }

    /// Returns the request that is waiting for this applied command, if any. A second call, as for a
    /// duplicate command, returns `None`.
    pub(super) fn take_command(&mut self, number: u64) -> Option<RequestId> {
        let counter = self.commands.remove(&number)?;
        let waiting = self.by_counter.get(&counter);
        Some(waiting.expect("every tracked command has a pending request").id)
    }

    /// Changes the event that a request is waiting for.
    pub(super) fn change(&mut self, id: RequestId, waits_for: WaitsFor) {
        if let Some(waiting) = self.by_counter.get_mut(&id.counter).filter(|waiting| waiting.id == id) {
            forget_command(&mut self.commands, waiting);
            waiting.waits_for = waits_for;
        }
    }

    /// Removes a request that has timed out.
    pub(super) fn take_expired(&mut self, now: Time) -> Option<PendingRequest> {
        let id = self.next_to_expire().filter(|oldest| oldest.until <= now)?.id;
        self.take(id)
    }

    /// When the next request times out.
    pub(super) fn next_at(&self) -> Option<Time> {
        self.next_to_expire().map(|oldest| oldest.until)
    }

    /// The oldest request that can time out. As in etcd, an applied compaction has no timeout, because its
    /// duration depends on the size of the state.
    fn next_to_expire(&self) -> Option<&PendingRequest> {
        self.by_counter.values().find(|waiting| !matches!(waiting.waits_for, WaitsFor::Compaction))
    }

    /// Whether a client is waiting for the command with this number.
    pub(super) fn waits_for_command(&self, number: u64) -> bool {
        self.commands.contains_key(&number)
    }

    /// Whether any write is pending. Membership changes do not count, because a healthy leader may defer
    /// them.
    pub(super) fn has_writes(&self) -> bool {
        self.commands.values().any(|counter| {
            matches!(&self.by_counter[counter].waits_for, WaitsFor::Command { command, .. } if !command.changes_members)
        })
    }

    /// The number of pending commands.
    pub(super) fn commands_waiting(&self) -> u64 {
        self.commands.len() as u64
    }

    /// The numbers of all pending commands, with their request IDs.
    pub(super) fn commands(&self) -> impl Iterator<Item = (u64, RequestId)> {
        self.commands.iter().map(|(number, counter)| (*number, self.by_counter[counter].id))
    }

    /// The pending membership changes.
    pub(super) fn membership_changes(&self) -> Vec<(RequestId, Bytes)> {
        let waiting = self.by_counter.values().filter_map(|waiting| match &waiting.waits_for {
            WaitsFor::Command { command, .. } if command.changes_members => {
                Some((waiting.id, command.bytes.clone()))
            }
            _ => None,
        });
        waiting.collect()
    }

    /// Returns the commands last sent at or before `sent_by`, with their numbers, in arrival order. Marks
    /// them as sent at `now`.
    pub(super) fn take_unsent_commands(&mut self, sent_by: Time, now: Time) -> Vec<(u64, Encoded)> {
        let mut unsent = Vec::new();
        for waiting in self.by_counter.values_mut() {
            if let WaitsFor::Command { number, command, sent_at, .. } = &mut waiting.waits_for
                && *sent_at <= sent_by
            {
                *sent_at = now;
                unsent.push((*number, command.clone()));
            }
        }
        unsent
    }

    /// Returns the lease requests last sent at or before `sent_by`. Marks them as sent at `now`.
    pub(super) fn take_unsent_lease_requests(
        &mut self,
        sent_by: Time,
        now: Time,
    ) -> Vec<(RequestId, Caller, LeaseRequest)> {
        let mut unsent = Vec::new();
        for waiting in self.by_counter.values_mut() {
            if let WaitsFor::Lease { caller, request, sent_at } = &mut waiting.waits_for
                && *sent_at <= sent_by
            {
                *sent_at = now;
                unsent.push((waiting.id, caller.clone(), *request));
            }
        }
        unsent
    }

    /// Whether the request is waiting only for physical compaction.
    pub(super) fn waits_for_compaction(&self, id: RequestId) -> bool {
        self.waiting(id).is_some_and(|waiting| matches!(waiting.waits_for, WaitsFor::Compaction))
    }

    /// The caller of a read, if the read is still pending.
    pub(super) fn reader(&self, id: RequestId) -> Option<Caller> {
        match &self.waiting(id)?.waits_for {
            WaitsFor::Read(caller) => Some(caller.clone()),
            WaitsFor::Command { .. }
            | WaitsFor::Lease { .. }
            | WaitsFor::Memory
            | WaitsFor::Compaction
            | WaitsFor::Leader
            | WaitsFor::RemovalAck => None,
        }
    }

    /// Restarts the retry timer of a lease request that the leader could not serve, so that it is resent to
    /// the next leader.
    pub(super) fn schedule_retry(&mut self, id: RequestId, now: Time) {
        if let Some(waiting) = self.by_counter.get_mut(&id.counter).filter(|waiting| waiting.id == id)
            && let WaitsFor::Lease { sent_at, .. } = &mut waiting.waits_for
        {
            *sent_at = now;
        }
    }

    /// The lease request with this ID, if it is still pending.
    pub(super) fn lease_request(&self, id: RequestId) -> Option<LeaseRequest> {
        match self.waiting(id)?.waits_for {
            WaitsFor::Lease { request, .. } => Some(request),
            WaitsFor::Command { .. }
            | WaitsFor::Read(_)
            | WaitsFor::Memory
            | WaitsFor::Compaction
            | WaitsFor::Leader
            | WaitsFor::RemovalAck => None,
        }
    }
}

/// Removes the request's command, if any, from `commands`.
fn forget_command(commands: &mut BTreeMap<u64, u64>, waiting: &PendingRequest) {
    if let Some(number) = waiting.command() {
        commands.remove(&number);
    }
}

/// The lease that the request refers to.
pub(super) fn lease_of(request: LeaseRequest) -> LeaseId {
    match request {
        LeaseRequest::KeepAlive(id) => id,
        LeaseRequest::TimeToLive(request) => request.id,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::{Command, Proposal, encode};
    use crate::ids::{CommandId, MemberId};
    use crate::membership::{ChangeRules, MembershipChange};
    use bytes::BytesMut;

    fn id(counter: u64) -> RequestId {
        RequestId { member: MemberId(1), boot: 1, counter }
    }

    fn command(number: u64, command: Command) -> WaitsFor {
        let id = CommandId { member: MemberId(1), boot: 1, number };
        let proposal = Proposal { id, caller: Caller::Anonymous, command };
        let command = Encoded::new(encode(&mut BytesMut::new(), &proposal), &proposal.command);
        WaitsFor::Command { number, command, sent_at: Time::ZERO, refusal: None }
    }

    #[test]
    fn request_is_pending_until_finished_or_expired() {
        let mut pending = Pending::default();
        let at = Time::from_ms;
        assert_eq!((pending.next_at(), pending.len()), (None, 0));
        pending.add(id(1), at(0), at(50), command(7, Command::Compact(3)));
        let remove = Command::Membership(
            MembershipChange::Remove(MemberId(2)),
            ChangeRules { is_strict: true, learners_max: 1 },
        );
        pending.add(id(2), at(10), at(60), command(8, remove));
        pending.add(id(3), at(20), at(70), WaitsFor::Read(Caller::Anonymous));
        assert_eq!((pending.next_at(), pending.len(), pending.commands_waiting()), (Some(at(50)), 3, 2));
        let changes = pending.membership_changes();
        assert_eq!(changes.iter().map(|(id, _)| *id).collect::<Vec<_>>(), [id(2)]);

        assert_eq!(pending.take_command(7), Some(id(1)));
        assert!(pending.finish(id(1)) && !pending.contains(id(1)) && pending.contains(id(2)));
        assert!(!pending.contains(RequestId { boot: 2, ..id(2) }), "the ID belongs to another boot");
        assert!(pending.take_expired(at(59)).is_none());
        assert_eq!(pending.take_expired(at(60)).map(|late| late.id), Some(id(2)));
        assert_eq!((pending.next_at(), pending.commands_waiting()), (Some(at(70)), 0));
    }

    #[test]
    fn lease_request_is_resent_after_retry_interval() {
        let mut pending = Pending::default();
        let request = LeaseRequest::KeepAlive(LeaseId(5));
        let asked = WaitsFor::Lease { caller: Caller::Anonymous, request, sent_at: Time::ZERO };
        pending.add(id(1), Time::ZERO, Time::from_ms(900), asked);
        pending.schedule_retry(id(1), Time::from_ms(100));
        assert!(pending.take_unsent_lease_requests(Time::from_ms(99), Time::from_ms(99)).is_empty());
        assert_eq!(pending.take_unsent_lease_requests(Time::from_ms(100), Time::from_ms(200)).len(), 1);
        assert_eq!(pending.lease_request(id(1)).map(lease_of), Some(LeaseId(5)));
    }

    #[test]
    fn applied_compaction_never_times_out_or_delays_other_timeouts() {
        let (mut pending, at) = (Pending::default(), Time::from_ms);
        let [compaction, other] = [1, 2].map(|counter| RequestId { member: MemberId(1), boot: 1, counter });
        pending.add(compaction, at(0), at(10), WaitsFor::Compaction);
        pending.add(other, at(5), at(15), WaitsFor::Leader);
        assert_eq!(pending.next_at(), Some(at(15)));
        let mut expired = |now_ms| pending.take_expired(at(now_ms)).map(|request| request.id);
        assert_eq!([expired(14), expired(15), expired(1_000_000)], [None, Some(other), None]);
        assert_eq!(pending.next_at(), None);
        assert!(pending.waits_for_compaction(compaction));
    }
}
