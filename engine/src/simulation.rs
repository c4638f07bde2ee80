//! Hooks for the simulator (docs/simulation.md#probes-and-tunables). Not a stable API.
//!
//! Only the simulator and tests enable the `simulation` feature. Without it, `probe!` generates no code and
//! `tunable!` is the production value. Cargo unifies features in workspace-wide builds, so the hooks also do
//! nothing with the feature until a simulation activates them on its own thread.
//!
//! This crate's unit tests always have the hooks. A dev-dependency on the crate itself would make them wait
//! for the library's build, and would put the hooks into the `throughput` benchmark.

#[cfg(any(test, feature = "simulation"))]
mod hooks;
#[cfg(feature = "simulation")]
pub mod memory;

#[cfg(any(test, feature = "simulation"))]
pub use hooks::{Tunable, activate, is_active, record_probe, retune, take_probes, tuned};

/// Whether a simulation runs on this thread.
#[cfg(not(any(test, feature = "simulation")))]
pub const fn is_active() -> bool {
    false
}

/// Asserts that a test hits a probe, for states that random seeds do not reach. Dropping the returned guard
/// panics unless this thread has hit the probe. In tests of other crates, it checks nothing without the
/// `simulation` feature.
#[must_use]
pub fn require_probe(name: &'static str) -> impl Sized {
    #[cfg(any(test, feature = "simulation"))]
    let name = hooks::RequiredProbe::new(name);
    name
}

/// Counts a rare state: `probe!("name")`, or `probe!("name", condition)`. The condition must have no side
/// effects.
#[cfg(any(test, feature = "simulation"))]
#[doc(hidden)]
#[macro_export]
macro_rules! probe {
    ($name:literal $(, $condition:expr)? $(,)?) => {
        if $crate::simulation::is_active() $(&& $condition)? {
            $crate::simulation::record_probe($name);
        }
    };
}

/// Generates no code. The condition is still type-checked, so that the items it uses are not reported as dead
/// code.
#[cfg(not(any(test, feature = "simulation")))]
#[doc(hidden)]
#[macro_export]
macro_rules! probe {
    ($name:literal $(, $condition:expr)? $(,)?) => {
        if false {
            $(let _: bool = $condition;)?
        }
    };
}

/// `tunable!(Name, shipped)`: the simulation's value for `Tunable::Name` if it set one, else the production
/// value `shipped`.
#[cfg(any(test, feature = "simulation"))]
#[doc(hidden)]
#[macro_export]
macro_rules! tunable {
    ($name:ident, $shipped:expr) => {
        $crate::simulation::tuned($crate::simulation::Tunable::$name).map_or($shipped, |value| value as _)
    };
}

/// Expands to the production value.
#[cfg(not(any(test, feature = "simulation")))]
#[doc(hidden)]
#[macro_export]
macro_rules! tunable {
    ($name:ident, $shipped:expr) => {
        $shipped
    };
}
