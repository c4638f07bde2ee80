//! `differential migrate`: runs `detcd migrate` between detcd and a real etcd under random histories and faults.
//!
//! `oracle` checks two properties of each case: exit status 0 implies that the clusters are equal, and a case without sabotage
//! exits with status 0. A seed fixes the requests and faults, but not their timing.

mod case;
mod cluster;
mod oracle;
mod proxy;

use clap::{Arg, Command, value_parser};
use cluster::Programs;
use futures_util::{StreamExt, stream};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::{Duration, Instant};

fn command() -> Command {
    let program = |name: &'static str, help: &'static str| {
        Arg::new(name).long(name).help(help).value_parser(crate::options::program)
    };
    let number = |name: &'static str, default: &'static str, help: &'static str| {
        Arg::new(name).long(name).default_value(default).help(help).value_parser(value_parser!(u64))
    };
    Command::new("migrate")
        .about("Migrates between detcd and a real etcd under random histories and faults")
        .arg(program("detcd", "The detcd binary").required(true))
        .arg(program("etcd", "The etcd 3.7 binary").required(true))
        .arg(program("etcdutl", "Its etcdutl").required(true))
        .arg(program("old-etcd", "An older etcd, used as a source"))
        .arg(number("seed", "1", "Seed of the first case; the others count up from it"))
        .arg(number("cases", "12", "Number of cases"))
        .arg(number("parallel", "4", "Cases that run at once"))
}

pub(crate) fn main() -> ExitCode {
    let matches = command().get_matches_from(std::env::args_os().skip(1));
    let path = |name| matches.get_one::<PathBuf>(name).cloned();
    let [detcd, etcd, etcdutl] =
        ["detcd", "etcd", "etcdutl"].map(|name| path(name).expect("clap requires it"));
    let programs = Programs { detcd, etcd, etcdutl, old_etcd: path("old-etcd") };
    let [first, cases, parallel] =
        ["seed", "cases", "parallel"].map(|name| *matches.get_one::<u64>(name).expect("it has a default"));
    let (started_at, mut outcomes) = (Instant::now(), BTreeMap::<&str, u64>::new());
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build().expect("a runtime");
    runtime.block_on(async {
        let run = async |seed| (seed, tokio::time::timeout(Duration::from_secs(300), case::run(&programs, seed)).await);
        let mut results = stream::iter(first..first + cases).map(run).buffer_unordered(parallel.max(1) as usize);
        while let Some((seed, result)) = results.next().await {
            let outcome = result.unwrap_or_else(|_| Err("timed out".to_owned())).unwrap_or_else(|failure| {
                println!("seed {seed} FAILED: {failure}\nreplay: differential migrate {programs} --seed {seed} --cases 1");
                "failed"
            });
            *outcomes.entry(outcome).or_default() += 1;
        }
    });
    println!("{cases} cases from seed {first} in {} s: {outcomes:?}", started_at.elapsed().as_secs());
    if outcomes.contains_key("failed") { ExitCode::FAILURE } else { ExitCode::SUCCESS }
}
