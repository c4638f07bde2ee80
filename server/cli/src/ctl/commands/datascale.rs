//! `check datascale`: measures a member's memory use for a number of keys.

use super::load::{Load, flags, see_that_it_is_free, size};
use crate::ctl::command::{Call, Command, Does, PLAIN};
use crate::ctl::failure::{ERROR, Failure};
use crate::ctl::output;
use crate::ctl::session::Session;
use crate::signals::asked_to_stop;
use std::time::Duration;

/// Keys, and clients.
const SIZES: [(u64, usize); 4] = [(10_000, 50), (100_000, 200), (1_000_000, 500), (3_000_000, 1000)];
const METRICS_BYTES_MAX: usize = 16 * 1024 * 1024;

pub(in crate::ctl) const COMMAND: Command = Command {
    name: "datascale",
    takes: "[flags]",
    about: "Measure a member's memory use for a number of keys",
    details: "Measures the first endpoint. Loads, in keys of 1 KiB: s (10,000), m (100,000), l (1,000,000), xl (3,000,000).",
    flags: &flags("/etcdctl-check-datascale/"),
    does: Does::Work(|call| Box::pin(check(call))),
    ..PLAIN
};

async fn check(mut call: Call) -> Result<(), Failure> {
    let (writes, clients) = SIZES[size(&call.given.text("load"))?];
    let mut session = Session::open(&mut call).await?;
    let prefix = call.given.text("prefix");
    see_that_it_is_free(&mut session, &prefix).await?;
    let before = resident_bytes(&session).await?;
    output::line(format!(
        "Start data scale check for work load [{writes} key-value pairs, 1024 bytes per key-value, {clients} concurrent clients]."
    ))?;
    let load = Load { prefix, clients, key_bytes: 512, value_bytes: 512, writes, pause: Duration::ZERO };
    let took = load.run(&session, asked_to_stop()).await;
    let after = resident_bytes(&session).await;
    load.clean(&mut session, &call.given).await?;
    if !took.tell_errors()? {
        return Err(Failure::silent(ERROR));
    }
    let used = (after? - before) / (1024.0 * 1024.0);
    output::line(format!("PASS: Approximate system memory used : {used:.2} MB."))
}

/// As the member itself tells Prometheus.
async fn resident_bytes(session: &Session) -> Result<f64, Failure> {
    let metrics = session.fetch("/metrics", METRICS_BYTES_MAX).await?;
    let metrics = String::from_utf8_lossy(&metrics);
    let found = metrics.lines().find_map(|line| line.strip_prefix("process_resident_memory_bytes "));
    let found = found.and_then(|value| value.trim().parse().ok());
    found.ok_or_else(|| Failure::error("could not find: process_resident_memory_bytes"))
}
