//! Tests of the hub: golden scripts, a model that filters the whole history, histories longer than a slice,
//! and a comparison of the range map with a list.

mod counts;
mod random;
mod ranges;
mod script;
mod slices;
