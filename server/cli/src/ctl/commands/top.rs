//! `top`: load by client and prefix, and lagging watchers.

use super::endpoint::{CLUSTER, FROM_THE_TOP, endpoints};
use crate::ctl::command::{Call, Command, Does, PLAIN};
use crate::ctl::failure::{ERROR, Failure};
use crate::ctl::flag::{Flag, Kind};
use crate::ctl::formats::Format;
use crate::ctl::output;
use crate::ctl::report::{Report, bounded, cell, text};
use crate::ctl::session::{Member, Session, Times};
use crate::table::bytes_for_people as size;
use detcd_member::pb::detcdpb::{LaggingWatcher, Load, TopRequest, TopResponse};
use futures_util::future::join_all;
use serde_json::{Value, json};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::io::{IsTerminal, stdout};
use std::time::Duration;
use tokio::time::timeout;
use tonic::{Response, Status};

const LOAD_COLUMNS: [&str; 8] = ["get/s", "put/s", "del/s", "txn/s", "other/s", "in/s", "out/s", "cost"];

pub(in crate::ctl) const COMMAND: Command = Command {
    name: "top",
    takes: "[flags]",
    about: "Show the busiest clients and prefixes, and the watchers that lag",
    details: "Rows are ranked by cost, which estimates the share of one core. \
              Each member sees only its own clients, so list all members in --endpoints or pass --cluster. Under load, \
              the rates are estimated from a sample. Requires the root role.",
    flags: &[
        CLUSTER,
        Flag::new(Kind::Number, "depth", "2", "Group keys by this many levels (0: list single keys)"),
        Flag::new(Kind::Duration, "interval", "2s", "How long to measure"),
        Flag::new(Kind::Number, "limit", "10", "Maximum number of rows in each table"),
        Flag::switch("ports", "List each connection of a host separately"),
        Flag::switch("watch", "Repeat until Ctrl-C"),
    ],
    is_extension: true,
    does: Does::Work(|call| Box::pin(top(call))),
    ..PLAIN
};

async fn top(mut call: Call) -> Result<(), Failure> {
    let interval = call.given.duration("interval");
    let interval_ms = u32::try_from(interval.as_millis()).ok().filter(|ms| (100..=60_000).contains(ms));
    let interval_ms =
        interval_ms.ok_or_else(|| Failure::bad_arguments("--interval must be between 100ms and 1m"))?;
    let (depth, limit) =
        (bounded(&call.given, "depth", 0..=1000)?, bounded(&call.given, "limit", 1..=100)? as usize);
    let request = TopRequest { interval_ms, depth, with_ports: call.given.is_on("ports") };
    let mut session = Session::open(&mut call).await?;
    let endpoints = endpoints(&call, &mut session).await?;
    let mut members = endpoints.iter().map(|endpoint| session.at(endpoint)).collect::<Result<Vec<_>, _>>()?;
    loop {
        let report = Report::new(&session)?;
        let results = join_all(members.iter_mut().map(|member| measure(member, request, interval))).await;
        if call.given.is_on("watch") && stdout().is_terminal() && session.settings.format != Format::Json {
            output::write(FROM_THE_TOP)?;
        }
        // By member, which can have several URLs.
        let (mut responses, mut failures) = (BTreeMap::new(), Vec::new());
        for (endpoint, result) in endpoints.iter().zip(results) {
            match result {
                Ok(response) => _ = responses.insert(response.member_id, response),
                Err(failure) => {
                    failures.push(failure.within(&format!("{}: ", text(endpoint.as_bytes())), ""))
                }
            }
        }
        if responses.is_empty() {
            return Err(failures.pop().unwrap_or_else(|| Failure::error("no endpoints")));
        }
        print(report, &responses.into_values().collect::<Vec<_>>(), limit, interval_ms)?;
        failures.iter().for_each(|failure| eprintln!("Error: {}", failure.text));
        if !call.given.is_on("watch") {
            return if failures.is_empty() { Ok(()) } else { Err(Failure::silent(ERROR)) };
        }
    }
}

async fn measure(
    session: &mut Session,
    request: TopRequest,
    interval: Duration,
) -> Result<TopResponse, Failure> {
    let first = async |mut member: Member, request| {
        let response = member.operations.top(request).await?.into_inner().message().await?;
        response.map(Response::new).ok_or_else(|| Status::unavailable("the member closed the stream"))
    };
    let limit = interval + session.settings.answer_max;
    timeout(limit, session.ask_for_long(Times::Any, request, first))
        .await
        .unwrap_or_else(|_| Err(session.too_late()))
}

/// Adds up the members' loads by name. The heaviest come first.
fn merge<K: Ord>(loads: impl Iterator<Item = (K, Option<Load>)>, limit: usize) -> Vec<(K, Load)> {
    let mut sums = BTreeMap::<K, Load>::new();
    loads.for_each(|(name, load)| sums.entry(name).or_default().add(&load.unwrap_or_default()));
    let mut sums: Vec<_> = sums.into_iter().collect();
    sums.sort_by_key(|(_, load)| Reverse(load.weight()));
    sums.truncate(limit);
    sums
}

fn print(
    mut report: Report,
    responses: &[TopResponse],
    limit: usize,
    interval_ms: u32,
) -> Result<(), Failure> {
    let clients = responses.iter().flat_map(|response| &response.clients);
    let clients =
        merge(clients.map(|client| ((&client.address, client.user.as_bytes()), client.load)), limit);
    let prefixes = responses.iter().flat_map(|response| &response.prefixes);
    let prefixes = merge(prefixes.map(|prefix| (&prefix.prefix, prefix.load)), limit);
    let (_, total) = merge(responses.iter().map(|response| ((), response.total)), 1)[0];
    let mut watchers: Vec<&LaggingWatcher> =
        responses.iter().flat_map(|response| &response.watchers).collect();
    watchers.sort_by_key(|watcher| Reverse(watcher.revisions_behind));
    watchers.truncate(limit);

    let rate = |count: u64| (count as f64 * 10_000.0 / f64::from(interval_ms)).round() / 10.0;
    let cells = |mut names: Vec<String>, load: &Load| {
        let shown = |rate: f64| if rate < 10.0 { rate.to_string() } else { format!("{rate:.0}") };
        names.extend([load.ranges, load.puts, load.deletes, load.txns, load.others].map(rate).map(shown));
        names.extend([load.received_bytes, load.sent_bytes].map(|bytes| size(rate(bytes) as u64)));
        names.push(format!("{:.1}%", rate(load.weight()) / 10_000.0));
        names
    };
    let rows = clients.iter().map(|((host, user), load)| cells(vec![address(host), cell(user)], load));
    report.table(&[&["client", "user"][..], &LOAD_COLUMNS].concat(), rows);
    let rows = prefixes.iter().map(|(prefix, load)| cells(vec![cell(prefix)], load));
    report.table(&[&["prefix"][..], &LOAD_COLUMNS].concat(), rows);
    let rows = watchers.iter().copied().map(watcher_cells);
    report.table(&["lagging watcher", "user", "id", "key", "range end", "revisions behind", "cause"], rows);
    if watchers.is_empty() {
        report.note("No watcher is lagging.");
    }
    let (members, requests) = (responses.len(), rate(total.requests()));
    report.note(format!(
        "Total on {members} member{}: {requests:.0} requests/s.",
        if members == 1 { "" } else { "s" }
    ));

    let rates = |mut object: Value, load: &Load| {
        let Load { ranges, puts, deletes, txns, others, received_bytes, sent_bytes, .. } = *load;
        let counts =
            [("gets", ranges), ("puts", puts), ("deletes", deletes), ("txns", txns), ("others", others)];
        for (name, count) in counts.into_iter().chain([
            ("received_bytes", received_bytes),
            ("sent_bytes", sent_bytes),
            ("cost_us", load.weight()),
        ]) {
            object[format!("{name}_per_second")] = rate(count).into();
        }
        object
    };
    let clients = clients
        .iter()
        .map(|((address, user), load)| rates(json!({"address": address, "user": text(user)}), load));
    let prefixes = prefixes.iter().map(|(prefix, load)| rates(json!({"prefix": text(prefix)}), load));
    report.print(|| {
        json!({
            "members": members,
            "interval_ms": interval_ms,
            "total": rates(json!({}), &total),
            "clients": Value::from_iter(clients),
            "prefixes": Value::from_iter(prefixes),
            "lagging_watchers": Value::from_iter(watchers.into_iter().map(watcher_json)),
        })
    })
}

fn address(address: &str) -> String {
    if address.is_empty() { "local".to_owned() } else { cell(address.as_bytes()) }
}

fn watcher_cells(watcher: &LaggingWatcher) -> Vec<String> {
    vec![
        address(&watcher.address),
        cell(watcher.user.as_bytes()),
        watcher.watch_id.to_string(),
        cell(&watcher.key),
        cell(&watcher.range_end),
        watcher.revisions_behind.to_string(),
        if watcher.is_blocked { "client is not reading" } else { "catching up" }.into(),
    ]
}

fn watcher_json(watcher: &LaggingWatcher) -> Value {
    json!({
        "address": watcher.address,
        "user": text(watcher.user.as_bytes()),
        "watch_id": watcher.watch_id,
        "key": text(&watcher.key),
        "range_end": text(&watcher.range_end),
        "revisions_behind": watcher.revisions_behind,
        "is_blocked": watcher.is_blocked,
    })
}
