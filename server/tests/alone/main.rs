//! What measures, and what keeps a machine busy: apart from `tests/server`.

#![allow(clippy::unwrap_used, reason = "a test ends by a panic")]

mod canary;
mod cancelled;
mod fairness;
mod floods;
mod survives_kill;

/// A test that measures time takes it whole: the others would be the load that it measures. The rest shares it.
static MACHINE: tokio::sync::RwLock<()> = tokio::sync::RwLock::const_new(());
