//! Logs, the audit log, Prometheus metrics, OpenTelemetry traces and CPU profiles.

#![allow(missing_docs, reason = "an internal crate: `pub` only reaches the other crates of the server")]

pub mod audit_log;
pub mod logging;
pub mod metrics;
pub mod profile;
pub mod traces;
