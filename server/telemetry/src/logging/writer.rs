//! The log writer thread. It keeps other threads, including the main loop, from blocking on a pipe or a disk.
//!
//! If an output stalls, such as a pipe without a reader, lines queue up to a limit. Further lines are dropped, and
//! the loss is logged once the queue has space.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, TrySendError, sync_channel};
use std::thread;
use std::time::Duration;

/// Lines that wait, at most.
const LINES_MAX: usize = 2048;
/// How long the end of the process may wait for outputs that stand still.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

enum Job<Line> {
    Write(Line),
    /// Told when all before it is written.
    Flush(SyncSender<()>),
}

/// Takes lines; see the module.
pub(super) struct Writer<Line> {
    jobs: SyncSender<Job<Line>>,
    lost: Arc<AtomicU64>,
}

impl<Line: Send + 'static> Writer<Line> {
    /// Starts the thread. `tell_lost` is told on it how many lines were lost, and may write one itself.
    pub(super) fn start(
        write: impl FnMut(Line) + Send + 'static,
        tell_lost: fn(u64),
    ) -> io::Result<Writer<Line>> {
        let (jobs, waiting) = sync_channel(LINES_MAX);
        let lost = Arc::new(AtomicU64::new(0));
        let writer = Writer { jobs, lost: Arc::clone(&lost) };
        let work = move || work(&waiting, write, &lost, tell_lost);
        thread::Builder::new().name("log".to_owned()).spawn(work)?;
        Ok(writer)
    }

    /// Never waits.
    pub(super) fn write(&self, line: Line) {
        match self.jobs.try_send(Job::Write(line)) {
            Ok(()) => {}
            Err(TrySendError::Full(_) | TrySendError::Disconnected(_)) => {
                self.lost.fetch_add(1, Ordering::Relaxed);
            }
        }
    }

    /// Returns when all lines so far are written, or it has taken too long.
    pub(super) fn flush(&self) {
        let (written, is_written) = sync_channel(1);
        if self.jobs.try_send(Job::Flush(written)).is_ok() {
            // An output that stands still keeps no process from ending.
            _ = is_written.recv_timeout(FLUSH_TIMEOUT);
        }
    }
}

fn work<Line>(
    waiting: &Receiver<Job<Line>>,
    mut write: impl FnMut(Line),
    lost: &AtomicU64,
    tell_lost: fn(u64),
) {
    while let Ok(job) = waiting.recv() {
        match job {
            Job::Write(line) => write(line),
            // Whoever asked may have stopped waiting.
            Job::Flush(written) => _ = written.try_send(()),
        }
        let lost = lost.swap(0, Ordering::Relaxed);
        if lost > 0 {
            tell_lost(lost);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::mpsc::channel;

    static LOST: AtomicU64 = AtomicU64::new(0);

    #[test]
    fn stalled_output_drops_lines_instead_of_blocking() {
        let (begun, has_begun) = channel();
        let (go_on, may_go_on) = channel::<()>();
        let (tell, written) = channel();
        let write = move |line: usize| {
            begun.send(()).expect("the test waits for it");
            // Open until the first line is let go, and closed from then on.
            _ = may_go_on.recv();
            tell.send(line).expect("the test waits for it");
        };
        let writer =
            Writer::start(write, |lost| _ = LOST.fetch_add(lost, Ordering::SeqCst)).expect("a thread");
        writer.write(0);
        has_begun.recv().expect("the thread writes");
        (1..=LINES_MAX + 7).for_each(|line| writer.write(line));
        drop(go_on);
        for line in 0..=LINES_MAX {
            assert_eq!(written.recv().expect("a line"), line);
        }
        writer.flush();
        assert_eq!(LOST.load(Ordering::SeqCst), 7);
        writer.write(1);
        assert_eq!(written.recv().expect("a line"), 1);
    }
}
