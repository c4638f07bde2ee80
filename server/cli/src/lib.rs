//! The commands of the `detcd` binary.

mod backup;
mod check_config;
mod client;
mod convert;
mod ctl;
mod env_file;
mod migrate;
mod pki;
mod proxy;
mod recover;
mod remote;
mod restore;
mod server;
mod shadow;
mod signals;
mod subcommand;
mod systemd;
mod table;

use detcd_embed::lifecycle::seed;
use std::process::ExitCode;

#[doc(hidden)]
pub use detcd_flags::build_info::set_commit;

/// Runs the command that the process was started with.
pub fn main() -> ExitCode {
    if let Some(status) = ctl::run_if_called(std::env::args_os(), seed) {
        return status;
    }
    let mut arguments = std::env::args().skip(1).peekable();
    match arguments.peek().map(String::as_str) {
        Some("restore") => restore::run(arguments.skip(1), seed()),
        Some("recover") => recover::run(arguments.skip(1)),
        Some("backup") => backup::run(arguments.skip(1)),
        Some("convert") => convert::run(arguments.skip(1)),
        Some("shadow") => shadow::run(arguments.skip(1), seed()),
        Some("migrate") => migrate::run(arguments.skip(1)),
        Some("verify") => migrate::run_verify(arguments.skip(1)),
        _ => server::run(arguments),
    }
}
