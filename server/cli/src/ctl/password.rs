//! Reads passwords from a terminal without echo, or from standard input.

use super::failure::Failure;
use crate::signals::asked_to_stop;
use rustix::termios::{LocalModes, OptionalActions, tcgetattr, tcsetattr};
use std::io::{self, Read, Write, stdin};

/// What shells see of one that Ctrl-C has ended.
const INTERRUPTED_BY_USER: u8 = 130;

/// Asks on standard error, so that it is seen while the output goes to a file.
pub(super) async fn ask(prompt: &str) -> Result<String, Failure> {
    eprint!("{prompt}");
    // Nobody may be there to read it.
    _ = io::stderr().flush();
    let shown = tcgetattr(stdin()).ok();
    if let Some(shown) = &shown {
        let mut hidden = shown.clone();
        hidden.local_modes.remove(LocalModes::ECHO);
        _ = tcsetattr(stdin(), OptionalActions::Flush, &hidden);
    }
    let read = tokio::task::spawn_blocking(line);
    let line = tokio::select! {
        biased;
        // Ctrl-C must leave the terminal as it was.
        _ = asked_to_stop() => Err(Failure::silent(INTERRUPTED_BY_USER)),
        line = read => line.expect("it does not panic").map_err(|error| {
            Failure::error(format!("failed during password entry: {error}"))
        }),
    };
    if let Some(shown) = &shown {
        _ = tcsetattr(stdin(), OptionalActions::Flush, shown);
    }
    eprintln!();
    Ok(line?.trim().to_owned())
}

/// A new one, twice.
pub(super) async fn ask_for_new(user: &str) -> Result<String, Failure> {
    let password = ask(&format!("Password of {user}: ")).await?;
    if password.is_empty() {
        return Err(Failure::bad_arguments("empty password"));
    }
    match ask(&format!("Type password of {user} again for confirmation: ")).await? == password {
        true => Ok(password),
        false => Err(Failure::bad_arguments("given passwords are different")),
    }
}

/// The first word of standard input, for `--interactive=false`.
pub(super) fn read() -> String {
    line().unwrap_or_default().split_whitespace().next().unwrap_or_default().to_owned()
}

/// Byte by byte: what follows is for somebody else.
fn line() -> io::Result<String> {
    let (mut line, mut byte) = (Vec::new(), [0]);
    while stdin().lock().read(&mut byte)? == 1 && byte[0] != b'\n' {
        line.push(byte[0]);
    }
    Ok(String::from_utf8_lossy(&line).into_owned())
}
