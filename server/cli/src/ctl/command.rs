//! Command definitions, and lookup of the command that a command line names.

use super::args::{Given, Word};
use super::failure::Failure;
use super::flag::{Flag, Kind};
use std::pin::Pin;

/// What a command does; it has no result but what it printed.
pub(super) type Work = Pin<Box<dyn Future<Output = Result<(), Failure>>>>;

/// See the module.
pub(super) struct Command {
    pub(super) name: &'static str,
    /// What stands behind the name.
    pub(super) takes: &'static str,
    pub(super) about: &'static str,
    /// More than that, for its help.
    pub(super) details: &'static str,
    pub(super) flags: &'static [Flag],
    /// Of the commands below it, too.
    pub(super) shared_flags: &'static [Flag],
    /// Only its full name selects it, so that it does not make etcdctl's abbreviations ambiguous.
    pub(super) is_extension: bool,
    /// The exit status for a flag that cannot be parsed.
    pub(super) usage_code: u8,
    pub(super) does: Does,
}

/// What follows from its name.
pub(super) enum Does {
    Work(fn(Call) -> Work),
    /// A subcommand follows.
    Choose(&'static [&'static Command]),
}

/// A command that was asked for.
pub(super) struct Call {
    /// `etcdctl`, or as this program calls it.
    pub(super) program: &'static str,
    /// All commands: some are about others.
    pub(super) root: &'static Command,
    pub(super) given: Given,
    /// Of those flags how many are the command's own: the others can be set by variables.
    pub(super) own_flags: usize,
    /// Never the same twice.
    pub(super) seed: u64,
}

/// A command with no flags and no details; the rest is written where it is made.
pub(super) const PLAIN: Command = Command {
    name: "",
    takes: "",
    about: "",
    details: "",
    flags: &[],
    shared_flags: &[],
    is_extension: false,
    usage_code: super::failure::ERROR,
    does: Does::Choose(&[]),
};

impl Command {
    /// Those below it.
    pub(super) fn commands(&self) -> impl Iterator<Item = &'static Command> {
        let commands = if let Does::Choose(commands) = self.does { commands } else { &[] };
        commands.iter().copied()
    }

    /// The one of this name, or the only one that begins so.
    fn named(&self, name: &[u8]) -> Option<&'static Command> {
        let begins = |command: &&Command| !command.is_extension && command.name.as_bytes().starts_with(name);
        let mut beginning = self.commands().filter(begins);
        let exact = self.commands().find(|command| command.name.as_bytes() == name);
        exact.or_else(|| beginning.next().filter(|_| beginning.next().is_none()))
    }
}

/// The commands on the way to the one that is meant, the first of all first.
pub(super) struct Path(pub(super) Vec<&'static Command>);

impl Path {
    pub(super) fn last(&self) -> &'static Command {
        self.0.last().expect("there is a first one")
    }

    /// Its own flags first, then those of commands above it.
    pub(super) fn flags(&self) -> Vec<&'static Flag> {
        let shared = self.0.iter().rev().flat_map(|command| command.shared_flags);
        self.last().flags.iter().chain(shared).collect()
    }

    /// `lease grant`.
    pub(super) fn names(&self) -> String {
        self.0[1..].iter().map(|command| command.name).collect::<Vec<_>>().join(" ")
    }
}

/// A command that was found.
pub(super) struct Found {
    pub(super) path: Path,
    /// Without the names on the path.
    pub(super) words: Vec<Word>,
    /// What stands where another name should.
    pub(super) unknown: Option<Word>,
}

/// Finds the command. Flags may stand before a name, so whether one has a value as its next word must be known; of one that is
/// unknown it is assumed.
pub(super) fn find(root: &'static Command, words: Vec<Word>) -> Found {
    let (mut path, mut left, mut unknown) = (Path(vec![root]), Vec::new(), None);
    let mut words = words.into_iter();
    while let Some(word) = words.next() {
        let is_flag = word.len() > 1 && word[0] == b'-';
        if word == b"--" || (!is_flag && path.last().commands().next().is_none()) {
            left.push(word);
            break;
        }
        if !is_flag {
            match path.last().named(&word) {
                Some(command) => path.0.push(command),
                None => {
                    unknown = Some(word.clone());
                    left.push(word);
                    break;
                }
            }
            continue;
        }
        let has_value_behind = takes_next(&path.flags(), &word);
        left.push(word);
        if has_value_behind {
            left.extend(words.next());
        }
    }
    left.extend(words);
    Found { path, words: left, unknown }
}

fn takes_next(flags: &[&Flag], word: &[u8]) -> bool {
    if word.contains(&b'=') {
        return false;
    }
    let known = match word {
        [b'-', b'-', name @ ..] => flags.iter().find(|flag| flag.name.as_bytes() == name),
        [_, letter] => flags.iter().find(|flag| flag.letter == Some(char::from(*letter))),
        _ => return false,
    };
    let is_help = word == b"--help" || word == b"-h";
    known.map_or(!is_help, |flag| flag.kind != Kind::Switch)
}

#[cfg(test)]
mod tests {
    use super::*;

    const LEAF: Command = Command { does: Does::Work(|_| unreachable!("nothing is called")), ..PLAIN };
    static ROOT: Command = Command {
        shared_flags: &[Flag::text("write-out", "", "").letter('w'), Flag::switch("hex", "")],
        does: Does::Choose(&[
            &Command { name: "get", flags: &[Flag::switch("prefix", "")], ..LEAF },
            &Command { name: "put", ..LEAF },
            &Command { name: "graph", is_extension: true, ..LEAF },
            &Command {
                name: "lease",
                does: Does::Choose(&[&Command { name: "list", ..LEAF }, &Command { name: "lose", ..LEAF }]),
                ..PLAIN
            },
        ]),
        ..PLAIN
    };

    #[test]
    fn subcommands_may_follow_flags_and_be_abbreviated() {
        for (line, command, left) in [
            ("-w json get a put", "get", "-w json a put"),
            ("-wjson --hex g --prefix a", "get", "-wjson --hex --prefix a"),
            ("graph a", "graph", "a"),
            ("gra", "", "gra"),
            ("lease li", "lease list", ""),
            ("le l", "lease", "l"),
            ("-- get a", "", "-- get a"),
            ("nothing a", "", "nothing a"),
            ("--wrong get put a", "put", "--wrong get a"),
        ] {
            let found = find(&ROOT, line.split(' ').map(|word| word.as_bytes().to_vec()).collect());
            let Found { path, words, .. } = found;
            let words: Vec<String> = words.into_iter().map(|word| String::from_utf8(word).unwrap()).collect();
            assert_eq!((path.names().as_str(), words.join(" ").as_str()), (command, left), "{line}");
        }
    }
}
