//! Starts, serves and stops members. `detcd::embed` re-exports the stable API, and the binary uses [`lifecycle`].
//!
//! Nothing here installs a logger or a signal handler, or exits the process.

mod bootstrap;
mod cluster;
mod dependencies;
mod description;
mod founders;
mod initial_flags;
mod jwt;
pub mod lifecycle;
#[doc(hidden)]
pub mod memory_budget;
mod notices;
#[doc(hidden)]
pub mod owner;
mod passwords;
mod placeholder;
mod reader_threads;
#[doc(hidden)]
pub mod recover;
pub mod restore;
mod root_password;
#[doc(hidden)]
pub mod running_etcd;
mod serve;
mod start_line;
mod startup;
#[doc(hidden)]
pub mod status_line;
mod take_over;

#[doc(hidden)]
pub use bootstrap::check_first_start;
pub use cluster::{Builder, Certificates, Cluster, Error, Member};
#[doc(hidden)]
pub use jwt::check_token_keys;
