//! The order of a cutover's steps (docs/migration.md#cutover). The caller carries each one out. Not a stable API.
//!
//! ```text
//!   forward   Review ─ Claim ─ CatchUp ─ Fence ─ Drain ─ Stop ─ TakeAddresses ─ Open*        abort   Cancel ─ Restart ─ Unfence
//!   back      Review ─ Claim ─ CatchUp ─ Close ─ Drain ─ Release* ─ Start ─ Unfence          abort   Cancel
//! ```
//!
//! A starred step is the point of no return. Nothing is kept between runs but the gate and the fences, so a run can be killed
//! anywhere. Three rules exclude two writable clusters (I32):
//!
//! 1. Only a run that has fenced and drained etcd, and then seen every address taken, opens detcd.
//! 2. An abort changes the gate first, so that a delayed `Open` fails, and then disarms only earlier fences.
//! 3. A member that is not a shadow runs only while it has etcd's addresses (`Gate::address_use`).

use crate::gate::{Gate, Phase};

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
    /// Check the members and their addresses, show the plan and ask. It changes nothing.
    Review,
    /// Supersede any other run.
    Claim,
    /// Start the members of etcd that an earlier step or run has stopped.
    Restart,
    /// Compare the clusters, and replay until the lag is small.
    CatchUp,
    /// Raise this attempt's fence at etcd.
    Fence,
    /// Stop detcd's writes, and disconnect its clients.
    Close,
    /// Replay up to the source's last revision, and compare leases and auth.
    Drain,
    /// Run the operator's command, and wait until every member of etcd is gone.
    Stop,
    /// Have every member of detcd hold its addresses, until the run ends or cancels.
    TakeAddresses,
    /// Let detcd serve.
    Open,
    /// Make detcd a shadow again, which frees the addresses.
    Release,
    /// Run the operator's command, unless etcd already serves at the addresses, and wait until it does.
    Start,
    /// Supersede this and any other run, and undo `Close`.
    Cancel,
    /// Disarm the fences that the gate supersedes.
    Unfence,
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
    /// For a step that does not change the gate.
    Succeeded,
    /// The gate after an attempt to set it to `Cutover::wanted_gate`.
    Gate(Gate),
    /// The step may have taken effect, or still do so.
    Failed,
    /// `Review` cannot reach a member of the source.
    SourceDown,
}

/// One run of the command.
#[derive(Clone, Copy, Debug)]
pub struct Cutover {
    direction: Direction,
    /// The operator asked for an abort.
    aborts: bool,
    gate: Gate,
    step: Step,
    is_reviewed: bool,
    has_claimed: bool,
    has_cancelled: bool,
}

impl Cutover {
    /// `gate` is the result of a linearizable read.
    pub fn new(direction: Direction, aborts: bool, gate: Gate) -> Cutover {
        let step = match (direction, gate.phase) {
            (Direction::Forward, Phase::Open) | (Direction::Back, Phase::Shadow) if aborts => {
                Step::Done(Verdict::TooLate)
            }
            (Direction::Forward, Phase::Open) => Step::Done(Verdict::Switched),
            (Direction::Forward, Phase::Closed) => Step::Done(Verdict::Superseded),
            (Direction::Back, Phase::Shadow) => Step::Start,
            _ if aborts => Step::Cancel,
            _ => Step::Review,
        };
        Cutover {
            direction,
            aborts,
            gate,
            step,
            is_reviewed: false,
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
                *self = Cutover::new(self.direction, self.aborts, gate);
                if self.step == Step::Review { Step::Done(Verdict::Superseded) } else { self.step }
            }
            Outcome::Succeeded => {
                assert!(wanted.is_none(), "{step:?} needs the resulting gate");
                self.after_success()
            }
            // The claim comes first, because a delayed `Open` must not find etcd running.
            Outcome::SourceDown if self.direction == Direction::Forward && !self.has_claimed => Step::Claim,
            Outcome::Failed | Outcome::SourceDown => match step {
                Step::Review | Step::Claim | Step::CatchUp => Step::Done(Verdict::Refused),
                Step::Restart | Step::Start | Step::Cancel | Step::Unfence => Step::Done(Verdict::Unfinished),
                // If the step was to change the gate, the cancellation either prevents that or finds that it has.
                _ => Step::Cancel,
            },
        };
    }

    fn after_success(&mut self) -> Step {
        let is_forward = self.direction == Direction::Forward;
        self.is_reviewed |= self.step == Step::Review;
        self.has_claimed |= self.step == Step::Claim;
        self.has_cancelled |= self.step == Step::Cancel;
        match self.step {
            Step::Review | Step::Claim if self.is_reviewed && self.has_claimed => Step::CatchUp,
            Step::Review => Step::Claim,
            Step::Claim => Step::Restart,
            Step::Restart if self.has_cancelled => Step::Unfence,
            Step::Restart => Step::Review,
            Step::CatchUp if is_forward => Step::Fence,
            Step::CatchUp => Step::Close,
            Step::Fence | Step::Close => Step::Drain,
            Step::Drain if is_forward => Step::Stop,
            Step::Drain => Step::Release,
            Step::Stop => Step::TakeAddresses,
            Step::TakeAddresses => Step::Open,
            Step::Release => Step::Start,
            // The fence of a killed run can reach etcd after `CatchUp` has lifted the others.
            Step::Start => Step::Unfence,
            Step::Open => Step::Done(Verdict::Switched),
            Step::Unfence if !is_forward => Step::Done(Verdict::Switched),
            Step::Cancel if is_forward => Step::Restart,
            Step::Cancel | Step::Unfence => Step::Done(Verdict::Aborted),
            Step::Done(verdict) => panic!("a step followed {verdict:?}"),
        }
    }
}
