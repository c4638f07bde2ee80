//! Re-exports `detcd_engine`, which the simulator links, under its released name. New code should use `detcd_engine`.

pub use detcd_engine::simulation::memory;
pub use detcd_engine::*;

/// Counts of rare states on this thread.
pub mod probes {
    pub use detcd_engine::simulation::{record_probe as reached, take_probes as take};
}
