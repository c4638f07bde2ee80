//! Decoders for the bytes that clients send before a request reaches a service.
//!
//! This crate has no TLS or HTTP server dependency, so the fuzz targets build it quickly.

#![allow(missing_docs, reason = "an internal crate: `pub` only reaches the other crates of the server")]

pub mod frame;
pub mod json;
pub mod json_body;
#[doc(hidden)]
pub mod request_memory;
pub mod sniff;
pub mod timeout;
