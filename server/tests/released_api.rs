//! A frozen consumer of the released Rust API. It is compiled and never run: a compile error means that a release is broken.
//!
//! The `.api` files are generated from each release's rustdoc. Fix the library, not those files. docs/rust-api.md describes
//! what they check and how to record a release.

#![allow(unused, deprecated, non_local_definitions, reason = "the items are only named")]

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

include!("releases/checks.rs");

async fn release_1cb1e23() {
    include!("releases/1cb1e23.api");
}

/// The part of b3f1ceb that 1cb1e23 lacks and that can coexist with it. docs/rust-api.md covers the rest.
async fn release_b3f1ceb() {
    include!("releases/b3f1ceb.api");
}

/// What the files above do not check.
#[cfg(feature = "embed")]
async fn release_bfecb36e() {
    include!("releases/bfecb36e.api");
}

#[cfg(feature = "embed")]
async fn release_c29e6e2c() {
    include!("releases/c29e6e2c.api");
}

#[cfg(feature = "embed")]
async fn release_557aa09f() {
    include!("releases/557aa09f.api");
}

/// The generated files check no auto traits but `Send` and `Sync`.
fn unwind_safety() {
    use detcd::metrics::TaskMetrics;
    use std::panic::{RefUnwindSafe, UnwindSafe};
    implements!(TaskMetrics: UnwindSafe RefUnwindSafe);
}
