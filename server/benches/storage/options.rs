//! The command line.

use crate::data_dir;
use crate::scenario::Scenario;
use crate::server::{Kind, Server};
use clap::builder::{PossibleValue, PossibleValuesParser};
use clap::{Arg, ArgAction, Command};
use rustix::fs::{Access, access};
use std::path::PathBuf;

/// The quota at a scale of 1 or less: etcd's suggested maximum.
const QUOTA_BYTES_MIN: f64 = (8_u64 << 30) as f64;
const SCALE_MAX: f64 = 1_000.0;

pub(crate) struct Options {
    /// In the order of the table's columns.
    pub(crate) servers: Vec<Server>,
    pub(crate) scenarios: Vec<Scenario>,
    pub(crate) scale: f64,
}

impl Options {
    /// Exits with a message if the command line is invalid.
    pub(crate) fn parse() -> Options {
        let matches = command().get_matches();
        let strings = |name| matches.get_many::<String>(name).unwrap_or_default().cloned();
        let scale = *matches.get_one::<f64>("scale").unwrap();
        let quota = format!("--quota-backend-bytes={}", (QUOTA_BYTES_MIN * scale.max(1.0)) as u64);
        let server = |kind, option, extra_flags: Vec<String>| {
            Some(Server {
                kind,
                program: matches.get_one::<PathBuf>(option)?.clone(),
                flags: [vec![quota.clone()], extra_flags].concat(),
                dir: matches.get_one::<PathBuf>("dir").unwrap().clone(),
            })
        };
        let etcd = server(Kind::Etcd, "etcd", Vec::new());
        let detcd = server(Kind::Detcd, "detcd", strings("detcd-flag").collect());
        let mut scenarios = Vec::from(Scenario::all(scale));
        if matches.contains_id("scenario") {
            scenarios.retain(|scenario| strings("scenario").any(|name| name == scenario.name));
        }
        Options { servers: etcd.into_iter().chain(detcd).collect(), scenarios, scale }
    }
}

fn command() -> Command {
    let scenarios = Scenario::all(1.0).map(|scenario| PossibleValue::new(scenario.name).help(scenario.help));
    let option = |name, value, help| Arg::new(name).long(name).value_name(value).help(help);
    Command::new("storage")
        .about("Measures memory, restart time, cold reads and large deletes, and prints a Markdown table.")
        .after_help("Use absolute paths: Cargo runs benchmarks in the package's directory.")
        .args([
            Arg::new("scenario")
                .num_args(1..)
                .value_parser(PossibleValuesParser::new(scenarios))
                .help("The scenarios to run [default: all]"),
            option("detcd", "PATH", "The detcd binary")
                .default_value(env!("CARGO_BIN_EXE_detcd"))
                .value_parser(executable),
            option(
                "etcd",
                "PATH",
                "The program built from server/tests/compat/go/peer; adds a column for etcd",
            )
            .value_parser(executable),
            option("detcd-flag", "FLAG", "An extra flag for detcd, as --name=value; can be repeated")
                .action(ArgAction::Append)
                .allow_hyphen_values(true),
            option("dir", "DIR", "Where to create temporary data directories; must be on a disk")
                .default_value(env!("CARGO_TARGET_TMPDIR"))
                .value_parser(directory_on_disk),
            option("scale", "FACTOR", "Multiplies the number of keys; 0.01 is a smoke run")
                .default_value("1")
                .value_parser(scale),
            // `cargo bench` passes this to every benchmark.
            Arg::new("bench").long("bench").action(ArgAction::SetTrue).hide(true),
        ])
}

/// Members run in their own directory, so they need absolute paths.
fn existing_path(text: &str) -> Result<PathBuf, String> {
    let path = std::path::absolute(text).map_err(|error| error.to_string())?;
    path.canonicalize().map_err(|error| format!("{}: {error}", path.display()))
}

fn executable(text: &str) -> Result<PathBuf, String> {
    let path = existing_path(text)?;
    let is_executable = path.is_file() && access(&path, Access::EXEC_OK).is_ok();
    is_executable.then_some(path).ok_or_else(|| "not an executable file".to_owned())
}

fn directory_on_disk(text: &str) -> Result<PathBuf, String> {
    let path = existing_path(text)?;
    if !path.is_dir() {
        return Err("not a directory".to_owned());
    }
    if data_dir::is_on_tmpfs(&path) {
        return Err("it is on tmpfs, where syncs and cold reads do not reach a disk".to_owned());
    }
    Ok(path)
}

fn scale(text: &str) -> Result<f64, String> {
    let scale = text.parse().ok().filter(|scale| *scale > 0.0 && *scale <= SCALE_MAX);
    scale.ok_or_else(|| format!("expected a number above 0 and at most {SCALE_MAX}"))
}
