//! The reader threads, which evaluate long reads. On a client's thread these would delay all its other
//! clients.

use crate::clock::Stopwatch;
use crate::observation::cost;
use detcd_engine::request::RequestError;
use std::fmt;
use std::pin::Pin;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

/// A unit of work for a reader thread, which sends its own result.
pub type Job = Box<dyn FnOnce() + Send>;

/// The maximum number of keys that a read scans on a client's task, which takes under half a millisecond.
/// Larger reads move to the reader threads.
pub const KEYS_HERE_MAX: u64 = 2_000;

/// The number of keys or changes that a reader thread scans before it yields to other reads. Takes a few
/// milliseconds.
pub(crate) const KEYS_PER_STEP: usize = 10_000;

/// Threads for long reads.
pub trait Readers: Send + Sync + fmt::Debug {
    /// Queues a job. Jobs are started in order and run a few at a time.
    fn run(&self, job: Job);

    /// The number of queued jobs.
    fn waiting(&self) -> usize;

    /// Starts a task that can use much CPU time, such as a checkpoint, where it does not delay the main loop.
    #[doc(hidden)]
    fn spawn(&self, task: Pin<Box<dyn Future<Output = ()> + Send>>) -> JoinHandle<()> {
        tokio::spawn(task)
    }

    /// Starts the main loop, on a thread of its own if there are enough cores.
    #[doc(hidden)]
    fn spawn_main_loop(&self, task: Pin<Box<dyn Future<Output = ()> + Send>>) -> JoinHandle<()> {
        tokio::spawn(task)
    }
}

/// Wraps `work` in a job, and returns it with the receiver of its result. The work is skipped if the receiver
/// is dropped before the job starts.
pub(crate) fn job_with_result<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> (Job, oneshot::Receiver<T>) {
    let (asker, done) = oneshot::channel();
    let job = Box::new(move || {
        if !asker.is_closed() {
            // The caller may have gone away in the meantime.
            drop(asker.send(work()));
        }
    });
    (job, done)
}

/// Runs `work` on a reader thread and waits for it. The work is skipped if the future is dropped before it
/// starts.
pub(crate) async fn run_on<T: Send + 'static>(
    readers: &dyn Readers,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, RequestError> {
    let (job, done) = job_with_result(|| {
        let began = Stopwatch::start();
        (work(), began.elapsed())
    });
    readers.run(job);
    let (result, took) = done.await.map_err(|_| RequestError::Stopped)?;
    cost::charge(took);
    Ok(result)
}

/// Runs each job at once on the calling thread. For the simulator, whose members have one thread.
#[derive(Clone, Copy, Debug)]
pub struct OnTheSpot;

impl Readers for OnTheSpot {
    fn run(&self, job: Job) {
        job();
    }

    fn waiting(&self) -> usize {
        0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn work_is_skipped_if_receiver_is_dropped() {
        let (job, mut done) = job_with_result(|| 5);
        job();
        assert_eq!(done.try_recv(), Ok(5));
        let (job, done) = job_with_result(|| panic!("the work was not skipped"));
        drop::<oneshot::Receiver<()>>(done);
        job();
    }
}
