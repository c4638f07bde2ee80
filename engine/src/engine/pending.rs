//! Whose client waits for what, and until when.
//!
//! Every request that is not answered at once is here until it is answered, abandoned or out of time. The counter of
//! a request id only goes up and all wait equally long, so the oldest is always the first to run out of time.
//!
//! Commands have numbers of their own (`CommandId`). A number leads to its request from when the command is queued
//! until it is applied or nobody waits for it any more.

use crate::command::Encoded;
use crate::ids::RequestId;
use crate::peer_message::LeaseRequest;
use crate::request::{Caller, LeaseId, RequestError};
use crate::time::Time;
use bytes::Bytes;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

/// The waiting requests of this member's clients.
#[derive(Debug, Default)]
pub(super) struct Pending {
    by_counter: BTreeMap<u64, PendingRequest>,
    /// By the number of a command that waits to be applied: its request's counter.
    commands: BTreeMap<u64, u64>,
}

/// One waiting request.
#[derive(Debug)]
pub(super) struct PendingRequest {
    pub(super) id: RequestId,
    pub(super) since: Time,
    pub(super) until: Time,
    pub(super) what: WaitsFor,
}

/// What a request waits for.
#[derive(Debug)]
pub(super) enum WaitsFor {
    /// Its command to be applied here. Kept to be sent again when a leader is lost.
    Command {
        /// Its own number.
        number: u64,
        /// As encoded.
        command: Encoded,
        /// When it was last proposed or forwarded.
        sent_at: Time,
        /// It stands in the place of what the client asked for, which is refused with this however it ends.
        refusal: Option<RequestError>,
    },
    /// An index that a quorum confirms.
    Read(Caller),
    /// The leader's answer about a lease.
    Lease {
        /// On whose behalf.
        caller: Caller,
        /// To be asked again when the leader changes.
        request: LeaseRequest,
        /// When it was last asked.
        sent_at: Time,
    },
    /// Memory for the stored values that its command reads. The command has no number yet.
    Memory,
    /// A compaction's physical work.
    Compaction,
    /// Another leader (`leadership` knows which).
    Leader,
    /// That others go on without this member, which was removed.
    Others,
}

impl PendingRequest {
    /// What its client is told in any case.
    pub(super) fn refusal(&self) -> Option<RequestError> {
        match self.what {
            WaitsFor::Command { refusal, .. } => refusal,
            WaitsFor::Read(_)
            | WaitsFor::Lease { .. }
            | WaitsFor::Memory
            | WaitsFor::Compaction
            | WaitsFor::Leader
            | WaitsFor::Others => None,
        }
    }

    /// The number of the command that it waits for.
    pub(super) fn command(&self) -> Option<u64> {
        match self.what {
            WaitsFor::Command { number, .. } => Some(number),
            WaitsFor::Read(_)
            | WaitsFor::Lease { .. }
            | WaitsFor::Memory
            | WaitsFor::Compaction
            | WaitsFor::Leader
            | WaitsFor::Others => None,
        }
    }
}

impl Pending {
    pub(super) fn len(&self) -> usize {
        self.by_counter.len()
    }

    pub(super) fn add(&mut self, id: RequestId, since: Time, until: Time, what: WaitsFor) {
        if let WaitsFor::Command { number, .. } = &what {
            let before = self.commands.insert(*number, id.counter);
            assert_eq!(before, None, "command number {number} of request {id} was used before");
        }
        let before = self.by_counter.insert(id.counter, PendingRequest { id, since, until, what });
        assert!(before.is_none(), "request id {id} was used before");
    }

    /// Removes a request that waits for memory, and returns when it came and when it times out.
    pub(super) fn take_times(&mut self, id: RequestId) -> Option<(Time, Time)> {
        self.take(id).map(|waiting| (waiting.since, waiting.until))
    }

    /// The client left: the number of its command, if it waited for one. If that is in the log, it is applied all the
    /// same.
    pub(super) fn forget(&mut self, id: RequestId) -> Option<u64> {
        self.take(id)?.command()
    }

    /// Whether its client still waits.
    pub(super) fn contains(&self, id: RequestId) -> bool {
        self.waiting(id).is_some()
    }

    /// The command as this member has proposed or forwarded it.
    pub(super) fn command_of(&self, id: RequestId) -> Option<&Encoded> {
        let WaitsFor::Command { command, .. } = &self.waiting(id)?.what else { return None };
        Some(command)
    }

    /// It is being answered with this: what its client is told, if it still waits.
    pub(super) fn answer<T>(
        &mut self,
        id: RequestId,
        answer: Result<T, RequestError>,
    ) -> Option<Result<T, RequestError>> {
        let waiting = self.take(id)?;
        Some(waiting.refusal().map_or(answer, Err))
    }

    /// Another way is taken to its answer: whether its client still waits for that.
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

    /// The command of this number was applied: the request that waits for it, if there still is one. Asked again, as
    /// when the command comes a second time, there is none.
    pub(super) fn take_command(&mut self, number: u64) -> Option<RequestId> {
        let counter = self.commands.remove(&number)?;
        let waiting = self.by_counter.get(&counter);
        Some(waiting.expect("a request that no longer waits leaves no command behind").id)
    }

    /// It waits for something else from now on.
    pub(super) fn change(&mut self, id: RequestId, what: WaitsFor) {
        if let Some(waiting) = self.by_counter.get_mut(&id.counter).filter(|waiting| waiting.id == id) {
            forget_command(&mut self.commands, waiting);
            waiting.what = what;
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

    /// An applied compaction has no timeout, as in etcd: its duration depends on the size of the state.
    fn next_to_expire(&self) -> Option<&PendingRequest> {
        self.by_counter.values().find(|waiting| !matches!(waiting.what, WaitsFor::Compaction))
    }

    /// Whether a client waits for the command of this number.
    pub(super) fn waits_for_command(&self, number: u64) -> bool {
        self.commands.contains_key(&number)
    }

    /// Membership changes do not count, because a healthy leader may defer them.
    pub(super) fn has_writes(&self) -> bool {
        self.commands.values().any(|counter| {
            matches!(&self.by_counter[counter].what, WaitsFor::Command { command, .. } if !command.changes_members)
        })
    }

    /// How many commands are waited for.
    pub(super) fn commands_waiting(&self) -> u64 {
        self.commands.len() as u64
    }

    /// The numbers of all commands that are waited for, with their requests.
    pub(super) fn commands(&self) -> impl Iterator<Item = (u64, RequestId)> {
        self.commands.iter().map(|(number, counter)| (*number, self.by_counter[counter].id))
    }

    /// The changes of members that are waited for.
    pub(super) fn changes_of_members(&self) -> Vec<(RequestId, Bytes)> {
        let waiting = self.by_counter.values().filter_map(|waiting| match &waiting.what {
            WaitsFor::Command { command, .. } if command.changes_members => {
                Some((waiting.id, command.bytes.clone()))
            }
            _ => None,
        });
        waiting.collect()
    }

    /// Commands last sent at or before `sent_by`, with their numbers, in the order they came; each counts as sent at
    /// `now`.
    pub(super) fn take_unsent_commands(&mut self, sent_by: Time, now: Time) -> Vec<(u64, Encoded)> {
        let mut unsent = Vec::new();
        for waiting in self.by_counter.values_mut() {
            if let WaitsFor::Command { number, command, sent_at, .. } = &mut waiting.what
                && *sent_at <= sent_by
            {
                *sent_at = now;
                unsent.push((*number, command.clone()));
            }
        }
        unsent
    }

    /// Questions about leases last asked at or before `sent_by`; each counts as asked at `now`.
    pub(super) fn take_unsent_lease_requests(
        &mut self,
        sent_by: Time,
        now: Time,
    ) -> Vec<(RequestId, Caller, LeaseRequest)> {
        let mut unsent = Vec::new();
        for waiting in self.by_counter.values_mut() {
            if let WaitsFor::Lease { caller, request, sent_at } = &mut waiting.what
                && *sent_at <= sent_by
            {
                *sent_at = now;
                unsent.push((waiting.id, caller.clone(), *request));
            }
        }
        unsent
    }

    /// Whether only a compaction's physical work keeps its client waiting.
    pub(super) fn waits_for_compaction(&self, id: RequestId) -> bool {
        self.waiting(id).is_some_and(|waiting| matches!(waiting.what, WaitsFor::Compaction))
    }

    /// On whose behalf a read waits, where its client still does.
    pub(super) fn reader(&self, id: RequestId) -> Option<Caller> {
        match &self.waiting(id)?.what {
            WaitsFor::Read(caller) => Some(caller.clone()),
            WaitsFor::Command { .. }
            | WaitsFor::Lease { .. }
            | WaitsFor::Memory
            | WaitsFor::Compaction
            | WaitsFor::Leader
            | WaitsFor::Others => None,
        }
    }

    /// The leader could not answer about a lease: the next one is asked.
    pub(super) fn ask_again(&mut self, id: RequestId, now: Time) {
        if let Some(waiting) = self.by_counter.get_mut(&id.counter).filter(|waiting| waiting.id == id)
            && let WaitsFor::Lease { sent_at, .. } = &mut waiting.what
        {
            *sent_at = now;
        }
    }

    /// What a lease's answer was asked for, where its client still waits.
    pub(super) fn asked(&self, id: RequestId) -> Option<LeaseRequest> {
        match self.waiting(id)?.what {
            WaitsFor::Lease { request, .. } => Some(request),
            WaitsFor::Command { .. }
            | WaitsFor::Read(_)
            | WaitsFor::Memory
            | WaitsFor::Compaction
            | WaitsFor::Leader
            | WaitsFor::Others => None,
        }
    }
}

/// Nobody waits for its command any more.
fn forget_command(commands: &mut BTreeMap<u64, u64>, waiting: &PendingRequest) {
    if let Some(number) = waiting.command() {
        commands.remove(&number);
    }
}

/// The lease that is asked about.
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
    fn whoever_waits_is_there_until_it_has_its_answer_or_no_time_left() {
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
        let changes = pending.changes_of_members();
        assert_eq!(changes.iter().map(|(id, _)| *id).collect::<Vec<_>>(), [id(2)]);

        assert_eq!(pending.take_command(7), Some(id(1)));
        assert!(pending.finish(id(1)) && !pending.contains(id(1)) && pending.contains(id(2)));
        assert!(!pending.contains(RequestId { boot: 2, ..id(2) }), "of another start");
        assert!(pending.take_expired(at(59)).is_none());
        assert_eq!(pending.take_expired(at(60)).map(|late| late.id), Some(id(2)));
        assert_eq!((pending.next_at(), pending.commands_waiting()), (Some(at(70)), 0));
    }

    #[test]
    fn a_question_about_a_lease_is_asked_again_after_its_time() {
        let mut pending = Pending::default();
        let request = LeaseRequest::KeepAlive(LeaseId(5));
        let asked = WaitsFor::Lease { caller: Caller::Anonymous, request, sent_at: Time::ZERO };
        pending.add(id(1), Time::ZERO, Time::from_ms(900), asked);
        pending.ask_again(id(1), Time::from_ms(100));
        assert!(pending.take_unsent_lease_requests(Time::from_ms(99), Time::from_ms(99)).is_empty());
        assert_eq!(pending.take_unsent_lease_requests(Time::from_ms(100), Time::from_ms(200)).len(), 1);
        assert_eq!(pending.asked(id(1)).map(lease_of), Some(LeaseId(5)));
    }

    #[test]
    fn an_applied_compaction_never_times_out_and_delays_no_other_timeout() {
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
