//! The command lines of `detcd migrate` and `detcd verify`.

use super::cutover;
use crate::client::Settings;
use crate::ctl::variables::Variables;
use crate::remote::settings::cluster_settings;
use crate::subcommand::{is_set, option, switch};
use clap::{Arg, ArgMatches, Command};
use std::time::Duration;

const MIGRATE_ABOUT: &str = "\
Replay the source's revisions on a target that was restored from its backup, and follow it until Ctrl-C or SIGTERM.

It then waits for the source to be idle and compares the clusters. Exit status 0 means that the target can replace the
source now. Either cluster may be etcd or detcd. Nothing else may write to the target. An interrupted run can be repeated.

A target from `detcd shadow` is read-only, and can follow for as long as you like. --cutover then moves the
clients to it without restarting them, or back again (see docs/migration.md).";

const VERIFY_ABOUT: &str = "\
Compare the revisions, keys, leases, users, roles and alarms of two idle clusters, without modifying them.

Exit status 0 means that they are equal; otherwise the first difference is reported. Either cluster may be etcd or detcd.";

const DURATION_MAX: Duration = Duration::from_secs(366 * 24 * 3600);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Mode {
    Follow,
    Once,
    DryRun,
    Verify,
}

fn duration(name: &'static str, help: &'static str) -> Arg {
    let parse = |text: &str| match humantime::parse_duration(text).map_err(|error| error.to_string())? {
        duration if duration.is_zero() || duration > DURATION_MAX => {
            Err("expected more than 0s, and at most a year".to_owned())
        }
        duration => Ok(duration),
    };
    option(name, "DURATION", help).value_parser(parse)
}

fn cutover_flags() -> [Arg; 8] {
    [
        switch("cutover", "Move the clients to the target. --from and --to must name every member")
            .conflicts_with_all(["once", "wait"]),
        switch("abort", "Undo an interrupted cutover").conflicts_with_all(["once", "wait", "dry-run"]),
        switch("yes", "Do not ask for confirmation"),
        option("stop-command", "COMMAND", "Shell command that disables and kills every member of etcd"),
        switch(
            "bind-during-stop",
            "Bind each address as soon as etcd frees it. The stop command must not wait for free ports",
        ),
        option(
            "start-command",
            "COMMAND",
            "Shell command that starts or restarts etcd with its original flags",
        ),
        duration(
            "max-lag",
            "Refuse to switch while replaying the backlog takes longer than this [default: 500ms]",
        ),
        duration(
            "step-timeout",
            "How long a step may pause the clients before it is rolled back [default: 30s]",
        ),
    ]
}

/// `mode` is `Follow` for `detcd migrate`, or `Verify`.
pub(super) fn command(mode: Mode) -> Command {
    let command = match mode {
        Mode::Verify => Command::new("detcd verify").about(VERIFY_ABOUT),
        _ => Command::new("detcd migrate")
            .about(MIGRATE_ABOUT)
            .args([
                switch("once", "Catch up, compare and exit without waiting for a signal"),
                switch("wait", "Wait for the target to start, so that none of its leases expires first"),
                switch("dry-run", "Check that the target can follow the source, without modifying it"),
                switch(
                    "copy-auth",
                    "Replace the target's users and roles with the source's, as is always done for a cutover",
                ),
                duration(
                    "report-interval",
                    "How often a shadow's lag, hash and resource use are reported [default: 1m]",
                ),
            ])
            .next_help_heading("Cutover")
            .args(cutover_flags()),
    };
    command
        .next_help_heading("Source (the cluster that has the current data)")
        .args([
            option("from", "URL,...", "Client URLs").alias("from-urls").required(true),
            option(
                "from-user",
                "NAME:PASSWORD",
                "User with the root role, if auth is enabled [env: DETCD_FROM_USER]",
            ),
            option("from-cacert", "FILE", "CA certificates [default: the system trust store]"),
            option("from-cert", "FILE", "Client certificate for mTLS"),
            option("from-key", "FILE", "Private key for --from-cert"),
        ])
        .next_help_heading("Target")
        .args([
            option("to", "URL,...", "Client URLs").alias("to-urls").required(true),
            option(
                "to-user",
                "NAME:PASSWORD",
                "User with the root role, if auth is enabled [env: DETCD_TO_USER]",
            ),
            option("to-cacert", "FILE", "CA certificates [default: the system trust store]"),
            option("to-cert", "FILE", "Client certificate for mTLS"),
            option("to-key", "FILE", "Private key for --to-cert"),
        ])
}

pub(super) struct Arguments {
    pub(super) from: Settings,
    pub(super) to: Settings,
    pub(super) mode: Mode,
    /// `--wait`.
    pub(super) waits: bool,
    pub(super) copies_auth: bool,
    pub(super) report_interval: Duration,
    /// With `--cutover` or `--abort`.
    pub(super) cutover: Option<cutover::Options>,
}

/// Validates the arguments of [`command`] for the same `mode`.
pub(super) fn validate(mode: Mode, matches: &ArgMatches, variables: &Variables) -> Result<Arguments, String> {
    let from = cluster_settings(matches, "from", variables)?;
    // The target's auth follows the source's, so it may be enabled or disabled during the run.
    let to = Settings { is_auth_optional: true, ..cluster_settings(matches, "to", variables)? };
    if let Some(url) = from.urls.iter().find(|url| to.urls.contains(url)) {
        return Err(format!("--from and --to both name {url}"));
    }
    let mode = match (is_set(matches, "dry-run"), is_set(matches, "once")) {
        (true, _) => Mode::DryRun,
        (false, true) => Mode::Once,
        (false, false) => mode,
    };
    let duration = |name, default_ms| {
        matches.try_get_one(name).ok().flatten().copied().unwrap_or(Duration::from_millis(default_ms))
    };
    let text = |name| matches.try_get_one::<String>(name).ok().flatten().cloned();
    let options = cutover::Options {
        aborts: is_set(matches, "abort"),
        is_dry_run: mode == Mode::DryRun,
        is_confirmed: is_set(matches, "yes"),
        stop_command: text("stop-command"),
        binds_during_stop: is_set(matches, "bind-during-stop"),
        start_command: text("start-command"),
        lag_max: duration("max-lag", 500),
        step_timeout: duration("step-timeout", 30_000),
    };
    let switches = options.aborts || is_set(matches, "cutover");
    if !switches && (options.stop_command.is_some() || options.start_command.is_some()) {
        return Err("--stop-command and --start-command need --cutover or --abort".to_owned());
    }
    let (waits, report_interval) = (is_set(matches, "wait"), duration("report-interval", 60_000));
    let copies_auth = is_set(matches, "copy-auth");
    Ok(Arguments {
        from,
        to,
        mode,
        waits,
        copies_auth,
        report_interval,
        cutover: switches.then_some(options),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::path::PathBuf;

    fn given(line: &str) -> Result<Arguments, String> {
        let variables = [
            ("DETCD_TO_USER", "root:pass:word"),
            ("ETCDCTL_ENDPOINTS", "own:1,own:2"),
            ("ETCDCTL_USER", "admin:secret"),
        ];
        let variables = variables.map(|(name, value)| (name.to_owned(), value.into())).to_vec();
        let matches =
            crate::subcommand::parse(command(Mode::Follow), line.split_whitespace().map(str::to_owned));
        validate(Mode::Follow, &matches.map_err(|error| error.to_string())?, &variables)
    }

    #[test]
    fn source_and_target_flags_are_parsed() {
        let line = "--from https://a:1,http://b:1 --to=https://c:1 --from-user x:y --to-cacert ca --to-cert c --to-key k --once";
        let arguments = given(line).expect("a good line");
        assert_eq!((arguments.from.urls.len(), arguments.to.urls.len()), (2, 1));
        assert_eq!(arguments.from.user, Some(("x".to_owned(), "y".to_owned())));
        assert_eq!(arguments.to.user, Some(("root".to_owned(), "pass:word".to_owned())));
        assert_eq!(arguments.to.tls.trusted_ca, Some(PathBuf::from("ca")));
        assert!(arguments.from.tls.trusts_system && !arguments.to.tls.trusts_system);
        assert_eq!(arguments.mode, Mode::Once);
    }

    #[test]
    fn shared_credentials_are_scoped_to_their_endpoints() {
        for (from, expected) in [
            ("http://own:2", Some("admin")),
            ("own:1 --from-user x:y", Some("x")),
            ("own:1 --from-cert c --from-key k", None),
            ("own:1,other:1", None),
        ] {
            let arguments = given(&format!("--to b:1 --from {from}")).expect(from);
            assert_eq!(arguments.from.user.map(|(name, _)| name).as_deref(), expected, "{from}");
        }
    }

    #[test]
    fn invalid_arguments_are_rejected() {
        for (line, problem) in [
            ("--to http://a:1", "not provided:\n  --from <"),
            ("--from http://a:1", "not provided:\n  --to <"),
            ("--from ftp://a:1 --to http://a:1", "--from: "),
            ("--from http://a:1 --to http://a:1", "--from and --to both name http://a:1"),
            ("--from http://a:1 --to http://b:1 --from-user me", "--from-user: expected NAME:PASSWORD"),
            ("--from http://a:1 --to http://b:1 --to-cert c", "--to-cert and --to-key must be used together"),
            ("--from-what http://a:1", "unexpected argument '--from-what'"),
            ("--data-dir d", "unexpected argument '--data-dir'"),
            ("--once=maybe", "invalid value 'maybe' for '--once"),
            ("a.db", "unexpected argument 'a.db'"),
        ] {
            let refusal = given(line).err().unwrap_or_else(|| panic!("{line} is taken"));
            assert!(refusal.contains(problem), "{line}: {refusal}");
        }
    }
}
