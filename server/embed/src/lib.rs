//! Starts, serves and stops a member.

pub mod bootstrap;
pub mod initial_flags;
pub mod jwt;
pub mod notices;
pub mod passwords;
pub mod reader_threads;
pub mod restore;
pub mod serve;
pub mod signals;
pub mod start_line;
pub mod status_line;
pub mod systemd;
