//! The command lines of `detcd backup`, and the archive flags of `detcd restore`.

use super::storage::Location;
use crate::client;
use crate::ctl::variables;
use crate::remote::settings::cluster_settings;
use crate::subcommand::{is_set, option, switch};
use clap::{Arg, ArgMatches, Command, value_parser};
use detcd_archive::{Recipients, RetentionFlags, Settings, Target, time};
use detcd_embed::lifecycle::seed;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

const ABOUT: &str = "\
Archive a cluster's snapshots and changes continuously, until Ctrl-C or SIGTERM. A restarted archiver resumes.
Like `detcd ctl`, it reads the endpoints and credentials from the ETCDCTL_* variables.

Related commands:
  detcd backup list      show the revisions and times that can be restored
  detcd backup verify    check every object, and test a restore
  detcd backup export    write a revision or time as a snapshot file
  detcd backup keygen    create a key for an encrypted archive
  detcd restore          create a member from a revision or time";

const S3_HELP: &str =
    "S3 is configured with AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY, AWS_REGION and AWS_ENDPOINT_URL.";
const INTERVAL_MIN: Duration = Duration::from_millis(10);

pub(super) struct Archiving {
    pub(super) location: Location,
    pub(super) cluster: client::Settings,
    pub(super) settings: Settings,
    pub(super) metrics_address: Option<SocketAddr>,
}

pub(super) struct Inspection {
    pub(super) location: Location,
    pub(super) is_json: bool,
    pub(super) identity_file: Option<PathBuf>,
    pub(super) skips_rebuild: bool,
}

/// A state in an archive.
#[derive(Debug)]
pub(crate) struct Source {
    pub(crate) location: Location,
    pub(crate) target: Target,
    pub(crate) identity_file: Option<PathBuf>,
}

impl Source {
    /// Reads [`source_flags`]. `None` without `--archive`.
    pub(crate) fn of(matches: &ArgMatches) -> Option<Source> {
        let revision = matches.get_one("to-revision").copied().map(Target::Revision);
        let target = revision.or(matches.get_one("to-time").copied().map(Target::TimeMs));
        Some(Source {
            location: matches.get_one::<Location>("archive")?.clone(),
            identity_file: identity_file(matches),
            target: target.unwrap_or(Target::Latest),
        })
    }
}

fn archive_flag() -> Arg {
    option("archive", "LOCATION", "The archive: a directory, or s3://BUCKET/PREFIX")
        .value_parser(Location::parse)
}

fn identity_flag() -> Arg {
    option("identity", "FILE", "Private keys of an encrypted archive").requires("archive")
}

fn identity_file(matches: &ArgMatches) -> Option<PathBuf> {
    matches.try_get_one::<String>("identity").ok().flatten().map(Into::into)
}

pub(crate) fn parse_time(text: &str) -> Result<i64, String> {
    time::parse(text, &chrono::Local::now())
}

pub(crate) fn source_flags() -> [Arg; 4] {
    [
        archive_flag(),
        option("to-revision", "N", "Use the archive's state at this revision [default: the newest]")
            .value_parser(value_parser!(i64).range(1..))
            .requires("archive")
            .conflicts_with("to-time"),
        option(
            "to-time",
            "TIME",
            "Use the archive's state at this time, as in 2026-03-01T14:05Z, 14:05 or \"10m ago\"",
        )
        .value_parser(parse_time)
        .requires("archive"),
        identity_flag(),
    ]
}

pub(super) fn archive() -> Command {
    let duration = |name, help| {
        let parse = |text: &str| match humantime::parse_duration(text).map_err(|error| error.to_string())? {
            duration if duration < INTERVAL_MIN => Err(format!("the minimum is {INTERVAL_MIN:?}")),
            duration if u32::try_from(duration.as_secs()).is_err() => {
                Err("the maximum is 136 years".to_owned())
            }
            duration => Ok(duration.as_millis() as i64),
        };
        option(name, "DURATION", help).value_parser(parse)
    };
    Command::new("detcd backup").about(ABOUT).after_help(S3_HELP).args([
        archive_flag().required(true),
        duration("interval", "How often changes are written, and the precision of --to-time [default: 1s]"),
        duration("snapshot-interval", "The longest time between snapshots [default: 1h]"),
        duration(
            "retention",
            "How far back the archive can be restored [default: the archive's; 24h for a new one]",
        ),
        option(
            "retention-count",
            "N",
            "Keep at least this many snapshots [default: the archive's; 0 for a new one]",
        )
        .value_parser(value_parser!(u32)),
        switch("shorten-retention", "Allow --retention and --retention-count to be below the archive's"),
        option("encrypt-to", "KEY,...", "Encrypt to these age public keys; see `detcd backup keygen`")
            .action(clap::ArgAction::Append),
        duration(
            "max-clock-skew",
            "Date no backup if this clock and the cluster's differ by more [default: 3s]",
        ),
        option("listen-metrics-address", "IP:PORT", "Serve Prometheus metrics on /metrics")
            .value_parser(value_parser!(SocketAddr)),
        option(
            "from",
            "URL,...",
            "Client URLs of the cluster [default: ETCDCTL_ENDPOINTS, or 127.0.0.1:2379]",
        )
        .visible_alias("endpoints"),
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

pub(super) fn archiving(matches: &ArgMatches) -> Result<Archiving, String> {
    let (duration_ms, mut settings) =
        (|name| matches.get_one::<i64>(name).copied(), Settings::new(seed() | 1));
    settings.interval_ms = duration_ms("interval").unwrap_or(settings.interval_ms);
    settings.snapshot_interval_ms = duration_ms("snapshot-interval").unwrap_or(settings.snapshot_interval_ms);
    settings.clock_skew_max_ms = duration_ms("max-clock-skew").unwrap_or(settings.clock_skew_max_ms);
    settings.retention = RetentionFlags {
        period_ms: duration_ms("retention"),
        snapshots: matches.get_one("retention-count").copied(),
        may_shorten: is_set(matches, "shorten-retention"),
    };
    // Not a clap value parser, whose error would echo what may be a private key.
    let keys =
        matches.get_many::<String>("encrypt-to").map(|keys| keys.cloned().collect::<Vec<_>>().join(","));
    let recipients = keys.map(|keys| Recipients::parse(&keys)).transpose();
    settings.recipients = recipients.map_err(|problem| format!("--encrypt-to: {problem}"))?;
    let cluster = cluster_settings(matches, "from", &variables::of_process())?;
    Ok(Archiving {
        location: location(matches),
        // The archiver outlasts enabling and disabling auth.
        cluster: client::Settings { is_auth_optional: true, ..cluster },
        settings,
        metrics_address: matches.get_one("listen-metrics-address").copied(),
    })
}

fn location(matches: &ArgMatches) -> Location {
    matches.get_one::<Location>("archive").expect("it is required").clone()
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
    let skip_rebuild = switch("skip-rebuild", "Check only the checksums, which needs no private key");
    reporting("detcd backup verify", about).args([identity_flag(), skip_rebuild])
}

pub(super) fn inspection(matches: &ArgMatches) -> Result<Inspection, String> {
    Ok(Inspection {
        location: location(matches),
        is_json: matches.get_one::<String>("write-out").is_some_and(|format| format == "json"),
        identity_file: identity_file(matches),
        skips_rebuild: is_set(matches, "skip-rebuild"),
    })
}

pub(super) fn keygen() -> Command {
    Command::new("detcd backup keygen")
        .about("Write a new private key in the age format, and print its public key for --encrypt-to.")
        .arg(Arg::new("file").value_name("FILE").required(true).help("Key file to create"))
}

pub(super) fn file(matches: &ArgMatches) -> Result<PathBuf, String> {
    Ok(matches.get_one::<String>("file").expect("it is required").into())
}

pub(super) fn export() -> Command {
    Command::new("detcd backup export")
        .about("Write a state in an archive as a snapshot file, which both detcd and etcd can restore.")
        .after_help(S3_HELP)
        .arg(Arg::new("file").value_name("FILE").required(true).help("Snapshot file to create"))
        .args(source_flags())
}

pub(super) fn export_to(matches: &ArgMatches) -> Result<(Source, PathBuf), String> {
    Ok((Source::of(matches).ok_or("--archive is required")?, file(matches)?))
}
