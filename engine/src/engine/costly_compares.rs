//! Proposes transactions whose compares are too costly for apply.
//!
//! `COMPARE_LOOKS_MAX` is replicated, so it cannot be raised. Instead the leader evaluates such compares in
//! the background. It then holds other commands until it has applied its whole log, brings the result up to
//! date, and proposes the transaction with that result as the first command of the next entry. Raft commits
//! that entry only after the same entries, so every member applies it to the state that it was evaluated on.

use super::Engine;
use super::proposals::Queued;
use crate::command::{Command, Proposal, decode, encode};
use crate::ids::{CommandId, RequestId};
use crate::interface::Job;
use crate::request::Caller;
use crate::state::{Outcome, State};
use crate::txn::{Evaluation, is_costly, restore_results};
use bytes::{Bytes, BytesMut};
use std::collections::VecDeque;

/// How many times an evaluation may fall more than a slice behind the state before other commands are blocked
/// until it finishes.
const OUTDATED_MAX: u32 = 3;

/// The leader's transactions with costly compares.
#[derive(Debug, Default)]
pub(super) struct CostlyCompares {
    /// Evaluated round-robin, one slice at a time.
    waiting: VecDeque<(Waiting, Box<Evaluation>)>,
    /// The transaction whose evaluation is in a `Job::Compare`.
    running: Option<Waiting>,
    /// Transactions that need swapped branches, while it is unknown whether their members can restore the
    /// results. That is the case just after an election, or after such a member has restarted.
    unreported: Vec<(Waiting, Box<Evaluation>)>,
    /// Whether other commands are blocked until an evaluation finishes: the running one, or else the first
    /// waiting one.
    is_holding: bool,
}

#[derive(Debug)]
struct Waiting {
    queued: Queued,
    caller: Caller,
    outdated: u32,
}

impl CostlyCompares {
    /// Drops all transactions after a leader change. The members resend their commands.
    pub(super) fn clear(&mut self) {
        *self = CostlyCompares::default();
    }

    pub(super) fn is_holding(&self) -> bool {
        self.is_holding
    }

    /// Whether `Engine::decide_compares` would make progress. `is_applied` is whether the whole log is
    /// applied.
    pub(super) fn has_work(&self, is_applied: bool) -> bool {
        let can_continue =
            |(_, first): &(_, Box<Evaluation>)| !self.is_holding || is_applied || !first.is_done();
        self.running.is_none() && self.waiting.front().is_some_and(can_continue)
    }

    /// Takes the result of a `Job::Compare`. A result from an earlier term is equally valid if it is for the
    /// same command.
    pub(super) fn slice_ended(&mut self, id: CommandId, evaluation: Box<Evaluation>) {
        let Some(waiting) = self.running.take_if(|running| running.queued.id == id) else { return };
        if self.is_holding || evaluation.is_done() {
            self.waiting.push_front((waiting, evaluation));
        } else {
            self.waiting.push_back((waiting, evaluation));
        }
    }

    /// Removes the first transaction, and lets other commands continue.
    pub(super) fn finish_first(&mut self) {
        self.waiting.pop_front();
        self.is_holding = false;
    }

    /// Queues the command for background evaluation if its compares are too costly. Otherwise returns it.
    pub(super) fn divert(&mut self, queued: Queued, state: &State) -> Option<Queued> {
        let view = state.mvcc.current();
        match queued.command.may_be_costly.then(|| decode(queued.command.bytes.clone())) {
            Some(Ok(Proposal { caller, command: Command::Txn(txn), .. }))
                if is_costly(&txn, Some(view)) && state.authorize_txn(&caller, &txn).is_ok() =>
            {
                let evaluation = Box::new(Evaluation::new(txn, view.clone()));
                self.waiting.push_back((Waiting { queued, caller, outdated: 0 }, evaluation));
                None
            }
            _ => Some(queued),
        }
    }
}

impl Engine {
    /// Corrects the outcome of a client's transaction, in case the leader has swapped its branches.
    pub(super) fn restore_results(&self, id: RequestId, applied: &Command, outcome: &mut Outcome) {
        // The leader removes all compares when it swaps the branches.
        if let Command::Txn(applied) = applied
            && applied.compares.is_empty()
            && let Some(original) = self.pending.command_of(id).filter(|command| command.may_be_costly)
            && let Ok(Proposal { command: Command::Txn(original), .. }) = decode(original.bytes.clone())
        {
            match outcome {
                Outcome::Txn(response) => restore_results(&original, applied, response),
                Outcome::UnfinishedTxn(rest, _) => restore_results(&original, applied, &mut rest.0),
                _ => unreachable!("the command is a transaction"),
            }
        }
    }

    /// Drops the running evaluation if its client has stopped waiting, so that a slice that hangs on the disk
    /// does not hold other commands any longer.
    pub(super) fn release_abandoned_hold(&mut self) {
        let running = self.costly.running.as_ref();
        if let Some(Waiting { queued, .. }) =
            running.filter(|running| !self.has_waiting_client(&running.queued))
        {
            self.proposals.forget(queued.id);
            self.costly.running = None;
            self.costly.is_holding = false;
        }
    }

    /// Requeues the transactions that no longer wait for a report from their member.
    pub(super) fn resume_unreported_compares(&mut self) {
        let resumed = self.costly.unreported.extract_if(.., |(Waiting { queued, .. }, _)| {
            !self.cluster.awaits_report(self.now, queued.id, queued.since)
        });
        self.costly.waiting.extend(resumed);
    }

    /// Returns the command that must begin the next entry, if there is one. It stays at the front of the
    /// queue until `finish_first` is called.
    pub(super) fn decide_compares(&mut self) -> Option<Bytes> {
        while self.costly.running.is_none() {
            let (first, _) = self.costly.waiting.front()?;
            if !self.has_waiting_client(&first.queued) {
                self.proposals.forget(first.queued.id);
                self.costly.finish_first();
                continue;
            }
            let (costly, view) = (&mut self.costly, self.state.mvcc.current());
            let (Waiting { queued, caller, outdated }, evaluation) = costly.waiting.front_mut()?;
            // Evaluate a resident store inline: it has no values to load, and the released interface has no
            // jobs.
            while !view.values().is_paged() && !evaluation.is_done() {
                evaluation.advance();
            }
            if evaluation.is_done() {
                costly.is_holding = true;
                if self.state.applied().0 < self.raft.last_index() {
                    return None;
                }
                // The caller is no longer authorized, and the rewritten transaction might lack the compares
                // that show this. Propose the original, which apply rejects.
                if self.state.authorize_txn(caller, evaluation.txn()).is_err() {
                    return Some(queued.command.bytes.clone());
                }
                let CommandId { member, boot, .. } = queued.id;
                let may_swap =
                    member == self.config.member || self.cluster.peers.has_reported_boot(member, boot);
                if let Some(txn) = evaluation.decide_at(view, may_swap) {
                    if !may_swap
                        && evaluation.needs_swap()
                        && self.cluster.awaits_report(self.now, queued.id, queued.since)
                    {
                        probe!("swap_awaited_report");
                        costly.unreported.extend(costly.waiting.pop_front());
                        costly.is_holding = false;
                        continue;
                    }
                    probe!("compares_decided_by_leader");
                    let proposal =
                        Proposal { id: queued.id, caller: caller.clone(), command: Command::Txn(txn) };
                    return Some(encode(&mut BytesMut::new(), &proposal));
                }
                *outdated += 1;
                costly.is_holding = *outdated >= OUTDATED_MAX;
            }
            if view.values().is_paged() {
                let (waiting, evaluation) = costly.waiting.pop_front()?;
                self.jobs.push(Job::Compare(waiting.queued.id, evaluation));
                costly.running = Some(waiting);
            }
        }
        None
    }
}
