//! What each node did, so that a run in which the application never worked does not pass.

use sim_core::clock::simulated_now;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

pub(super) type Tallies = BTreeMap<String, Tally>;

#[derive(Clone, Debug, Default)]
pub(crate) struct Tally {
    pub(super) requests: u64,
    /// Messages, as opposed to errors.
    pub(super) responses: u64,
    /// The calls that a member ended with an error.
    pub(super) rejections: u64,
    pub(super) restarts: u64,
    /// The faults that had nothing to act on.
    pub(super) unused_faults: BTreeSet<String>,
    /// Why a client could not be created.
    pub(crate) connect_error: Option<String>,
    started_at: Duration,
    has_finished: bool,
    last_error: Option<String>,
    /// The longest time from a start that ended with an error until the next start.
    longest_cycle: Duration,
}

impl Tally {
    pub(super) fn started(&mut self) {
        self.started_at = simulated_now();
    }

    pub(super) fn finished(&mut self) {
        self.has_finished = true;
    }

    pub(super) fn failed(&mut self, error: &str, restart_at: Duration) {
        self.last_error = Some(error.to_owned());
        self.longest_cycle = self.longest_cycle.max(restart_at - self.started_at);
    }

    /// At the end of a run: why the node has tested nothing, if so.
    pub(super) fn problem(&self) -> Option<String> {
        /// A restart can be a timer tick late.
        const SLACK: Duration = Duration::from_millis(10);
        let has_recovered =
            self.has_finished || simulated_now() - self.started_at > self.longest_cycle + SLACK;
        // A standby may time out on a lock at every start.
        let waits = 2 * self.rejections < self.requests;
        match (&self.last_error, &self.connect_error) {
            (Some(error), _) if self.responses == 0 && !has_recovered && !waits => {
                Some(format!("failed at every start, and none of its requests succeeded: {error}"))
            }
            (_, Some(error)) if self.requests == 0 && !self.has_finished => {
                Some(format!("never connected: {error}"))
            }
            _ => None,
        }
    }
}

impl fmt::Display for Tally {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} requests, {} responses, {} restarts", self.requests, self.responses, self.restarts)
    }
}
