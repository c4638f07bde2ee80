//! The command lines of `detcd recover`.

mod configuration;

use crate::backup::{self, Source};
use crate::restore::{skip_hash_check, source_arguments};
use crate::subcommand::{self, is_set, option, switch};
use clap::{ArgMatches, Command, value_parser};
use detcd_embed::recover::{Backup, Machine};
use detcd_flags::{LogFormat, LogLevel, LogOutput, LogSettings, Settings};
use detcd_telemetry::logging;
use std::error::Error;
use std::process::ExitCode;

const ABOUT: &str = "\
Prepare a stopped member's data directory, using the member's own configuration. The old data is kept.

After a lost disk, run `join`. After a lost quorum or cluster, stop all members, run `quorum` or `restore` on one of them,
start it, and run `join` on the others. See docs/disaster-recovery.md.";

fn command() -> Command {
    let changing = |name, about, force| {
        Command::new(name)
            .about(about)
            .args([switch("dry-run", "Check and print the plan, but change nothing"), switch("force", force)])
    };
    let despite_peers = "Continue although something responds at another member's peer URL";
    let commands = [
        Command::new("check")
            .about("Show the member and the end of its log, and check that it fits its configuration"),
        changing(
            "join",
            "Take this member's place in the running cluster, with an empty directory",
            "Replace the member even if its directory is intact, or has writes that the cluster lacks",
        )
        .arg(
            option("timeout", "DURATION", "How long to wait for the cluster")
                .value_parser(humantime::parse_duration)
                .default_value("60s"),
        ),
        changing(
            "quorum",
            "Continue the cluster from this member alone, after a majority is lost",
            "Continue although this member was removed, is the only voter or has unreadable values, or something responds at another member's peer URL",
        ),
        changing("restore", "Create a new cluster from a snapshot file or an archive", despite_peers)
            .args(source_arguments())
            .arg(skip_hash_check())
            .arg(
                option(
                    "bump-revision",
                    "N",
                    "Add N to the revision [default: more than clients can have seen]",
                )
                .value_parser(value_parser!(u64)),
            ),
    ];
    let commands = commands.map(|command| command.args(configuration::flags()));
    Command::new("detcd recover")
        .bin_name("detcd recover")
        .about(ABOUT)
        .subcommand_required(true)
        .arg_required_else_help(true)
        .subcommands(commands)
}

/// Runs `detcd recover` with the arguments after its name.
pub(crate) fn run(arguments: impl IntoIterator<Item = String>) -> ExitCode {
    let validate = |matches: &ArgMatches| {
        let (name, matches) = matches.subcommand().expect("it is required");
        Ok((name.to_owned(), matches.clone(), configuration::load(matches)?))
    };
    subcommand::run(command(), arguments, validate, |(name, matches, (settings, source))| {
        println!("Using the configuration in {source}.");
        execute(&name, &matches, settings).map_err(|error| error.to_string())
    })
}

fn execute(name: &str, matches: &ArgMatches, mut settings: Settings) -> Result<String, Box<dyn Error>> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let machine = runtime.block_on(Machine::configured(&mut settings))?;
    let mut recovery = runtime.block_on(machine.inspect())?;
    (recovery.is_dry_run, recovery.is_forced) = (is_set(matches, "dry-run"), is_set(matches, "force"));
    let outcome = match name {
        "check" => return runtime.block_on(machine.check(&recovery)),
        "join" => {
            // The warnings say why the cluster keeps this member waiting.
            let outputs = vec![LogOutput::Stderr];
            logging::start(&LogSettings {
                level: LogLevel::Warn,
                format: LogFormat::Console,
                outputs,
                rotation: None,
            })?;
            let joined =
                runtime.block_on(recovery.join(*matches.get_one("timeout").expect("it has a default")));
            logging::finish();
            joined
        }
        "quorum" => runtime.block_on(machine.quorum(&recovery)),
        "restore" => {
            runtime.block_on(recovery.require_others_stopped())?;
            let _unfinished = machine.begin_restore(&recovery)?;
            let rebuilt;
            let (file, description) = match Source::of(matches) {
                Some(source) => {
                    rebuilt = backup::rebuild(&source)?;
                    (backup::path_of(&rebuilt.file), source.describe(&rebuilt))
                }
                None => matches
                    .get_one::<String>("file")
                    .map(|file| (file.into(), file.clone()))
                    .expect("it is required"),
            };
            let (skips_hash_check, bump_revision) =
                (is_set(matches, "skip-hash-check"), matches.get_one("bump-revision").copied());
            let name_source =
                |error: Box<dyn Error>| error.to_string().replace(&*file.to_string_lossy(), &description);
            let backup = Backup {
                file: file.clone(),
                description: description.clone(),
                skips_hash_check,
                bump_revision,
            };
            Ok(runtime.block_on(machine.restore(&recovery, backup)).map_err(name_source)?)
        }
        _ => unreachable!("{name} is not a command"),
    }?;
    if let Some(notice) = machine.owner_notice().filter(|_| !recovery.is_dry_run) {
        println!("{notice}");
    }
    Ok(outcome)
}
