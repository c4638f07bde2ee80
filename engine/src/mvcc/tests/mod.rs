//! Tests of the store: golden scripts, table tests, and comparisons with a model that is a plain list of
//! versions.

mod compaction;
mod model;
mod packed;
mod random;
mod rebuild;
mod script;
mod small_range;
mod sort;
