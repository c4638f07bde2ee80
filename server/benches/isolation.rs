//! How much one client's load delays another's small puts: `cargo bench -p detcd --bench isolation`.
//!
//! Puts alternate between a loaded and an idle member, so both see the same disk and CPU contention. The exit status is 1 if a
//! load misses the target.

#![allow(clippy::unwrap_used, reason = "a benchmark fails by panicking")]

use detcd_testkit::load::floods::{self, Flood};
use detcd_testkit::load::{cancels, large, time_put};
use detcd_testkit::raw::Connection;
use detcd_testkit::{Cluster, Process};
use std::process::ExitCode;
use std::time::{Duration, Instant};
use tokio::sync::watch;
use tokio::task::JoinSet;

const ROUND: Duration = Duration::from_secs(3);
/// The target for the loaded member's p99 latency, as a multiple of the idle member's.
const RATIO_MAX: f64 = 40.0;

#[tokio::main]
async fn main() -> ExitCode {
    let (loaded, idle) = (Cluster::alone(&[]).await, Cluster::alone(&[]).await);
    let (loaded, idle) = (&loaded.members[0], &idle.members[0]);
    large::fill(loaded, large::KEYS).await;
    println!("{:<34} {:>14} {:>12} {:>6}", "load", "loaded p99 ms", "idle p99 ms", "ratio");
    let mut ratios = Vec::new();
    for (name, beginning, repeated) in floods::kinds() {
        let _flood = Flood::start(loaded, &beginning, &repeated);
        ratios.push(measure(name, loaded, idle));
    }
    ratios.push(beside("cancelled calls", 1, loaded, idle, |client, stop| cancel(client, stop, false)).await);
    ratios
        .push(beside("cancelled watches", 1, loaded, idle, |client, stop| cancel(client, stop, true)).await);
    ratios.push(beside("large ranges", 8, loaded, idle, large::ask_for_all).await);
    ratios.push(beside("large transactions", 2, loaded, idle, large::put_and_look).await);
    if ratios.iter().any(|ratio| *ratio > RATIO_MAX) {
        eprintln!("a ratio exceeds the target of {RATIO_MAX}");
        return ExitCode::FAILURE;
    }
    ExitCode::SUCCESS
}

async fn cancel(mut connection: Connection, stop: watch::Receiver<bool>, creates_watch: bool) {
    while !*stop.borrow() {
        cancels::cancel_calls(&mut connection, 100, creates_watch).await;
        connection.still_serves().await;
    }
}

async fn beside<F: Future<Output: Send> + Send + 'static>(
    name: &str,
    clients: usize,
    loaded: &Process,
    idle: &Process,
    load: impl Fn(Connection, watch::Receiver<bool>) -> F,
) -> f64 {
    let (stop, stopped) = watch::channel(false);
    let mut tasks = JoinSet::new();
    for _ in 0..clients {
        tasks.spawn(load(Connection::to(loaded).await, stopped.clone()));
    }
    let ratio = measure(name, loaded, idle);
    stop.send_replace(true);
    tasks.join_all().await;
    ratio
}

/// Prints a row and returns its ratio. The puts have their own runtime, so that they do not queue behind the load's clients.
fn measure(name: &str, loaded: &Process, idle: &Process) -> f64 {
    let puts = async {
        let mut connections = [Connection::to(loaded).await, Connection::to(idle).await];
        let (mut latencies, since) = ([Vec::new(), Vec::new()], Instant::now());
        while since.elapsed() < ROUND {
            for (connection, latencies) in connections.iter_mut().zip(&mut latencies) {
                latencies.push(time_put(connection).await);
            }
        }
        latencies.map(|mut latencies| {
            latencies.sort();
            latencies[latencies.len() * 99 / 100].as_secs_f64() * 1e3
        })
    };
    let run =
        move || tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(puts);
    let [loaded_ms, idle_ms] = std::thread::scope(|scope| scope.spawn(run).join().unwrap());
    println!("{name:<34} {loaded_ms:>14.2} {idle_ms:>12.2} {:>6.1}", loaded_ms / idle_ms);
    loaded_ms / idle_ms
}
