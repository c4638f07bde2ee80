//! `detcd cert`: issues, renews and lists the certificates in the directory that `detcd init` wrote.

use crate::ctl::args::Given;
use crate::ctl::command::{Command, Does, PLAIN};
use crate::ctl::failure::Failure;
use crate::ctl::flag::{Flag, Kind};
use crate::ctl::report::{Report, bounded, text};
use crate::pki::{Certificate, Directory, Member, check_host};
use detcd_archive::time;
use detcd_member::clock::unix_secs;
use serde_json::{Value, json};
use std::future::ready;
use std::path::{Path, PathBuf};

pub(super) const DAYS: Flag = Flag::new(Kind::Number, "days", "365", "How long the certificates are valid");
pub(super) const DIR: Flag =
    Flag::text("dir", "detcd-cluster", "The directory of the cluster's certificates and settings");
pub(super) const SAN: Flag =
    Flag::new(Kind::List, "san", "", "More DNS names or IP addresses for members' certificates");
pub(super) const WRITE_OUT: Flag =
    Flag::text("write-out", "simple", "Output format").letter('w').one_of(&["json", "simple", "table"]);

pub(in crate::ctl) const COMMAND: Command = Command {
    name: "cert",
    about: "Issue, renew and list the certificates of `detcd init`",
    shared_flags: &[DIR, WRITE_OUT],
    is_extension: true,
    does: Does::Choose(&[
        &Command {
            name: "issue",
            takes: "[flags] USER | NAME=HOST",
            about: "Issue a certificate for a client, or the certificates for a new member",
            flags: &[DAYS, SAN, Flag::switch("witness", "Mark the member's certificates as a witness's")],
            does: Does::Work(|call| Box::pin(ready(run(&call.given, issue)))),
            ..SUBCOMMAND
        },
        &Command {
            name: "renew",
            takes: "[flags] [NAME...]",
            about: "Sign the existing keys again, of the named members and clients or of all",
            details: "Without --days, each certificate gets the lifetime that it had.",
            flags: &[DAYS],
            does: Does::Work(|call| Box::pin(ready(run(&call.given, renew)))),
            ..SUBCOMMAND
        },
        &Command {
            name: "list",
            about: "List the certificates and when they expire",
            does: Does::Work(|call| Box::pin(ready(run(&call.given, list)))),
            ..SUBCOMMAND
        },
        &Command {
            name: "add-ca",
            about: "Begin a CA rotation: create new CAs, and trust them beside the old ones",
            does: Does::Work(|call| Box::pin(ready(run(&call.given, add_ca)))),
            ..SUBCOMMAND
        },
        &Command {
            name: "retire-ca",
            about: "End a CA rotation: stop trusting the old CAs",
            does: Does::Work(|call| Box::pin(ready(run(&call.given, retire_ca)))),
            ..SUBCOMMAND
        },
    ]),
    ..PLAIN
};

const SUBCOMMAND: Command = Command { takes: "[flags]", is_extension: true, ..PLAIN };

/// The certificates to show, and the next step.
type Done = Result<(Vec<PathBuf>, String), String>;

pub(super) fn arguments(given: &Given) -> Vec<String> {
    given.plain.iter().map(|word| String::from_utf8_lossy(word).into_owned()).collect()
}

pub(super) fn days(given: &Given) -> Result<u32, String> {
    bounded(given, "days", 1..=3650).map_err(|failure| failure.text)
}

pub(super) fn extra_hosts(given: &Given) -> Result<Vec<String>, String> {
    given.list("san").iter().filter(|host| !host.is_empty()).map(|host| check_host(host)).collect()
}

pub(super) fn root(given: &Given) -> Result<PathBuf, String> {
    Some(given.text("dir"))
        .filter(|dir| !dir.is_empty())
        .map(PathBuf::from)
        .ok_or_else(|| "--dir is empty".to_owned())
}

pub(super) fn shown(path: &Path) -> String {
    text(path.as_os_str().as_encoded_bytes())
}

fn run(given: &Given, command: fn(&Directory, &Given) -> Done) -> Result<(), Failure> {
    let mut report = Report::without_session(given)?;
    let (paths, next_step) =
        root(given).and_then(|root| command(&Directory::open(&root)?, given)).map_err(Failure::error)?;
    let mut errors = Vec::new();
    let certificates: Vec<_> = paths
        .iter()
        .filter_map(|path| Certificate::load(path).map_err(|error| errors.push(error)).ok())
        .collect();
    let days_left = |certificate: &Certificate| {
        (certificate.not_after_secs - unix_secs().cast_signed()).div_euclid(86_400)
    };
    let expires =
        |certificate: &Certificate| time::format(1000 * certificate.not_after_secs).replace(".000", "");
    let cells = |one: &Certificate| {
        let [issuer, hosts] = [&one.issuer, &one.hosts.join(",")].map(|field| text(field.as_bytes()));
        vec![shown(&one.path), expires(one), days_left(one).to_string(), issuer, hosts]
    };
    report.table(&["file", "expires", "days left", "issuer", "hosts"], certificates.iter().map(cells));
    if !next_step.is_empty() {
        report.note(next_step);
    }
    let as_json = |one: &Certificate| json!({"file": shown(&one.path), "name": one.name, "issuer": one.issuer, "hosts": one.hosts, "expires": expires(one), "days_left": days_left(one)});
    report.print(|| json!({"certificates": Value::from_iter(certificates.iter().map(as_json))}))?;
    match errors.is_empty() {
        true => Ok(()),
        false => Err(Failure::error(errors.join("\n"))
            .hint("to issue a certificate again, first move its directory out of --dir")),
    }
}

fn issue(directory: &Directory, given: &Given) -> Done {
    match &arguments(given)[..] {
        [member] if member.contains('=') => {
            let member = Member { is_witness: given.is_on("witness"), ..Member::parse(member)? };
            let paths = directory.issue(&member.name, &member.hosts(&extra_hosts(given)?), days(given)?)?;
            Ok((
                paths,
                "The directory needs a detcd.yaml: copy back an existing member's, or see docs/certificates.md#adding-a-member".to_owned(),
            ))
        }
        [user] if !given.has("san") && !given.has("witness") => {
            let next_step = format!(
                "Create its user with `detcd ctl user add {user} --no-password`, and grant it a role."
            );
            Ok((directory.issue(user, &[], days(given)?)?, next_step))
        }
        _ => Err("issue takes one USER, or one NAME=HOST with an optional --san or --witness".to_owned()),
    }
}

fn renew(directory: &Directory, given: &Given) -> Done {
    let next_step = "Copy these files to their holders. Members load them without a restart.";
    let days = days(given)?;
    let lifetime = |old: &Certificate| old.lifetime_days.filter(|_| !given.has("days")).unwrap_or(days);
    Ok((directory.renew(&arguments(given), lifetime)?, next_step.to_owned()))
}

fn reject_arguments(given: &Given) -> Result<(), String> {
    arguments(given)
        .first()
        .map_or(Ok(()), |word| Err(format!("unexpected argument {word:?}; --dir names the directory")))
}

fn list(directory: &Directory, given: &Given) -> Done {
    reject_arguments(given)?;
    Ok((directory.list()?, String::new()))
}

fn add_ca(directory: &Directory, given: &Given) -> Done {
    reject_arguments(given)?;
    directory.add_ca()?;
    let next_step =
        "Copy the *-ca.crt files in members/ and clients/ to their holders. Then run `detcd cert renew`.";
    Ok((directory.list()?, next_step.to_owned()))
}

fn retire_ca(directory: &Directory, given: &Given) -> Done {
    reject_arguments(given)?;
    directory.retire_ca()?;
    Ok((directory.list()?, "Copy the *-ca.crt files in members/ and clients/ to their holders.".to_owned()))
}
