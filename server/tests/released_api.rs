//! A frozen consumer of the released Rust API. It is compiled and never run: a compile error means that a release is broken.
//!
//! The included files were generated from each release's rustdoc. Fix the library, not those files. Generic items and
//! protobuf messages are checked by name only, and generic methods are not checked.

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

/// Implements the public traits, which must gain no required method.
#[derive(Debug)]
struct Consumer;

fn any<T>() -> T {
    unreachable!("this file is never run")
}

macro_rules! call {
    ($($path:ident)::+($($argument:ty),*) $(.$wait:tt)? => $output:ty) => {
        let _output: $output = $($path)::+($(any::<$argument>()),*)$(.$wait)?;
    };
}

/// A struct or variant can be built from exactly these fields.
macro_rules! build {
    ($($path:ident)::+ { $($field:tt: $kind:ty),* }) => {
        let _ = $($path)::+ { $($field: any::<$kind>()),* };
    };
}

/// A match on these variants is exhaustive.
macro_rules! variants {
    ($name:ident: $($variant:ident)+) => {
        let ($($name::$variant { .. })|+) = any::<$name>();
    };
}

macro_rules! implements {
    ($name:ident: $($bound:ident)+) => {
        fn check() where $name: $($bound +)+ {}
    };
}

async fn release_1cb1e23() {
    include!("releases/1cb1e23.api");
}

/// The part of b3f1ceb that 1cb1e23 lacks and that can coexist with it. docs/rust-api.md covers the rest.
async fn release_b3f1ceb() {
    include!("releases/b3f1ceb.api");
}
