//! Parses the command line, `ETCD_*` variables and the configuration file with etcd's rules.
//!
//! As in etcd, a command line syntax error exits with status 2 and any other error with 1. All errors are reported,
//! not only the first. With a configuration file, other flags and variables are ignored. This crate does not read
//! the clock, the disk or the environment: the caller passes them in.

#![allow(missing_docs, reason = "an internal crate: `pub` only reaches the other crates of the server")]

mod aliases;
mod auth_settings;
#[doc(hidden)]
pub mod build_info;
mod command_line;
mod discovery_settings;
pub mod duration;
mod environment;
#[doc(hidden)]
pub mod etcd;
mod file;
mod file_blocks;
mod gates;
pub mod go_syntax;
mod help;
mod log_settings;
mod nearest;
mod notice;
mod problem;
mod reading;
mod removed;
mod review;
mod rules;
mod settings;
mod show;
mod table;
mod tls_settings;
mod trace_settings;
mod values;
mod yaml;

pub use auth_settings::{AuthSettings, SignedSettings, TokenKind};
pub use discovery_settings::{DiscoveryService, FirstMembers};
pub use gates::GateState;
pub use log_settings::{LogFormat, LogLevel, LogOutput, LogSettings, Rotation};
pub use nearest::nearest;
pub use notice::{Notice, PassedOver};
pub use problem::{Problem, Refusal};
pub use settings::Settings;
pub use show::command_line_without_secrets;
pub use tls_settings::{Access, Allowed, KeyPair, SideTls, TlsSettings, Versions};
pub use trace_settings::TraceSettings;

use detcd_member::wire::maintenance::ETCD_VERSION;
use environment::ROOT_PASSWORD_FLAGS;
use std::io;
use values::{Given, Origin, Values};

/// The most bytes of a configuration file that are looked at; a longer one is refused.
pub const CONFIG_FILE_BYTES_MAX: usize = yaml::FILE_BYTES_MAX;

/// What the command line asks for.
#[derive(Debug, PartialEq)]
pub enum Invocation {
    /// Print this and end with 0.
    Print(String),
    /// Say that these settings are fine, where a start would find nothing wrong either, and end.
    Check(Box<Settings>),
    /// Run a member.
    Run(Box<Settings>),
}

/// Reads arguments (without the program's name) and environment; `read_file` has the bytes of the file at a path, one
/// more than are looked at where it has more.
pub fn parse(
    arguments: impl IntoIterator<Item = String>,
    environment: impl IntoIterator<Item = (String, String)>,
    read_file: impl FnOnce(&str) -> io::Result<Vec<u8>>,
) -> Result<Invocation, Refusal> {
    let line = command_line::read(arguments);
    if line.problems.is_empty() && line.wants_help {
        return Ok(Invocation::Print(help::text()));
    }
    if line.problems.is_empty() && line.wants_version {
        return Ok(Invocation::Print(version()));
    }
    let (wants_check, wants_print) = (line.wants_check, line.wants_print);
    let mut problems = line.problems;
    let environment = Vec::from_iter(environment);
    let empty_passwords = environment::empty_passwords(&environment);
    let (values, mut notices) = gather(line.values, environment, read_file, &mut problems);
    if ROOT_PASSWORD_FLAGS.iter().all(|name| values.text(name).is_empty()) {
        notices.extend(empty_passwords);
    }
    match settings::settings(&values) {
        Ok(mut settings) if problems.is_empty() => {
            notices.append(&mut settings.notices);
            settings.notices = notices;
            let settings = Box::new(settings);
            Ok(match (wants_check, wants_print) {
                (true, _) => Invocation::Check(settings),
                (false, true) => Invocation::Print(show::table(&values)),
                (false, false) => Invocation::Run(settings),
            })
        }
        settings => {
            let (more, told) = match settings {
                Ok(settings) => (Vec::new(), settings.notices),
                Err(refusal) => (refusal.problems, refusal.notices),
            };
            problems.extend(more);
            notices.extend(told);
            let refusal = Refusal { notices, ..Refusal::new(problems) };
            let exit_code = if wants_check { 1 } else { refusal.exit_code };
            Err(Refusal { exit_code, ..refusal })
        }
    }
}

/// The values of the command line with those of the environment, or those of a configuration file.
fn gather(
    line: Values,
    environment: impl IntoIterator<Item = (String, String)>,
    read_file: impl FnOnce(&str) -> io::Result<Vec<u8>>,
    problems: &mut Vec<Problem>,
) -> (Values, Vec<Notice>) {
    let mut environment = environment::relevant(environment);
    let config_file = line.flags.get("config-file").filter(|given| !given.text.is_empty()).cloned();
    let config_file = config_file.or_else(|| {
        let variable = values::variable("config-file");
        let text = environment.remove(&variable)?;
        Some(Given { name: "config-file".to_owned(), text, origin: Origin::Variable(variable) })
    });
    match config_file {
        Some(given) => from_file(given, &line, environment, read_file, problems),
        None => {
            let mut values = line;
            let (wrong, unknown) = environment::merge(&mut values, environment);
            problems.extend(wrong);
            (values, unknown.into_iter().map(Notice::UnknownVariable).collect())
        }
    }
}

/// The values of a file alone, and what is ignored beside it.
fn from_file(
    given: Given,
    line: &Values,
    mut environment: std::collections::BTreeMap<String, String>,
    read_file: impl FnOnce(&str) -> io::Result<Vec<u8>>,
    problems: &mut Vec<Problem>,
) -> (Values, Vec<Notice>) {
    let path = given.text.clone();
    let mut contents = match read_file(&path) {
        Ok(bytes) => file::parse(&path, &bytes),
        Err(error) => {
            problems.push(Problem::setting(format!("{}: open {path}: {error}", given.named())));
            file::Contents::default()
        }
    };
    problems.append(&mut contents.problems);
    // Ignoring a root password would leave the cluster open.
    for name in ROOT_PASSWORD_FLAGS {
        let variable = values::variable(name);
        let from_variable = environment.remove(&variable).map(|text| Given {
            name: name.to_owned(),
            text,
            origin: Origin::Variable(variable),
        });
        if let Some(given) = line.flags.get(name).cloned().or(from_variable) {
            contents.values.flags.entry(name).or_insert(given);
        }
    }
    let is_ignored = |name: &str| name != "config-file" && !ROOT_PASSWORD_FLAGS.contains(&name);
    let beside = line.flags.values().chain(line.gates.values()).filter(|other| is_ignored(&other.name));
    let mut ignored: Vec<String> = beside.map(|other| format!("--{}", other.name)).collect();
    ignored.extend(environment.into_keys().filter(|variable| environment::is_a_flags(variable)));
    let mut notices = vec![Notice::OnlyTheFile { path, ignored }];
    notices.extend(contents.passed_over.into_iter().map(Notice::PassedOver));
    let mut values = contents.values;
    values.flags.insert("config-file", given);
    (values, notices)
}

fn version() -> String {
    format!(
        "etcd Version: {ETCD_VERSION}\nGit SHA: {}\nGo Version: none (Rust)\nGo OS/Arch: {}/{}\n\
         detcd Version: {}\n",
        build_info::commit(),
        match std::env::consts::OS {
            "macos" => "darwin",
            other => other,
        },
        match std::env::consts::ARCH {
            "x86_64" => "amd64",
            "aarch64" => "arm64",
            other => other,
        },
        env!("CARGO_PKG_VERSION"),
    )
}

#[cfg(test)]
mod tests;
