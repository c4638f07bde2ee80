//! `detcd ctl` and `detcd util`, the replacements for etcdctl and etcdutl, which also run under those names. The proxies, `init`,
//! `cert` and `doctor` share their parser.
//!
//! ```text
//!   arguments ── command lookup ── flag parsing ── handler ── session ── cluster
//!                └─ command table (also for help and completion)
//!                                                  response ── formats ── standard output
//! ```
//!
//! Everything that scripts rely on matches etcd 3.7.5: names, flags, environment variables, exit codes, output and error texts.
//! Help texts and `Hint:` lines are detcd's own. docs/ctl.md lists the differences, and `server/tests/compat/ctl` compares the commands
//! with the originals.

mod args;
mod child;
mod command;
mod command_table;
mod commands;
mod completion;
mod failure;
mod flag;
mod formats;
mod former;
mod global_flags;
mod go_format;
mod go_parse;
mod help;
mod key_range;
mod output;
mod password;
mod proxy_setup;
mod report;
mod resumable_watch;
mod session;
mod settings;
mod times;
pub(crate) mod tls_hints;
pub(crate) mod variables;

use args::{Stop, Word, parse};
use command::{Call, Command, Does, Found, Path, find};
use failure::Failure;
use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;
use std::process::ExitCode;

/// Runs the command that a line asks for, where it is one of these: by the name of the program, or by its first word.
/// `seed` is never the same twice.
pub(crate) fn run_if_called(
    line: impl IntoIterator<Item = OsString>,
    seed: impl Fn() -> u64,
) -> Option<ExitCode> {
    let mut words = line.into_iter().map(OsString::into_vec).peekable();
    let called = words.next().unwrap_or_default();
    let name = called.rsplit(|byte| *byte == b'/').next().unwrap_or_default();
    // How many words are part of the program's name.
    let (program, root, in_name) = match name {
        b"etcdctl" => ("etcdctl", &command_table::CTL, 0),
        b"etcdutl" => ("etcdutl", &command_table::UTIL, 0),
        _ => match words.peek()?.as_slice() {
            b"ctl" => ("detcd ctl", &command_table::CTL, 1),
            b"util" => ("detcd util", &command_table::UTIL, 1),
            b"cert" | b"console" | b"doctor" | b"gateway" | b"grpc-proxy" | b"init" => {
                ("detcd", &command_table::TOP_LEVEL, 0)
            }
            _ => return None,
        },
    };
    Some(match run(program, root, words.skip(in_name).collect(), seed()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            if !failure.text.is_empty() {
                eprintln!("Error: {}", failure.text);
            }
            failure.say_hint();
            ExitCode::from(failure.code)
        }
    })
}

/// The name of a command that is one only behind `detcd ctl`.
pub(crate) fn command_named(word: &str) -> Option<&'static str> {
    command_table::CTL.commands().map(|command| command.name).find(|name| *name == word)
}

fn run(program: &'static str, root: &'static Command, words: Vec<Word>, seed: u64) -> Result<(), Failure> {
    let Found { path, words, unknown } = find(root, words);
    let command = path.last();
    // Below the root, etcdctl prints help and succeeds, which a script takes for success.
    if let Some(unknown) = unknown {
        return Err(unknown_command(format!("{program} {}", path.names()).trim_end(), command, &unknown));
    }
    let given = match parse(words, path.flags()) {
        Ok(given) => given,
        Err(Stop::HelpWanted) => return output::write(help::help(program, &path).as_bytes()),
        Err(Stop::Wrong(text)) => return Err(wrong_use(program, &path, text)),
    };
    let Does::Work(work) = command.does else {
        return output::write(help::help(program, &path).as_bytes());
    };
    let own_flags = command.flags.len();
    let call = Call { program, root, given, own_flags, seed };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|error| Failure::error(error.to_string()))?;
    let done = runtime.block_on(work(call));
    // A thread may still wait for standard input.
    runtime.shutdown_background();
    done
}

fn unknown_command(program: &str, root: &Command, word: &[u8]) -> Failure {
    let word = String::from_utf8_lossy(word);
    let text = format!("unknown command {} for {program:?}", go_format::quoted(word.as_bytes()));
    let close = detcd_flags::nearest(&word, root.commands().map(|command| command.name));
    if let Some(hint) = former::command(root.name, &word) {
        return Failure::error(text).hint(hint);
    }
    let hint = close.map_or_else(
        || format!("run `{program} {}help` to list the commands", if root.is_extension { "--" } else { "" }),
        |name| format!("did you mean {name:?}?"),
    );
    Failure::error(text).hint(hint)
}

/// The usage goes where the error goes.
fn wrong_use(program: &str, path: &Path, text: String) -> Failure {
    eprintln!("Error: {text}\n{}", help::usage(program, path));
    Failure::silent(path.last().usage_code).hint(former::flag(&text).unwrap_or_default())
}
