//! The checkers and their invariants.

mod promise;

pub use promise::Promise;
pub use sim_core::check::*;
