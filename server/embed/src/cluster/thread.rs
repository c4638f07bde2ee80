//! The thread and runtime of one embedded member, from its start to its stop.
//!
//! A runtime of its own ends all of the member's tasks together, and makes it independent of the caller's runtime.

use crate::lifecycle::{Host, Launch};
use detcd_flags::Settings;
use detcd_member::handle::MemberHandle;
use std::io;
use std::thread::JoinHandle;
use tokio::sync::watch;

/// The main loop and the log task. Client connections have threads of their own.
const RUNTIME_THREADS: usize = 2;

/// How far the member has come.
#[derive(Clone, Debug)]
pub(super) enum Phase {
    Starting,
    Listening,
    Ready(Box<MemberHandle>),
    /// Its sockets are closed and its data directory is unlocked.
    Ended(Result<(), String>),
}

/// Dropping it aborts the member and joins the thread.
#[derive(Debug)]
pub(super) struct MemberThread {
    phase: watch::Receiver<Phase>,
    /// `true` requests a graceful stop, and closing the channel aborts.
    stop: Option<watch::Sender<bool>>,
    thread: Option<JoinHandle<()>>,
}

impl MemberThread {
    pub(super) fn spawn(settings: Settings) -> io::Result<MemberThread> {
        let ((tell_phase, phase), (stop, stop_requested)) =
            (watch::channel(Phase::Starting), watch::channel(false));
        let thread = std::thread::Builder::new().name("detcd".to_owned()).spawn(move || {
            let host = Embedded { phase: tell_phase, stop_requested };
            let ended = run(settings, &host).map_err(|error| error.to_string());
            if let Err(error) = &ended {
                tracing::error!(error, "failed to run the member");
            }
            host.phase.send_replace(Phase::Ended(ended));
        })?;
        Ok(MemberThread { phase, stop: Some(stop), thread: Some(thread) })
    }

    pub(super) fn phase(&self) -> Phase {
        let is_gone = self.phase.has_changed().is_err();
        match self.phase.borrow().clone() {
            ended @ Phase::Ended(_) => ended,
            _ if is_gone => Phase::Ended(Err("its thread panicked".to_owned())),
            phase => phase,
        }
    }

    /// Waits until the phase satisfies `is_reached` or the member has ended.
    pub(super) async fn wait_for(&mut self, is_reached: impl FnMut(&Phase) -> bool) -> Phase {
        // The channel closes when the thread ends.
        drop(self.phase.wait_for(is_reached).await);
        self.phase()
    }

    pub(super) fn request_stop(&self) {
        self.stop.as_ref().expect("only `drop` takes it").send_replace(true);
    }
}

impl Drop for MemberThread {
    fn drop(&mut self) {
        self.stop = None;
        // A panic has been printed, and `phase` reports it.
        drop(self.thread.take().map(JoinHandle::join));
    }
}

fn run(settings: Settings, host: &Embedded) -> Result<(), Box<dyn std::error::Error>> {
    let mut runtime = tokio::runtime::Builder::new_multi_thread();
    let runtime = runtime.worker_threads(RUNTIME_THREADS).thread_name("detcd").enable_all().build()?;
    let closer = tokio::runtime::Builder::new_current_thread().build()?;
    let launch = Launch::new(settings)?;
    let (disk, mut aborted) = (launch.disk(), host.stop_requested.clone());
    let ended = runtime.block_on(async {
        tokio::select! {
            biased;
            _ = aborted.wait_for(|_| false) => Ok(()),
            ended = launch.run(host) => ended,
        }
    });
    drop(runtime);
    // An aborted member may have left writes in the disk's queue.
    closer.block_on(disk.close(Box::new(())));
    Ok(ended?)
}

struct Embedded {
    phase: watch::Sender<Phase>,
    stop_requested: watch::Receiver<bool>,
}

impl Host for Embedded {
    fn started(&self) {
        self.phase.send_replace(Phase::Listening);
    }

    fn ready(&self, member: &MemberHandle) {
        self.phase.send_replace(Phase::Ready(Box::new(member.clone())));
    }

    async fn stop_requested(&self) -> io::Result<()> {
        drop(self.stop_requested.clone().wait_for(|stop| *stop).await);
        Ok(())
    }
}
