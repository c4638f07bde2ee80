//! End-to-end tests of the binary and the library, on real disks and sockets.
//!
//! They share one test binary, so that it is linked once and tests that wait run concurrently. Tests that measure
//! latency are in `tests/alone`.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod backup;
mod bad_input;
mod cluster_events;
mod connections;
mod ctl;
mod discovery;
mod disk;
mod doctor;
mod embed;
mod half_broken;
mod histories;
mod hosts;
mod idle_memory;
mod init;
mod initial_flags;
mod leaderless;
mod leases;
mod log_lines;
mod long_reads;
mod maintenance;
mod members;
mod metrics;
mod migrate;
mod moved_clock;
mod mute;
mod odd_flags;
mod on_call;
mod overwritten;
mod ports;
mod proxies;
mod real_programs;
mod recover;
mod recovery_steps;
mod releases;
mod restore;
mod snapshots;
mod storage;
mod traces;
mod users;
mod volumes;
mod wal_dir;
mod watch_responses;
