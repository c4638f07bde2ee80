//! `cargo test --doc` runs the examples of the embedding guide, from a project outside detcd's workspace.
#![cfg(doctest)]
#![doc = include_str!("../../../../../docs/embedding.md")]
