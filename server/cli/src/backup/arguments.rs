//! The command lines of `detcd backup`, and the archive flags of `detcd restore`.

use super::plan::Target;
use super::time;
use crate::remote::settings::{ClusterSettings, cluster_settings};
use crate::subcommand::option;
use clap::{Arg, ArgMatches, Command, value_parser};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

const ABOUT: &str = "\
Archive a cluster's snapshots and changes continuously, until Ctrl-C or SIGTERM. A restarted archiver resumes.

Related commands:
  detcd backup list      show the revisions and times that can be restored
  detcd backup verify    check every object, and test a restore
  detcd backup export    write a revision or time as a snapshot file
  detcd restore          create a member from a revision or time";

const S3_HELP: &str =
    "S3 is configured with AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY, AWS_REGION and AWS_ENDPOINT_URL.";
const INTERVAL_MIN: Duration = Duration::from_millis(10);

pub(super) struct Settings {
    pub(super) location: String,
    pub(super) cluster: ClusterSettings,
    pub(super) interval: Duration,
    pub(super) snapshot_interval: Duration,
    pub(super) retention: Duration,
    pub(super) metrics_address: Option<SocketAddr>,
}

/// A state in an archive.
#[derive(Debug)]
pub(crate) struct Source {
    pub(super) location: String,
    pub(super) target: Target,
}

impl Source {
    /// Reads [`source_flags`]. `None` without `--archive`.
    pub(crate) fn of(matches: &ArgMatches) -> Option<Source> {
        let revision = matches.get_one("to-revision").copied().map(Target::Revision);
        let target = revision.or(matches.get_one("to-time").copied().map(Target::TimeMs));
        Some(Source {
            location: matches.get_one::<String>("archive")?.clone(),
            target: target.unwrap_or(Target::Latest),
        })
    }
}

fn archive_flag() -> Arg {
    option("archive", "LOCATION", "The archive: a directory, or s3://BUCKET/PREFIX")
}

pub(crate) fn source_flags() -> [Arg; 3] {
    [
        archive_flag(),
        option("to-revision", "N", "Use the archive's state at this revision [default: the newest]")
            .value_parser(value_parser!(i64).range(1..))
            .requires("archive")
            .conflicts_with("to-time"),
        option("to-time", "TIME", "Use the archive's state at this time: RFC 3339, or local as in 14:05")
            .value_parser(time::parse)
            .requires("archive"),
    ]
}

pub(super) fn archive() -> Command {
    let duration = |name, default, help| {
        let parse = |text: &str| match humantime::parse_duration(text).map_err(|error| error.to_string())? {
            duration if duration < INTERVAL_MIN => Err(format!("the minimum is {INTERVAL_MIN:?}")),
            duration if u32::try_from(duration.as_secs()).is_err() => {
                Err("the maximum is 136 years".to_owned())
            }
            duration => Ok(duration),
        };
        option(name, "DURATION", help).default_value(default).value_parser(parse)
    };
    Command::new("detcd backup").about(ABOUT).after_help(S3_HELP).args([
        archive_flag().required(true),
        duration("interval", "1s", "How often changes are written, and the precision of --to-time"),
        duration("snapshot-interval", "1h", "The longest time between snapshots"),
        duration("retention", "24h", "How far back the archive can be restored"),
        option("listen-metrics-address", "IP:PORT", "Serve Prometheus metrics on /metrics")
            .value_parser(value_parser!(SocketAddr)),
        option("from", "URL,...", "Client URLs of the cluster")
            .visible_alias("endpoints")
            .default_value("http://127.0.0.1:2379"),
        option(
            "from-user",
            "NAME:PASSWORD",
            "User with the root role, if auth is enabled [env: DETCD_FROM_USER]",
        )
        .alias("user"),
        option("from-cacert", "FILE", "CA certificates [default: the system trust store]").alias("cacert"),
        option("from-cert", "FILE", "Client certificate for mTLS").alias("cert"),
        option("from-key", "FILE", "Private key for --from-cert").alias("key"),
    ])
}

pub(super) fn settings(matches: &ArgMatches) -> Result<Settings, String> {
    let duration = |name| *matches.get_one(name).expect("it has a default");
    Ok(Settings {
        location: location(matches),
        cluster: cluster_settings(matches, "from", std::env::var("DETCD_FROM_USER").ok())?,
        interval: duration("interval"),
        snapshot_interval: duration("snapshot-interval"),
        retention: duration("retention"),
        metrics_address: matches.get_one("listen-metrics-address").copied(),
    })
}

fn location(matches: &ArgMatches) -> String {
    matches.get_one::<String>("archive").expect("it is required").clone()
}

fn reporting(name: &'static str, about: &'static str) -> Command {
    let format = option("write-out", "FORMAT", "Output format").alias("w").value_parser(["table", "json"]);
    Command::new(name)
        .about(about)
        .after_help(S3_HELP)
        .args([archive_flag().required(true), format.default_value("table")])
}

pub(super) fn list() -> Command {
    reporting("detcd backup list", "Show the revisions and times that an archive can restore.")
}

pub(super) fn verify() -> Command {
    let about = "Check every object of an archive, and rebuild its newest state in a temporary file.\n\n\
                 Exit status 0 means that nothing is missing or corrupt, and that the rebuilt keys have the cluster's hash.";
    reporting("detcd backup verify", about)
}

/// The location, and whether the output is JSON.
pub(super) fn report(matches: &ArgMatches) -> Result<(String, bool), String> {
    Ok((location(matches), matches.get_one::<String>("write-out").is_some_and(|format| format == "json")))
}

pub(super) fn export() -> Command {
    Command::new("detcd backup export")
        .about("Write a state in an archive as a snapshot file, which both detcd and etcd can restore.")
        .after_help(S3_HELP)
        .arg(Arg::new("file").value_name("FILE").required(true).help("Snapshot file to create"))
        .args(source_flags())
}

pub(super) fn export_to(matches: &ArgMatches) -> Result<(Source, PathBuf), String> {
    let file = matches.get_one::<String>("file").expect("it is required").into();
    Ok((Source::of(matches).ok_or("--archive is required")?, file))
}
