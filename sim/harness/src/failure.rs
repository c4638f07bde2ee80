//! The report of a failed simulation.

use crate::fault::Fault;
use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

/// The first seed that failed. It displays as a complete report.
#[derive(Clone)]
#[non_exhaustive]
pub struct Failure {
    /// The seed.
    pub seed: u64,
    /// The violated invariant, the panic, or the first difference between two runs.
    pub message: String,
    /// The faults that the failure needs, with their times, as [`Simulation::script`](crate::Simulation::script) takes them.
    pub faults: Vec<(Duration, Fault)>,
    /// The HTML timeline of the run with those faults, or why it could not be written.
    pub timeline: Result<PathBuf, String>,
    /// The command that runs this seed again.
    pub replay: String,
    pub(crate) planned_faults: usize,
    pub(crate) events_title: &'static str,
    pub(crate) events: Vec<String>,
    /// Each node's requests and restarts.
    pub(crate) nodes: Vec<String>,
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "seed {} failed: {}\n\n{}:", self.seed, self.message, self.events_title)?;
        self.events.iter().try_for_each(|event| writeln!(f, "{event}"))?;
        writeln!(f, "\nnodes:")?;
        self.nodes.iter().try_for_each(|node| writeln!(f, "    {node}"))?;
        if self.planned_faults > 0 {
            writeln!(f, "\nfaults, shrunk from {} to {}:", self.planned_faults, self.faults.len())?;
        }
        for (at, fault) in &self.faults {
            writeln!(f, "    (Duration::from_millis({}), {fault}),", at.as_millis())?;
        }
        match &self.timeline {
            Ok(path) => writeln!(f, "\ntimeline: {}", path.display())?,
            Err(error) => writeln!(f, "\ntimeline: not written: {error}")?,
        }
        write!(f, "replay: {}", self.replay)
    }
}

/// The same as `Display`, so that `unwrap` prints a readable report.
impl fmt::Debug for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl std::error::Error for Failure {}
