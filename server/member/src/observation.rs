//! A member's measurements of itself and its keys, for operators. Nothing here affects the replicated state.

pub mod activity;
pub mod cost;
pub(crate) mod diagnostics;
pub mod doctor;
pub(crate) mod key_scan;
pub mod timekeeper;
pub(crate) mod timeline;
