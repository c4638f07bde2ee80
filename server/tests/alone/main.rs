//! Tests that saturate the machine, and would cause spurious elections in `tests/server`.

#![allow(clippy::unwrap_used, reason = "a test ends by a panic")]

mod budget;
mod cancelled;
mod fairness;
mod floods;
mod huge_put;
mod survives_kill;

/// Tests that saturate every core lock it exclusively, and the others share it.
static MACHINE: tokio::sync::RwLock<()> = tokio::sync::RwLock::const_new(());
