//! Memory, restart time, cold reads and large deletes of detcd and etcd: `cargo bench -p detcd --bench storage -- --help`.
//!
//! Progress goes to standard error, and a Markdown table to standard output. The exit status is 1 if a scenario fails to finish
//! or a server returns wrong data. docs/performance.md describes the method.

#![allow(clippy::unwrap_used, reason = "a benchmark fails by panicking")]

mod budget;
mod bystanders;
mod cold_reads;
mod data_dir;
mod dataset;
mod large_delete;
mod memory;
mod options;
mod progress;
mod report;
mod restart;
mod scenario;
mod server;
mod watcher;

use futures_util::FutureExt;
use options::Options;
use report::{Measurements, Report};
use scenario::{Scenario, Workload};
use server::Server;
use std::panic::AssertUnwindSafe;
use std::process::ExitCode;
use std::time::Duration;
use tokio::signal::unix::{SignalKind, signal};

/// Ends a scenario whose server hangs. It grows with scales above 1. etcd needs many minutes for `revoke-watched`.
const SCENARIO_TIMEOUT: Duration = Duration::from_secs(60 * 60);

// With a thread for each busy task, the timed requests do not queue behind the watcher's decoding.
#[tokio::main(worker_threads = 4)]
async fn main() -> ExitCode {
    let options = Options::parse();
    let mut report = Report::new(options.servers.iter().map(Server::name).collect());
    let mut interrupt = signal(SignalKind::interrupt()).unwrap();
    let mut terminate = signal(SignalKind::terminate()).unwrap();
    // Dropping a scenario kills its members and removes their data.
    let succeeded = tokio::select! {
        biased;
        _ = interrupt.recv() => false,
        _ = terminate.recv() => false,
        succeeded = run_all(&options, &mut report) => succeeded,
    };
    report.print();
    if succeeded { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

async fn run_all(options: &Options, report: &mut Report) -> bool {
    let timeout = SCENARIO_TIMEOUT.mul_f64(options.scale.max(1.0));
    let mut succeeded = true;
    for scenario in &options.scenarios {
        report.add_scenario(scenario.title());
        for (column, server) in options.servers.iter().enumerate() {
            eprintln!("{}, {}", server.name(), scenario.title());
            let measurements = report.measurements(column);
            let run = async {
                let result = tokio::time::timeout(timeout, run(scenario, server, measurements)).await;
                result.unwrap_or_else(|_| panic!("the scenario did not finish within {timeout:?}"));
            };
            // One server may run out of memory at a size that the other handles, so a failure ends only its own run.
            if AssertUnwindSafe(run).catch_unwind().await.is_err() {
                measurements.mark_failed();
                succeeded = false;
            }
        }
    }
    succeeded
}

async fn run(scenario: &Scenario, server: &Server, measurements: &mut Measurements) {
    match scenario.workload {
        Workload::Restart => restart::run(server, &scenario.dataset, measurements).await,
        Workload::Budget(load) => budget::run(server, &scenario.dataset, load, measurements).await,
        Workload::LargeDelete { request, watched } => {
            large_delete::run(server, &scenario.dataset, request, watched, measurements).await;
        }
    }
}
