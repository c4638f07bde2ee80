//! The store against its claims: golden scripts, tables, and a model that is nothing but a list of versions.

mod compaction;
mod model;
mod packed;
mod random;
mod rebuild;
mod script;
mod small_range;
mod sort;
