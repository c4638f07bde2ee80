//! The client side of long-running commands: connections, the change feed, retry classes and progress.

pub(crate) mod cluster;
pub(crate) mod error;
pub(crate) mod feed;
pub(crate) mod progress;
pub(crate) mod settings;
