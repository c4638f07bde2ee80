//! Help and usage texts, rendered by clap from the command table. clap does not parse these commands: see `args`.

use super::command::{Call, Command, Does, Found, PLAIN, Path, Work, find};
use super::flag::{Flag, Kind};
use super::output;
use clap::builder::PossibleValuesParser;
use clap::{Arg, ArgAction};

const USAGE_TEMPLATE: &str = "Usage:\n  {usage}\n\n{all-args}";

/// Describes a command and its subcommands to clap.
pub(super) fn describe(command: &Command) -> clap::Command {
    clap::Command::new(command.name)
        .about(command.about)
        .disable_help_subcommand(true)
        .args(command.flags.iter().map(arg))
        .args(command.shared_flags.iter().map(|flag| arg(flag).global(true)))
        .subcommands(command.commands().map(describe))
}

fn arg(flag: &Flag) -> Arg {
    let arg = Arg::new(flag.name).long(flag.name).short(flag.letter).help(flag.about);
    let arg = match flag.kind {
        Kind::Switch if flag.default == "false" => return arg.action(ArgAction::SetTrue),
        Kind::Switch => arg.value_name("BOOL").num_args(0..=1).require_equals(true),
        Kind::Text if flag.values.is_empty() => arg.value_name("VALUE"),
        Kind::Text => arg.value_name("VALUE").value_parser(PossibleValuesParser::new(flag.values)),
        Kind::Number | Kind::Count => arg.value_name("N"),
        Kind::Duration => arg.value_name("DURATION"),
        Kind::List => arg.value_name("LIST").action(ArgAction::Append),
    };
    if ["", "0"].contains(&flag.default) { arg } else { arg.default_value(flag.default) }
}

/// The synopsis, subcommands and flags of a command, without the global flags that `options` lists.
pub(super) fn usage(program: &str, path: &Path) -> String {
    let command = path.last();
    let takes = if let Does::Choose(_) = command.does { "COMMAND" } else { command.takes };
    let names = path.names();
    let synopsis: Vec<&str> = [program, &names, takes].into_iter().filter(|part| !part.is_empty()).collect();
    let shared = path.0[1..].iter().flat_map(|command| command.shared_flags);
    clap::Command::new(command.name)
        .override_usage(synopsis.join(" "))
        .help_template(USAGE_TEMPLATE)
        .disable_help_subcommand(true)
        .args(command.flags.iter().chain(shared).map(arg))
        .subcommands(command.commands().map(describe))
        .render_help()
        .to_string()
}

/// The description of a command, followed by its usage.
pub(super) fn help(program: &str, path: &Path) -> String {
    let (command, usage) = (path.last(), usage(program, path));
    let footer = match path.0[0].shared_flags {
        [] => String::new(),
        _ => format!("Run `{program} options` to list the global flags."),
    };
    let parts = [command.about, command.details, usage.trim_end(), &footer];
    parts.into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join("\n\n") + "\n"
}

pub(super) const OPTIONS: Command = Command {
    name: "options",
    about: "List the global flags",
    does: Does::Work(|call| Box::pin(async move { output::write(options(call.root).as_bytes()) })),
    ..PLAIN
};

fn options(root: &Command) -> String {
    clap::Command::new("options")
        .help_template("The following options can be passed to any command:\n\n{options}")
        .disable_help_flag(true)
        .args(root.shared_flags.iter().map(arg))
        .render_help()
        .to_string()
}

pub(super) const HELP: Command = Command {
    name: "help",
    takes: "[COMMAND...]",
    about: "Print help for a command",
    does: Does::Work(topic),
    ..PLAIN
};

fn topic(call: Call) -> Work {
    Box::pin(async move {
        let Found { path, words, .. } = find(call.root, call.given.plain);
        if words.is_empty() {
            return output::write(help(call.program, &path).as_bytes());
        }
        let topic =
            words.iter().map(|word| format!("`{}`", String::from_utf8_lossy(word))).collect::<Vec<_>>();
        eprintln!("Unknown help topic [{}]", topic.join(" "));
        eprintln!("{}", usage(call.program, &Path(vec![call.root])));
        Ok(())
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ctl::command_table::{CTL, TOP_LEVEL, UTIL};

    #[test]
    fn help_lists_every_subcommand_and_flag() {
        let mut paths = vec![vec![&CTL], vec![&UTIL], vec![&TOP_LEVEL]];
        while let Some(path) = paths.pop() {
            let path = Path(path);
            describe(path.last()).debug_assert();
            let text = help("detcd", &path) + &options(path.0[0]);
            for flag in path.flags() {
                assert!(text.contains(&format!("--{}", flag.name)) && text.contains(flag.about), "{text}");
            }
            for command in path.last().commands() {
                // server/dist/deb.sh finds subcommands by this pattern.
                assert!(text.contains(&format!("\n  {}  ", command.name)), "{text}");
                paths.push([path.0.as_slice(), &[command]].concat());
            }
        }
    }
}
