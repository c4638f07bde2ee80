//! A frozen consumer of the crates that support the server and the simulator. It is compiled and never run.
//!
//! The `.api` files are generated from each release's rustdoc. Fix the library, not those files. See docs/rust-api.md.

#![allow(unused, deprecated, non_local_definitions, reason = "the items are only named")]
#![allow(
    clippy::let_with_type_underscore,
    clippy::let_underscore_future,
    reason = "some types cannot be named"
)]

use bytes::Bytes;
use detcd_engine as engine;
use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::fmt::{Debug, Display};
use std::hash::Hash;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

include!("../../releases/checks.rs");

async fn release_c29e6e2c() {
    include!("c29e6e2c.api");
}

async fn release_557aa09f() {
    include!("557aa09f.api");
}
