//! Runs the child processes of `lock` and `watch`, with additional environment variables.

use super::args::Word;
use super::failure::{ERROR, Failure};
use super::go_format::system_error;
use std::ffi::{OsStr, OsString};
use std::io;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::os::unix::process::ExitStatusExt;
use std::process::{Command, ExitStatus};

/// Runs one to its end. It reads nothing: standard input is the command's own. Fails with its exit code.
pub(super) async fn run(words: &[Word], variables: Vec<(&'static str, Word)>) -> Result<(), Failure> {
    let Some((program, arguments)) = words.split_first() else { return Ok(()) };
    let mut command = Command::new(OsStr::from_bytes(program));
    command.args(arguments.iter().map(|word| OsStr::from_bytes(word))).stdin(std::process::Stdio::null());
    command.envs(variables.into_iter().map(|(name, value)| (name, OsString::from_vec(value))));
    let ended = tokio::task::spawn_blocking(move || command.status()).await.expect("it does not panic");
    let status = ended.map_err(|error| not_started(program, &error))?;
    if status.success() { Ok(()) } else { Err(failed(status)) }
}

fn not_started(program: &[u8], error: &io::Error) -> Failure {
    let name = String::from_utf8_lossy(program);
    Failure::error(match error.kind() {
        io::ErrorKind::NotFound if !name.contains('/') => {
            format!("exec: {name:?}: executable file not found in $PATH")
        }
        _ => format!("fork/exec {name}: {}", system_error(error)),
    })
}

fn failed(status: ExitStatus) -> Failure {
    match (status.code(), status.signal()) {
        (Some(code), _) => Failure::new(u8::try_from(code).unwrap_or(ERROR), format!("exit status {code}")),
        (None, signal) => Failure::new(255, format!("signal: {}", signal.unwrap_or_default())),
    }
}
