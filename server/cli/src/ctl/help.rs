//! What a command is for: made from the table that it is read by.

use super::command::{Call, Command, Does, Found, PLAIN, Path, Work, find};
use super::flag::{Flag, Kind};
use super::output;
use std::fmt::Write;

/// Of a wrong line: how a right one looks.
pub(super) fn usage(program: &str, path: &Path) -> String {
    let command = path.last();
    let mut text = format!("Usage:\n  {}", [program, &path.names()].join(" ").trim_end());
    match command.does {
        Does::Work(_) if command.takes.is_empty() => text.push('\n'),
        Does::Work(_) => put(&mut text, format_args!(" {}\n", command.takes)),
        Does::Choose(_) => text.push_str(" COMMAND\n"),
    }
    let own: Vec<&Flag> = match path.0.as_slice() {
        // Its flags are those of all commands, and `options` has them.
        [] | [_] => Vec::new(),
        [_, below @ ..] => {
            command.flags.iter().chain(below.iter().flat_map(|command| command.shared_flags)).collect()
        }
    };
    if !own.is_empty() {
        text.push_str("\nFlags:\n");
        text.push_str(&flags(&own));
    }
    text
}

/// All that there is to say.
pub(super) fn help(program: &str, path: &Path) -> String {
    let command = path.last();
    let mut text = format!("{}\n\n", command.about);
    if !command.details.is_empty() {
        put(&mut text, format_args!("{}\n\n", command.details.trim()));
    }
    text.push_str(&usage(program, path));
    if let Does::Choose(sections) = command.does {
        for section in sections {
            put(&mut text, format_args!("\n{}:\n", section.heading));
            for command in section.commands {
                put(&mut text, format_args!("  {:<18} {}\n", command.name, command.about));
            }
        }
    }
    if path.0.first().is_some_and(|root| !root.shared_flags.is_empty()) {
        put(&mut text, format_args!("\n`{program} options` lists the flags that every command has.\n"));
    }
    text
}

fn put(text: &mut String, more: std::fmt::Arguments<'_>) {
    text.write_fmt(more).expect("a String takes everything");
}

fn flags(flags: &[&Flag]) -> String {
    let name = |flag: &Flag| {
        let letter = flag.letter.map_or("    ".to_owned(), |letter| format!("-{letter}, "));
        let value = match flag.kind {
            Kind::Switch => "",
            Kind::Text if !flag.values.is_empty() => " WORD",
            Kind::Text => " TEXT",
            Kind::Number | Kind::Count => " N",
            Kind::Duration => " TIME",
            Kind::List => " LIST",
        };
        format!("  {letter}--{}{value}", flag.name)
    };
    let width = flags.iter().map(|flag| name(flag).len()).max().unwrap_or_default();
    let mut text = String::new();
    for flag in flags {
        put(&mut text, format_args!("{:<width$}  {}", name(flag), flag.about));
        if !flag.values.is_empty() {
            put(&mut text, format_args!(": {}", flag.values.join(", ")));
        }
        if !["", "0", "false"].contains(&flag.default) {
            put(&mut text, format_args!(" (default: {})", flag.default));
        }
        text.push('\n');
    }
    text
}

pub(super) const OPTIONS: Command = Command {
    name: "options",
    about: "The flags that every command has",
    does: Does::Work(|call| Box::pin(async move { output::write(options(call.root).as_bytes()) })),
    ..PLAIN
};

fn options(root: &Command) -> String {
    let all: Vec<&Flag> = root.shared_flags.iter().collect();
    format!("The following options can be passed to any command:\n\n{}", flags(&all))
}

pub(super) const HELP: Command = Command {
    name: "help",
    takes: "[COMMAND ..]",
    about: "What a command is for",
    does: Does::Work(topic),
    ..PLAIN
};

fn topic(call: Call) -> Work {
    Box::pin(async move {
        let Found { path, words, .. } = find(call.root, call.given.plain);
        if words.is_empty() {
            return output::write(help(&call.program, &path).as_bytes());
        }
        let topic =
            words.iter().map(|word| format!("`{}`", String::from_utf8_lossy(word))).collect::<Vec<_>>();
        eprintln!("Unknown help topic [{}]", topic.join(" "));
        eprintln!("{}", usage(&call.program, &Path(vec![call.root])));
        Ok(())
    })
}
