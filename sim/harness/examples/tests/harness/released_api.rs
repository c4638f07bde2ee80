//! A frozen consumer of the released API of `detcd-harness` and `detcd-etcd-client`. It is compiled and never run.
//!
//! The `.api` files are generated from each release's rustdoc. Fix the library, not those files. See docs/rust-api.md.

#![allow(unused, deprecated, non_local_definitions, reason = "the items are only named")]

use std::error::Error;
use std::fmt::{Debug, Display};
use std::path::PathBuf;
use std::time::Duration;

include!("../../../../../server/tests/releases/checks.rs");

async fn release_bfecb36e() {
    include!("releases/bfecb36e.api");
}

async fn release_c29e6e2c() {
    include!("releases/c29e6e2c.api");
}

async fn release_557aa09f() {
    include!("releases/557aa09f.api");
}
