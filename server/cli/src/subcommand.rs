//! Argument parsing and exit codes shared by `detcd restore`, `migrate` and `verify`.
//!
//! They use clap, but accept the server's Go-style syntax too: `-name`, `--switch=false`, repeated flags (the last one wins)
//! and values that start with a dash.

use clap::builder::BoolValueParser;
use clap::{Arg, ArgMatches, Command};
use std::process::ExitCode;

const USAGE_ERROR: u8 = 2;

/// A flag that takes a value.
pub(crate) fn option(name: &'static str, value_name: &'static str, help: &'static str) -> Arg {
    Arg::new(name).long(name).value_name(value_name).allow_hyphen_values(true).help(help)
}

/// A boolean flag. Its optional value must follow `=`.
pub(crate) fn switch(name: &'static str, help: &'static str) -> Arg {
    let flag = Arg::new(name).long(name).value_name("BOOL").help(help);
    let flag = flag.num_args(0..=1).require_equals(true).default_missing_value("true");
    flag.value_parser(BoolValueParser::new()).hide_possible_values(true)
}

/// Whether a [`switch`] is set. False if the command does not have it.
pub(crate) fn is_set(matches: &ArgMatches, name: &str) -> bool {
    matches!(matches.try_get_one(name), Ok(Some(true)))
}

/// Parses the arguments that follow the subcommand's name.
pub(crate) fn parse(
    command: Command,
    arguments: impl IntoIterator<Item = String>,
) -> Result<ArgMatches, clap::Error> {
    let (mut arguments, mut normalized) = (arguments.into_iter(), Vec::new());
    while let Some(argument) = arguments.next() {
        match argument.strip_prefix('-').map(|flag| flag.trim_start_matches('-')) {
            Some("") if argument == "--" => normalized.extend([argument].into_iter().chain(&mut arguments)),
            None | Some("") => normalized.push(argument),
            Some("h") => normalized.push("-h".to_owned()),
            Some(name) => {
                normalized.push(format!("--{name}"));
                let takes_value = |flag: &Arg| flag.get_long() == Some(name) && !flag.is_require_equals_set();
                if command.get_arguments().any(takes_value) {
                    normalized.extend(arguments.next());
                }
            }
        }
    }
    command.no_binary_name(true).args_override_self(true).try_get_matches_from(normalized)
}

/// Parses, validates and executes a command, and prints its report. Exits with 1 if it fails and with 2 for a usage error.
pub(crate) fn run<A>(
    command: Command,
    arguments: impl IntoIterator<Item = String>,
    validate: impl FnOnce(&ArgMatches) -> Result<A, String>,
    execute: impl FnOnce(A) -> Result<String, String>,
) -> ExitCode {
    let name = command.get_name().to_owned();
    let matches = match parse(command, arguments) {
        Ok(matches) => matches,
        Err(error) => {
            // There is nowhere to report a closed output stream.
            _ = error.print();
            return if error.use_stderr() { ExitCode::from(USAGE_ERROR) } else { ExitCode::SUCCESS };
        }
    };
    let (error, code) = match validate(&matches).map(execute) {
        Ok(Ok(report)) => {
            println!("{report}");
            return ExitCode::SUCCESS;
        }
        Ok(Err(error)) => (error, ExitCode::FAILURE),
        Err(error) => (error, ExitCode::from(USAGE_ERROR)),
    };
    eprintln!("{name}: {error}");
    code
}

#[cfg(test)]
mod tests {
    use super::*;

    fn command() -> Command {
        Command::new("test").args([Arg::new("file"), option("name", "NAME", ""), switch("once", "")])
    }

    fn split(line: &str) -> impl Iterator<Item = String> {
        line.split(' ').map(str::to_owned)
    }

    #[test]
    fn go_style_flags_are_accepted() {
        for (line, expected) in [
            ("-name a -once f", ("a", true, "f")),
            ("f ---name=a=b --once=true", ("a=b", true, "f")),
            ("--name a --once f --name b -once=false", ("b", false, "f")),
            ("--name -once f", ("-once", false, "f")),
            ("--name -h f", ("-h", false, "f")),
            ("--name -- f", ("--", false, "f")),
            ("--name= --once false", ("", true, "false")),
            ("--name a -- -f", ("a", false, "-f")),
        ] {
            let matches = parse(command(), split(line)).expect(line);
            let text = |name| matches.get_one::<String>(name).expect(line).as_str();
            assert_eq!((text("name"), is_set(&matches, "once"), text("file")), expected, "{line}");
        }
    }

    #[test]
    fn help_succeeds_and_usage_errors_exit_with_2() {
        for (line, code) in [
            ("-h", 0),
            ("--h", 0),
            ("-help", 0),
            ("f --help", 0),
            ("--wrong", 2),
            ("--name", 2),
            ("--once=1", 2),
        ] {
            let exit = run(command(), split(line), |_| Ok(()), |()| unreachable!("{line} is executed"));
            assert_eq!(exit, ExitCode::from(code), "{line}");
        }
    }
}
