//! Probes count rare states (`detcd_engine::probe!`). A state that no run reaches is untested.

/// The name of every probe in the sources, sorted.
pub const PROBES: &[&str] = include!(concat!(env!("OUT_DIR"), "/probes.rs"));

/// The probes that a directed test requires (`detcd_engine::simulation::require_probe`).
pub(crate) const DIRECTED: &[&str] = include!(concat!(env!("OUT_DIR"), "/directed.rs"));
