//! `detcd` without a subcommand: runs one member, with the process's logger, signals and exit status.

use crate::{check_config, ctl, signals, systemd};
use detcd_embed::lifecycle::{self, Host, Launch, RunError};
use detcd_flags::{Invocation, Settings};
use detcd_member::handle::MemberHandle;
use detcd_member::member::MemberError;
use detcd_net::resources;
use detcd_telemetry::logging::{self, LeastLevel};
use std::io;
use std::os::unix::process::CommandExt;
use std::process::{Command, ExitCode};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::sync::Notify;
use tracing::{error, info, warn};

/// A variable whose name is not UTF-8 cannot belong to a flag.
pub(crate) fn environment() -> impl Iterator<Item = (String, String)> {
    std::env::vars_os()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.to_string_lossy().into_owned())))
}

pub(crate) fn run(arguments: impl Iterator<Item = String>) -> ExitCode {
    let settings = match detcd_flags::parse(arguments, environment(), lifecycle::read_config_file) {
        Ok(Invocation::Run(settings)) => *settings,
        Ok(Invocation::Print(text)) => {
            print!("{text}");
            return ExitCode::SUCCESS;
        }
        Ok(Invocation::Check(settings)) => return check_config::run(*settings),
        Err(refusal) => {
            for notice in &refusal.notices {
                eprintln!("{notice}");
            }
            eprintln!("{refusal}");
            if let Some(name) = std::env::args().nth(1).and_then(|word| ctl::command_named(&word)) {
                eprintln!("did you mean `detcd ctl {name}`?");
            }
            return ExitCode::from(refusal.exit_code);
        }
    };
    let level = match logging::start(&settings.log) {
        Ok(level) => level,
        Err(error) => {
            eprintln!("{error}");
            return ExitCode::FAILURE;
        }
    };
    let served = serve(settings, level);
    if let Err(error) = &served {
        error!(%error, "failed to run the member");
    }
    logging::finish();
    if served.is_ok() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn serve(settings: Settings, level: LeastLevel) -> Result<(), Box<dyn std::error::Error>> {
    let launch = Launch::new(settings)?;
    resources::raise_descriptor_limit();
    // Clients, long reads and background work have threads of their own.
    let threads = resources::replication_threads().unwrap_or(1);
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(threads)
        .thread_name("replication")
        .enable_all()
        .build()?;
    let _level = runtime.spawn(level.follow_signals());
    let process = Arc::new(Process::default());
    let _signals = runtime.spawn(Arc::clone(&process).handle_signals());
    match runtime.block_on(Box::pin(launch.run(&*process))) {
        Ok(()) => Ok(()),
        Err(RunError::Serve(error)) => Err(error),
        Err(RunError::Fatal(MemberError::Removed)) => {
            info!("this member was removed or replaced; restarting to rejoin (--auto-rejoin)");
            restart()
        }
        Err(RunError::Fatal(failure @ MemberError::LogLost(_))) => {
            error!(%failure, "restarting to fetch the data from the other members");
            restart()
        }
        Err(RunError::Fatal(failure)) => {
            if let Some(reason) = failure.planned_restart() {
                warn!(reason, "restarting to fetch the data from the other members");
                restart()
            }
            error!(%failure, "the member stopped after a fatal error");
            logging::finish();
            // Without waiting for the runtime: one of its threads may be stuck.
            std::process::exit(1);
        }
    }
}

/// Replaces this process with a new one that has the same PID and arguments.
fn restart() -> ! {
    logging::finish();
    let mut arguments = std::env::args_os();
    let error = match std::env::current_exe() {
        Ok(program) => {
            Command::new(program).arg0(arguments.next().unwrap_or_default()).args(arguments).exec()
        }
        Err(error) => error,
    };
    eprintln!("cannot restart detcd: {error}; start it again");
    std::process::exit(1);
}

#[derive(Default)]
struct Process {
    has_started: AtomicBool,
    stop: Notify,
}

impl Process {
    /// Runs from the beginning, because the kernel discards the signals that PID 1 does not handle.
    async fn handle_signals(self: Arc<Self>) {
        match signals::asked_to_stop().await {
            Ok(signal) => info!(signal, "received signal; shutting down"),
            Err(error) => {
                return error!(%error, "failed to install the signal handlers; the member cannot stop gracefully");
            }
        }
        if !self.has_started.load(Ordering::Relaxed) {
            // Every step of a start is safe to interrupt.
            logging::finish();
            std::process::exit(0);
        }
        self.stop.notify_one();
    }
}

impl Host for Process {
    fn can_restart(&self) -> bool {
        true
    }

    fn started(&self) {
        self.has_started.store(true, Ordering::Relaxed);
    }

    fn ready(&self, member: &MemberHandle) {
        systemd::ready();
        tokio::spawn(systemd::keep_alive(member.clone()));
    }

    fn stopping(&self) {
        systemd::stopping();
    }

    async fn stop_requested(&self) -> io::Result<()> {
        self.stop.notified().await;
        Ok(())
    }
}
