//! `.ci/run clients:embedding` runs the examples of the embedding guide.
#![cfg(all(doctest, feature = "etcd-client"))]
#![doc = include_str!("../../../../../docs/embedding.md")]
