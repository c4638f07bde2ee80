//! The command line of `detcd restore`: a snapshot file or an archive, restore options and the server's bootstrap flags.

use crate::backup::{self, Source};
use crate::subcommand::{self, is_set, option, switch};
use clap::{Arg, ArgMatches, Command, value_parser};
use detcd_embed::restore::{self, Arguments, StartAs};
use detcd_flags::{self as flags, Invocation};
use std::process::ExitCode;

const ABOUT: &str = "\
Create the data directory of a member of a new cluster from a snapshot file, or from an archive of `detcd backup`.

The snapshot may come from etcd or detcd (`etcdctl snapshot save`). Restore every member from the same file, or the same
--to-revision or --to-time, each with its own --name. `detcd recover restore` reads a member's configuration instead.";

/// Flags that the server's parser interprets: name, value name and help.
const SERVER_FLAGS: [(&str, &str, &str); 6] = [
    ("data-dir", "DIR", "Data directory to create; must be empty if it exists [default: NAME.etcd]"),
    ("wal-dir", "DIR", "Separate directory for the WAL [default: inside --data-dir]"),
    ("name", "NAME", "Name of this member [default: default]"),
    ("initial-cluster", "NAME=URL,...", "Members of the new cluster and their peer URLs"),
    ("initial-cluster-token", "TOKEN", "Token that distinguishes the new cluster from others"),
    ("initial-advertise-peer-urls", "URL,...", "Peer URLs of this member, as listed in --initial-cluster"),
];

/// A snapshot file, or a state in an archive.
pub(crate) fn source_arguments() -> impl Iterator<Item = Arg> {
    let file = Arg::new("file")
        .value_name("FILE")
        .required_unless_present("archive")
        .help("Snapshot file to restore");
    [file.conflicts_with_all(["archive", "to-revision", "to-time", "identity"])]
        .into_iter()
        .chain(backup::source_flags())
}

pub(crate) fn skip_hash_check() -> Arg {
    switch("skip-hash-check", "Accept a missing or wrong checksum, as for member/snap/db of a stopped etcd")
}

fn command() -> Command {
    Command::new("detcd restore")
        .about(ABOUT)
        .args(source_arguments())
        .args(SERVER_FLAGS.map(|(name, value_name, help)| option(name, value_name, help)))
        .args([
            option(
                "bump-revision",
                "N",
                "Add N to the revision so that clients never see one reused; requires --mark-compacted",
            )
            .value_parser(value_parser!(u64)),
            switch("mark-compacted", "Compact at the bumped revision; requires --bump-revision"),
            skip_hash_check(),
            switch(
                "standby",
                "Hold restored leases until a client uses them, for `detcd migrate` [default: true]",
            ),
            switch(
                "shadow",
                "Stay read-only and follow `detcd migrate` until a cutover; give it for every member",
            ),
            // Accepted for compatibility with etcdutl, and ignored.
            option("initial-memory-map-size", "BYTES", "").hide(true),
        ])
}

/// Runs `detcd restore` with the arguments after its name. `seed` must differ between calls.
pub(crate) fn run(arguments: impl IntoIterator<Item = String>, seed: u64) -> ExitCode {
    subcommand::run(command(), arguments, validate, |arguments| restore(arguments, seed))
}

/// Like [`run`], but returns the report or error instead of printing it.
pub(crate) fn run_for(arguments: impl IntoIterator<Item = String>, seed: u64) -> Result<String, String> {
    restore(read(arguments)?, seed)
}

struct Restore {
    arguments: Arguments,
    source: Option<Source>,
    start_as: StartAs,
}

fn restore(Restore { mut arguments, source, start_as }: Restore, seed: u64) -> Result<String, String> {
    let Some(source) = source else { return restore::restore_as(arguments, seed, start_as) };
    let unfinished = restore::begin(&arguments.settings.server)?;
    let rebuilt = backup::rebuild(&source)?;
    arguments.file = backup::path_of(&rebuilt.file);
    let (path, description) = (arguments.file.display().to_string(), source.describe(&rebuilt));
    let name_source = |text: String| text.replace(&path, &description);
    restore::finish(unfinished, arguments, seed, start_as).map(name_source).map_err(name_source)
}

fn read(arguments: impl IntoIterator<Item = String>) -> Result<Restore, String> {
    let matches = subcommand::parse(command(), arguments).map_err(|error| {
        // The caller adds its own prefix, and has a different usage.
        let text = error.to_string();
        text.trim_start_matches("error: ").split("\n\n").next().unwrap_or_default().to_owned()
    })?;
    validate(&matches)
}

fn validate(matches: &ArgMatches) -> Result<Restore, String> {
    let file = matches.get_one::<String>("file").map(Into::into).unwrap_or_default();
    let bump_revision = matches.get_one("bump-revision").copied().unwrap_or(0);
    // As in etcdutl: with only one of the two, clients could mistake new revisions for old ones.
    if (bump_revision > 0) != is_set(matches, "mark-compacted") {
        return Err("--mark-compacted and --bump-revision must be used together".to_owned());
    }
    let server_flags = SERVER_FLAGS
        .iter()
        .filter_map(|(name, ..)| Some(format!("--{name}={}", matches.get_one::<String>(name)?)));
    let no_config_file = |path: &str| Err(std::io::Error::other(format!("restore does not read {path}")));
    match flags::parse(server_flags, [], no_config_file).map_err(|error| error.to_string())? {
        Invocation::Run(settings) => {
            let skips_hash_check = is_set(matches, "skip-hash-check");
            let arguments = Arguments { file, bump_revision, skips_hash_check, settings };
            let start_as = match (is_set(matches, "shadow"), matches.get_one("standby")) {
                (true, _) if bump_revision > 0 => {
                    return Err(
                        "--shadow needs the source's revisions, so it excludes --bump-revision".to_owned()
                    );
                }
                (true, _) => StartAs::Shadow,
                (false, Some(false)) => StartAs::Ordinary,
                (false, _) => StartAs::Standby,
            };
            Ok(Restore { arguments, source: Source::of(matches), start_as })
        }
        _ => unreachable!("no flag in SERVER_FLAGS selects another action"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::path::PathBuf;

    fn given(line: &str) -> Result<Arguments, String> {
        read(line.split_whitespace().map(str::to_owned)).map(|restore| restore.arguments)
    }

    #[test]
    fn flags_may_precede_or_follow_file() {
        let line = "--name m1 a.db --data-dir=d --initial-cluster m1=http://h:2380 \
                    --initial-advertise-peer-urls http://h:2380 --bump-revision 7 --mark-compacted --skip-hash-check";
        let arguments = given(line).expect("a good line");
        assert_eq!(arguments.file, PathBuf::from("a.db"));
        assert_eq!((arguments.bump_revision, arguments.skips_hash_check), (7, true));
        let server = &arguments.settings.server;
        assert_eq!((server.name.as_str(), server.data_dir.to_str()), ("m1", Some("d")));
        assert!(server.first_cluster().is_ok());
    }

    #[test]
    fn invalid_arguments_are_rejected() {
        for (line, problem) in [
            ("", "required arguments were not provided:\n  <FILE>"),
            ("a --to-revision 5", "cannot be used with '--to-revision"),
            ("--archive d --to-revision 5 --to-time 14:05", "cannot be used with '--to-time"),
            ("--archive d --to-time noon", "expected a time such as"),
            ("a b", "unexpected argument 'b'"),
            ("a --bump-revision 7", "--mark-compacted and --bump-revision must be used together"),
            ("a --mark-compacted", "--mark-compacted and --bump-revision must be used together"),
            ("a --bump-revision x", "invalid value 'x' for '--bump-revision"),
            ("a --bump-revision", "a value is required for '--bump-revision"),
            ("a --skip-hash-check=x", "invalid value 'x' for '--skip-hash-check"),
            ("a --listen-client-urls http://a:1", "unexpected argument '--listen-client-urls'"),
            ("a --initial-cluster x", "--initial-cluster"),
        ] {
            let refusal = given(line).expect_err(line);
            assert!(refusal.contains(problem), "{line}: {refusal}");
        }
    }
}
