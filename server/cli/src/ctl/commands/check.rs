//! `check perf`: a one-minute write benchmark.

use super::datascale;
use super::load::{Load, flags, see_that_it_is_free, size};
use crate::ctl::command::{Call, Command, Does, PLAIN};
use crate::ctl::failure::{ERROR, Failure};
use crate::ctl::output;
use crate::ctl::session::Session;
use crate::signals::asked_to_stop;
use std::time::Duration;

const SECONDS: u64 = 60;
/// Writes a second, and clients.
const SIZES: [(u64, usize); 4] = [(150, 50), (1000, 200), (8000, 500), (15_000, 1000)];

pub(in crate::ctl) const COMMAND: Command = Command {
    name: "check",
    about: "Benchmark the cluster",
    does: Does::Choose(&[
        &datascale::COMMAND,
        &Command {
            name: "perf",
            takes: "[flags]",
            about: "Test write throughput and latency for one minute",
            details: "Loads, in writes per second and clients: s (150, 50), m (1000, 200), l (8000, 500), xl (15000, 1000).",
            flags: &flags("/etcdctl-check-perf/"),
            does: Does::Work(|call| Box::pin(perf(call))),
            ..PLAIN
        },
    ]),
    ..PLAIN
};

async fn perf(mut call: Call) -> Result<(), Failure> {
    let (rate, clients) = SIZES[size(&call.given.text("load"))?];
    let mut session = Session::open(&mut call).await?;
    let prefix = call.given.text("prefix");
    see_that_it_is_free(&mut session, &prefix).await?;
    let pause = Duration::from_secs(1) / u32::try_from(rate).expect("a small number");
    let load = Load { prefix, clients, key_bytes: 256, value_bytes: 1024, writes: rate * SECONDS, pause };
    eprintln!("sending {rate} writes per second for {SECONDS} s");
    let took = load.run(&session, asked_to_stop()).await;
    load.clean(&mut session, &call.given).await?;
    let mut is_good = took.tell_errors()?;
    let per_second = took.all.len() as f64 / took.seconds;
    let whole = per_second as u64 + 1;
    let (slowest, deviation) = (took.slowest(), took.deviation());
    for (is_met, good, bad) in [
        (
            per_second / rate as f64 > 0.9,
            format!("PASS: Throughput is {whole} writes/s"),
            format!("FAIL: Throughput too low: {whole} writes/s"),
        ),
        (
            slowest <= 0.5,
            format!("PASS: Slowest request took {slowest:.6}s"),
            format!("Slowest request took too long: {slowest:.6}s"),
        ),
        (
            deviation <= 0.1,
            format!("PASS: Stddev is {deviation:.6}s"),
            format!("Stddev too high: {deviation:.6}s"),
        ),
    ] {
        output::line(if is_met { good } else { bad })?;
        is_good &= is_met;
    }
    output::line(if is_good { "PASS" } else { "FAIL" })?;
    if is_good { Ok(()) } else { Err(Failure::silent(ERROR)) }
}
