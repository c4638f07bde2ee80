//! Property tests that compare each module of the engine with a simple model.
//!
//! `reference` has the models, which do not depend on the engine. `strategies` generates requests, and `translate` converts
//! between the types of the models and those of the engine. The tests are in `tests/modules`.

pub mod reference;
#[cfg(feature = "strategies")]
pub mod strategies;
#[cfg(feature = "engine")]
pub mod translate;
