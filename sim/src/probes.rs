//! Probes count rare states (`detcd_engine::probe!`). A state that no run reaches is untested.

/// The name of every probe in the sources, sorted.
pub const PROBES: &[&str] = include!(concat!(env!("OUT_DIR"), "/probes.rs"));
