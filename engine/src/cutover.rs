//! The state machine of a cutover (docs/migration.md#cutover). The caller executes each step. Not a stable
//! API.
//!
//! ```text
//!   forward   Review ─ Claim ─ CatchUp ─ Fence ─ Drain ─ Record ─ Stop ─ TakeAddresses ─ Open* ─ Forget
//!   back      Review ─ Claim ─ CatchUp ─ Record ─ Close ─ Drain ─ Release* ─ (to etcd)
//!   abort     Cancel ─ (to etcd), or Cancel ─ Forget on the way back
//!   to etcd   Recall ─ Restart ─ Identify ─ Compare ─ Unfence ─ Forget
//! ```
//!
//! A starred step is the point of no return. Only the gate, the fences and the [`Record`] persist between
//! runs, so a run can be killed at any point. Three rules ensure that at most one cluster is writable (I32):
//!
//! 1. A run opens detcd only after it has fenced and drained etcd, and then confirmed that detcd holds every
//!    address.
//! 2. An abort changes the gate first, so that a delayed `Open` fails, and then disarms only earlier fences.
//! 3. A member that is not a shadow runs only while it holds etcd's addresses (`Gate::address_use`).
//!
//! Two rules protect etcd (I38):
//!
//! 4. etcd is restarted only with the operator's confirmation, and only for a recorded switch.
//! 5. Clients return only to the recorded cluster, and only if it had detcd's keys at detcd's revision.

use crate::gate::{Gate, Phase};
use crate::ids::{ClusterId, LeaseId};

/// The upper 34 bits of the ID of a record's lease.
const RECORD_TAG: u64 = 0xdecd_6a7e_c000_0000;
const RECORD_CLUSTER_BITS: u32 = 22;
const RECORD_CLUSTER_MASK: u64 = (1 << RECORD_CLUSTER_BITS) - 1;
const RECORD_ATTEMPT_MASK: u64 = 0xff << RECORD_CLUSTER_BITS;

/// A persistent marker for an unfinished switch, during which this etcd cluster may have stopped serving at
/// its client addresses.
///
/// detcd stores it as a lease without keys, which the members of every release accept, and which never
/// expires while the gate is not open.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Record(u64);

impl Record {
    /// The TTL of a record's lease, which only has to last from `Step::Record` to `Step::Close`.
    pub const TTL_SECS: i64 = 60;

    /// The record for a switch from or to this etcd cluster.
    pub fn of(etcd: ClusterId) -> Record {
        Record(etcd.0 & RECORD_CLUSTER_MASK)
    }

    /// The record that this lease stores, or `None` for an application's lease.
    pub fn of_lease(LeaseId(id): LeaseId) -> Option<Record> {
        let id = id.cast_unsigned();
        (id & !(RECORD_ATTEMPT_MASK | RECORD_CLUSTER_MASK) == RECORD_TAG)
            .then_some(Record(id & RECORD_CLUSTER_MASK))
    }

    /// The lease that stores this record. Each attempt has its own, so that a delayed revocation from an
    /// earlier run cannot delete it.
    pub fn lease(self, gate: Gate) -> LeaseId {
        let attempt = u64::from(gate.attempt) << RECORD_CLUSTER_BITS & RECORD_ATTEMPT_MASK;
        LeaseId((RECORD_TAG | attempt | self.0).cast_signed())
    }
}

/// The etcd cluster that responds at the clients' addresses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Sighting {
    /// The cluster ID from its response headers.
    pub cluster: ClusterId,
    /// The revision from a linearizable read.
    pub revision: i64,
}

/// Which cluster the clients move to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    /// To the detcd cluster that has the gate.
    Forward,
    /// From that cluster to the one that follows it.
    Back,
}

/// The next step of a cutover. "etcd" means the cluster without the gate. A *fence* is a CORRUPT alarm that
/// blocks etcd's writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// Check the members and their addresses, show the plan, and prompt for confirmation unless
    /// `is_confirmed`. This step is read-only.
    Review,
    /// Read detcd's revision and its stored `Record`, if any.
    Recall,
    /// Prompt the operator to confirm restarting etcd and finishing the recorded switch.
    Confirm,
    /// Increment the gate's attempt number, which supersedes any other run.
    Claim,
    /// Compare the clusters, copy auth, and replay until the lag is small.
    CatchUp,
    /// Block etcd's writes by raising this attempt's fence alarm.
    Fence,
    /// Store this record, and then check that the gate is unchanged. This order ensures that a concurrent
    /// abort either finds the record or stops this run.
    Record(Record),
    /// Stop detcd's writes, and disconnect its clients.
    Close,
    /// Replay up to the source's last revision, and compare leases and auth.
    Drain,
    /// Run the operator's stop command, and wait until every etcd member is down. Fail if any of them loses
    /// its fence or changes.
    Stop,
    /// Make every detcd member bind its addresses until the run ends or is cancelled. Monitor etcd as in
    /// `Stop`.
    TakeAddresses,
    /// Open the gate, so that detcd serves clients.
    Open,
    /// Make detcd a shadow again, which frees the addresses.
    Release,
    /// Run the operator's start command, unless every etcd member already serves at the addresses and passes
    /// `accepts`.
    Restart,
    /// Wait until an etcd cluster serves at the client addresses, and read its ID and revision.
    Identify,
    /// Compare the keys of both clusters at detcd's revision. Clients can write to an older etcd directory
    /// until it passes that revision.
    Compare,
    /// Block writes to the cluster that `Restart` started, because it is not the expected one.
    FenceWrongCluster,
    /// Supersede this and any other run, and undo `Close`.
    Cancel,
    /// Disarm the fence alarms of earlier attempts.
    Unfence,
    /// Delete the record.
    Forget,
    /// The run has finished.
    Done(Verdict),
}

/// How a run ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The target serves the clients.
    Switched,
    /// The source serves the clients again, after an abort request or a failed step.
    Aborted,
    /// A check failed before this run paused any client.
    Refused,
    /// The switch is past its point of no return, so it cannot be aborted.
    TooLate,
    /// Another run has taken over.
    Superseded,
    /// Clients may be paused until a rerun or an abort.
    Unfinished,
}

/// The result of a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The step succeeded, and has no other result.
    Succeeded,
    /// The gate after an attempt to set it to `Cutover::wanted_gate`.
    Gate(Gate),
    /// The step failed, but may have taken effect or may still do so.
    Failed,
    /// `Review` passed for this etcd cluster, and the operator confirmed.
    Reviewed(ClusterId),
    /// `Review` cannot reach a member of the source.
    SourceDown,
    /// The result of `Recall`: the record and detcd's revision.
    Recalled(Option<Record>, i64),
    /// The result of `Identify`.
    Seen(Sighting),
    /// `Compare` found a difference.
    Diverged,
}

/// One run of the command.
#[derive(Clone, Copy, Debug)]
pub struct Cutover {
    direction: Direction,
    /// Whether the operator requested an abort.
    aborts: bool,
    gate: Gate,
    step: Step,
    /// The etcd cluster that this run reviewed.
    reviewed: Option<Record>,
    /// The switch for which etcd may be restarted.
    record: Option<Record>,
    /// detcd's revision, as read by `Recall`.
    revision: i64,
    is_confirmed: bool,
    has_claimed: bool,
    has_cancelled: bool,
}

impl Cutover {
    /// Starts a run. `gate` must come from a linearizable read.
    pub fn new(direction: Direction, aborts: bool, gate: Gate) -> Cutover {
        Cutover {
            direction,
            aborts,
            gate,
            step: first_step(direction, aborts, gate),
            reviewed: None,
            record: None,
            revision: 0,
            is_confirmed: false,
            has_claimed: false,
            has_cancelled: false,
        }
    }

    /// The step to carry out.
    pub fn step(&self) -> Step {
        self.step
    }

    /// The gate as this run last saw it.
    pub fn gate(&self) -> Gate {
        self.gate
    }

    /// Whether the operator has agreed to this run.
    pub fn is_confirmed(&self) -> bool {
        self.is_confirmed
    }

    /// Whether etcd is being restarted only to be reviewed and stopped again, which requires all of its
    /// members.
    pub fn is_resuming(&self) -> bool {
        self.direction == Direction::Forward && !self.has_cancelled
    }

    /// The revision that etcd must have before it serves again.
    pub fn revision_min(&self) -> i64 {
        self.revision
    }

    /// Whether this cluster has the expected ID and revision.
    pub fn accepts(&self, seen: Sighting) -> bool {
        let expected = self.record.or(self.reviewed);
        expected.is_none_or(|record| record == Record::of(seen.cluster)) && seen.revision >= self.revision
    }

    /// The gate value that the current step must set, or `None` if the step does not change the gate.
    pub fn wanted_gate(&self) -> Option<Gate> {
        Some(self.gate.next(match (self.step, self.direction) {
            (Step::Claim, _) => self.gate.phase,
            (Step::Close, _) => Phase::Closed,
            (Step::Open, _) | (Step::Cancel, Direction::Back) => Phase::Open,
            (Step::Release, _) | (Step::Cancel, Direction::Forward) => Phase::Shadow,
            _ => return None,
        }))
    }

    /// Moves on to the next step.
    pub fn advance(&mut self, outcome: Outcome) {
        let (wanted, step) = (self.wanted_gate(), self.step);
        self.step = match outcome {
            // If another run made the same change, the next gate change determines which run wins.
            Outcome::Gate(gate) if Some(gate) == wanted => {
                self.gate = gate;
                self.after_success()
            }
            // A `Close` that reported failure took effect anyway.
            Outcome::Gate(gate) if step == Step::Cancel && gate == self.gate.next(Phase::Closed) => {
                self.gate = gate;
                Step::Cancel
            }
            Outcome::Gate(gate) => {
                self.gate = gate;
                match first_step(self.direction, self.aborts, gate) {
                    Step::Review => Step::Done(Verdict::Superseded),
                    step => step,
                }
            }
            Outcome::Succeeded => {
                assert!(wanted.is_none(), "{step:?} needs the resulting gate");
                self.after_success()
            }
            Outcome::Reviewed(etcd) => {
                (self.reviewed, self.record, self.is_confirmed) = (Some(Record::of(etcd)), None, true);
                if self.has_claimed { Step::CatchUp } else { Step::Claim }
            }
            Outcome::SourceDown if self.direction == Direction::Forward && !self.has_claimed => Step::Recall,
            Outcome::Recalled(record, revision) => self.after_recall(record, revision),
            Outcome::Seen(seen) if !self.accepts(seen) => match self.record {
                Some(_) => Step::FenceWrongCluster,
                None => Step::Done(Verdict::Unfinished),
            },
            Outcome::Seen(_) if self.record.is_some() => Step::Compare,
            Outcome::Seen(_) => Step::Unfence,
            Outcome::Diverged => Step::FenceWrongCluster,
            Outcome::Failed | Outcome::SourceDown => self.after_failure(),
        };
    }

    fn after_recall(&mut self, stored: Option<Record>, revision: i64) -> Step {
        self.revision = revision;
        // Ignore the stored record if this run's review found all etcd members alive, because only this run
        // can have stopped a member since then.
        if self.reviewed.is_none() {
            self.record = stored;
        }
        match self.record {
            None if self.is_resuming() => Step::Done(Verdict::Refused),
            None => Step::Identify,
            Some(_) if self.aborts || self.is_confirmed => Step::Restart,
            Some(_) => Step::Confirm,
        }
    }

    fn after_success(&mut self) -> Step {
        let is_forward = self.direction == Direction::Forward;
        self.is_confirmed |= self.step == Step::Confirm;
        self.has_claimed |= self.step == Step::Claim;
        self.has_cancelled |= self.step == Step::Cancel;
        let record = self.reviewed.map(Step::Record);
        match self.step {
            // Claim first, so that a delayed `Open` cannot succeed while etcd is running.
            Step::Confirm => Step::Claim,
            Step::Claim if self.reviewed.is_some() => Step::CatchUp,
            Step::Claim => Step::Restart,
            Step::CatchUp if is_forward => Step::Fence,
            Step::Fence | Step::Close => Step::Drain,
            Step::Drain if !is_forward => Step::Release,
            Step::CatchUp | Step::Drain => record.expect("the review precedes this step"),
            Step::Record(record) => {
                self.record = Some(record);
                if is_forward { Step::Stop } else { Step::Close }
            }
            Step::Stop => Step::TakeAddresses,
            Step::TakeAddresses => Step::Open,
            Step::Release => Step::Recall,
            Step::Cancel if is_forward => Step::Recall,
            Step::Restart => Step::Identify,
            Step::Compare if self.is_resuming() => Step::Review,
            Step::Compare => Step::Unfence,
            Step::FenceWrongCluster => Step::Done(Verdict::Unfinished),
            Step::Open | Step::Cancel | Step::Unfence => Step::Forget,
            Step::Forget if self.gate.is_open() == is_forward => Step::Done(Verdict::Switched),
            Step::Forget => Step::Done(Verdict::Aborted),
            step @ (Step::Review | Step::Recall | Step::Identify | Step::Done(_)) => {
                panic!("{step:?} cannot succeed without a result")
            }
        }
    }

    fn after_failure(&mut self) -> Step {
        match self.step {
            Step::Review | Step::Confirm | Step::Claim | Step::CatchUp => Step::Done(Verdict::Refused),
            // Continue despite the failure. A restart that fails on one host may still have started a quorum,
            // and the next replay deletes a leftover record.
            Step::Restart | Step::Forget => self.after_success(),
            Step::Recall
            | Step::Identify
            | Step::Compare
            | Step::FenceWrongCluster
            | Step::Cancel
            | Step::Unfence => Step::Done(Verdict::Unfinished),
            // If the failed step changes the gate, the cancellation either prevents the change or detects it.
            _ => Step::Cancel,
        }
    }
}

fn first_step(direction: Direction, aborts: bool, gate: Gate) -> Step {
    match (direction, gate.phase) {
        (Direction::Forward, Phase::Open) | (Direction::Back, Phase::Shadow) if aborts => {
            Step::Done(Verdict::TooLate)
        }
        (Direction::Forward, Phase::Open) => Step::Done(Verdict::Switched),
        (Direction::Forward, Phase::Closed) => Step::Done(Verdict::Superseded),
        (Direction::Back, Phase::Shadow) => Step::Recall,
        _ if aborts => Step::Cancel,
        _ => Step::Review,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn record_encoding_is_stable() {
        let (record, lease) =
            (Record::of(ClusterId(0xffff_ffff_ffc0_0007)), LeaseId(0xdecd_6a7e_c140_0007_u64.cast_signed()));
        let gate = Gate { phase: Phase::Shadow, attempt: 0x105 };
        assert_eq!((record.lease(gate), Record::of_lease(lease)), (lease, Some(record)));
        for id in [0, 7, -1, 0xdecd_6a7e_8000_0007_u64.cast_signed()] {
            assert_eq!(Record::of_lease(LeaseId(id)), None);
        }
    }
}
