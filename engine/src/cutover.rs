//! The decisions of a cutover (docs/migration.md#cutover). The caller carries each step out. Not a stable API.
//!
//! ```text
//!   forward   Review ─ Claim ─ CatchUp ─ Fence ─ Drain ─ Record ─ Stop ─ TakeAddresses ─ Open* ─ Forget
//!   back      Review ─ Claim ─ CatchUp ─ Record ─ Close ─ Drain ─ Release* ─ (to etcd)
//!   abort     Cancel ─ (to etcd), or Cancel ─ Forget on the way back
//!   to etcd   Recall ─ Restart ─ Identify ─ Unfence ─ Forget
//! ```
//!
//! A starred step is the point of no return. Nothing is kept between runs but the gate, the fences and the [`Record`], so a run can
//! be killed anywhere. Three rules exclude two writable clusters (I32):
//!
//! 1. Only a run that has fenced and drained etcd, and then seen every address taken, opens detcd.
//! 2. An abort changes the gate first, so that a delayed `Open` fails, and then disarms only earlier fences.
//! 3. A member that is not a shadow runs only while it has etcd's addresses (`Gate::address_use`).
//!
//! Two protect etcd (I38):
//!
//! 4. etcd is restarted only on the operator's word, and only for a recorded switch.
//! 5. Clients return only to the recorded cluster, and only if it has every revision that detcd has.

use crate::gate::{Gate, Phase};
use crate::ids::{ClusterId, LeaseId};

/// The upper 34 bits of the ID of a record's lease.
const RECORD_TAG: u64 = 0xdecd_6a7e_c000_0000;
const RECORD_CLUSTER_MASK: u64 = (1 << 30) - 1;

/// Says that a switch may have taken this etcd cluster off its addresses, and has not finished.
///
/// detcd stores it as a lease without keys, which the members of every release accept, and which never expires while the gate
/// is not open.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Record(u64);

impl Record {
    /// It need only last from `Record` to `Close`.
    pub const TTL_SECS: i64 = 60;

    /// For a switch from or to this etcd cluster.
    pub fn of(etcd: ClusterId) -> Record {
        Record(etcd.0 & RECORD_CLUSTER_MASK)
    }

    /// `None` for an application's lease.
    pub fn of_lease(LeaseId(id): LeaseId) -> Option<Record> {
        let id = id.cast_unsigned();
        (id & !RECORD_CLUSTER_MASK == RECORD_TAG).then_some(Record(id & RECORD_CLUSTER_MASK))
    }

    /// The lease that stores it.
    pub fn lease(self) -> LeaseId {
        LeaseId((RECORD_TAG | self.0).cast_signed())
    }
}

/// The etcd cluster that responds at the clients' addresses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Sighting {
    /// From its response headers.
    pub cluster: ClusterId,
    /// From a linearizable read.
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

/// What to do next. "etcd" is the cluster without the gate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// Check the members and their addresses, show the plan, and ask unless `is_confirmed`. It changes nothing.
    Review,
    /// Read detcd's revision and its record.
    Recall,
    /// Ask whether to restart etcd and finish the recorded switch.
    Confirm,
    /// Supersede any other run.
    Claim,
    /// Compare the clusters, copy auth, and replay until the lag is small.
    CatchUp,
    /// Raise this attempt's fence at etcd.
    Fence,
    /// Store this record, and then check that the gate is unchanged. An abort then either finds the record or stops this run.
    Record(Record),
    /// Stop detcd's writes, and disconnect its clients.
    Close,
    /// Replay up to the source's last revision, and compare leases and auth.
    Drain,
    /// Run the operator's command, and wait until every member of etcd is gone. Fail if any of them loses its fence or changes.
    Stop,
    /// Have every member of detcd hold its addresses, until the run ends or cancels. Watch etcd as in `Stop`.
    TakeAddresses,
    /// Let detcd serve.
    Open,
    /// Make detcd a shadow again, which frees the addresses.
    Release,
    /// Run the operator's command, unless every member of etcd serves at the addresses and `accepts` holds for it.
    Restart,
    /// Wait until some etcd serves at the addresses.
    Identify,
    /// Raise this attempt's fence at the wrong cluster that `Restart` has started.
    FenceWrongCluster,
    /// Supersede this and any other run, and undo `Close`.
    Cancel,
    /// Disarm the fences that the gate supersedes.
    Unfence,
    /// Delete the record.
    Forget,
    /// Nothing.
    Done(Verdict),
}

/// How a run ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The target serves the clients.
    Switched,
    /// The source serves them again, on request or after a step has failed.
    Aborted,
    /// A check failed before this run paused any client.
    Refused,
    /// The switch is past its point of no return, so it cannot be aborted.
    TooLate,
    /// Another run is in charge.
    Superseded,
    /// Clients may be paused until a rerun or an abort.
    Unfinished,
}

/// The result of a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// For a step that has no other result.
    Succeeded,
    /// The gate after an attempt to set it to `Cutover::wanted_gate`.
    Gate(Gate),
    /// The step may have taken effect, or still do so.
    Failed,
    /// `Review` has passed with this etcd cluster, and the operator agrees.
    Reviewed(ClusterId),
    /// `Review` cannot reach a member of the source.
    SourceDown,
    /// Of `Recall`: the record, and detcd's revision.
    Recalled(Option<Record>, i64),
    /// Of `Identify`.
    Seen(Sighting),
}

/// One run of the command.
#[derive(Clone, Copy, Debug)]
pub struct Cutover {
    direction: Direction,
    /// The operator asked for an abort.
    aborts: bool,
    gate: Gate,
    step: Step,
    /// The etcd cluster of this run's review.
    reviewed: Option<Record>,
    /// The switch for which etcd may be restarted.
    record: Option<Record>,
    /// detcd's, from `Recall`.
    revision: i64,
    is_confirmed: bool,
    has_claimed: bool,
    has_cancelled: bool,
}

impl Cutover {
    /// `gate` is the result of a linearizable read.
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

    /// Whether etcd is being brought back only to be reviewed and stopped again. That needs all its members.
    pub fn is_resuming(&self) -> bool {
        self.direction == Direction::Forward && !self.has_cancelled
    }

    /// The revision that etcd must have before it serves again.
    pub fn revision_min(&self) -> i64 {
        self.revision
    }

    /// Whether the clients may return to this cluster.
    pub fn accepts(&self, seen: Sighting) -> bool {
        let expected = self.record.or(self.reviewed);
        expected.is_none_or(|record| record == Record::of(seen.cluster)) && seen.revision >= self.revision
    }

    /// `None` unless the step consists of setting the gate.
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
            // If another run has made the same change, the next change decides between the two.
            Outcome::Gate(gate) if Some(gate) == wanted => {
                self.gate = gate;
                self.after_success()
            }
            // A `Close` that failed has taken effect after all.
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
            Outcome::Seen(_) if self.is_resuming() => Step::Review,
            Outcome::Seen(_) => Step::Unfence,
            Outcome::Failed | Outcome::SourceDown => self.after_failure(),
        };
    }

    fn after_recall(&mut self, stored: Option<Record>, revision: i64) -> Step {
        self.revision = revision;
        // A run that has seen every member alive knows whether it has stopped any.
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
            // The claim comes first, because a delayed `Open` must not find etcd running.
            Step::Confirm => Step::Claim,
            Step::Claim if self.reviewed.is_some() => Step::CatchUp,
            Step::Claim => Step::Restart,
            Step::CatchUp if is_forward => Step::Fence,
            Step::Fence | Step::Close => Step::Drain,
            Step::Drain if !is_forward => Step::Release,
            Step::CatchUp | Step::Drain => record.expect("the review comes first"),
            Step::Record(record) => {
                self.record = Some(record);
                if is_forward { Step::Stop } else { Step::Close }
            }
            Step::Stop => Step::TakeAddresses,
            Step::TakeAddresses => Step::Open,
            Step::Release => Step::Recall,
            Step::Cancel if is_forward => Step::Recall,
            Step::Restart => Step::Identify,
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
            // A command that fails on one host may have started a quorum. A record that stays is deleted by the next replay.
            Step::Restart | Step::Forget => self.after_success(),
            Step::Recall | Step::Identify | Step::FenceWrongCluster | Step::Cancel | Step::Unfence => {
                Step::Done(Verdict::Unfinished)
            }
            // If the step was to change the gate, the cancellation either prevents that or finds that it has.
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
    fn the_stored_form_of_a_record_does_not_change() {
        let (record, lease) =
            (Record::of(ClusterId(0xffff_ffff_4000_0007)), LeaseId(0xdecd_6a7e_c000_0007_u64.cast_signed()));
        assert_eq!((record.lease(), Record::of_lease(lease)), (lease, Some(record)));
        for id in [0, 7, -1, 0xdecd_6a7e_8000_0007_u64.cast_signed()] {
            assert_eq!(Record::of_lease(LeaseId(id)), None);
        }
    }
}
