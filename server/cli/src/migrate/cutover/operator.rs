//! What a cutover needs from its operator: a confirmation, and the commands that stop and start etcd.

use crate::remote::error::Error;
use rustix::process::{Pid, Signal, kill_process_group};
use std::io;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};
use std::time::Duration;
use tokio::sync::oneshot;

pub(super) const START_FLAG: &str = "--start-command";
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Reads a line from standard input.
pub(super) async fn confirm() -> Result<(), Error> {
    eprint!("Proceed? [y/N] ");
    let (answer, answered) = oneshot::channel();
    // Not a blocking task, for which the runtime would wait after Ctrl-C.
    std::thread::spawn(move || answer.send(io::stdin().lines().next().and_then(Result::ok)));
    match answered.await.ok().flatten().map(|line| line.trim().to_lowercase()).as_deref() {
        Some("y" | "yes") => Ok(()),
        Some(_) => Err(Error::Fatal("the plan was declined".to_owned())),
        None => {
            Err(Error::Fatal("standard input has no answer; pass --yes to proceed without one".to_owned()))
        }
    }
}

/// Ends a command and its children if it is interrupted or fails, so that none of them acts after a rollback.
struct Running {
    shell: Child,
    may_outlive: bool,
}

impl Drop for Running {
    fn drop(&mut self) {
        if !self.may_outlive {
            // They may all have exited.
            _ = kill_process_group(Pid::from_child(&self.shell), Signal::KILL);
            _ = self.shell.wait();
        }
    }
}

/// Runs a flag's value with `sh -c`. Its output goes to standard error.
pub(super) async fn run(flag: &str, command: &str) -> Result<(), Error> {
    let failed = |error: io::Error| Error::Fatal(format!("cannot run {flag}: {error}"));
    let mut shell = Command::new("sh");
    shell.args(["-c", command]).stdin(Stdio::null()).stdout(io::stderr()).process_group(0);
    let mut running = Running { shell: shell.spawn().map_err(failed)?, may_outlive: false };
    loop {
        let Some(status) = running.shell.try_wait().map_err(failed)? else {
            tokio::time::sleep(POLL_INTERVAL).await;
            continue;
        };
        // A start command that fails on one host may have started members that are its children.
        running.may_outlive = status.success() || flag == START_FLAG;
        return if status.success() {
            Ok(())
        } else {
            Err(Error::Fatal(format!("{flag} ended with {status}")))
        };
    }
}
