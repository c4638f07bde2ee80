//! Programs that run to their end. One that does not is ended, and fails its test: a test that waits for ever tells nobody what for.

use super::PATIENCE;
use rustix::process::{Pid, Signal, kill_process};
use std::process::{Child, Command, Output, Stdio};
use std::sync::mpsc;

/// Runs a program, and answers what it said and how it ended.
pub fn output(command: &mut Command) -> Output {
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    output_of(command.spawn().unwrap())
}

/// The same of one that runs already.
pub fn output_of(child: Child) -> Output {
    let pid = Pid::from_child(&child);
    let (tell, told) = mpsc::channel();
    std::thread::spawn(move || tell.send(child.wait_with_output().unwrap()));
    told.recv_timeout(PATIENCE).unwrap_or_else(|_| {
        kill_process(pid, Signal::KILL).unwrap();
        panic!("a program had not ended after {PATIENCE:?}: {:?}", told.recv())
    })
}
