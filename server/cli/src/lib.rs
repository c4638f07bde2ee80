//! The commands of the `detcd` binary.

mod check_config;
mod ctl;
mod migrate;
mod proxy;
mod restore;
mod server;
mod subcommand;

pub use server::main;
