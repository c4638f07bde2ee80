//! The threads that run blocking file operations, and the count of operations in flight.

use crate::clock::{BoxFuture, Stopwatch};
use crate::disk::{DirLock, closed};
use std::io;
use std::sync::{Arc, Mutex, OnceLock, PoisonError, mpsc};
use std::time::Duration;
use tokio::sync::oneshot;

type Job = Box<dyn FnOnce() + Send>;

/// Shared by all operations that are queued or in flight. Dropping the last reference releases the directory
/// lock, and then notifies `close`.
#[derive(Debug, Default)]
struct InUse(OnceLock<(DirLock, oneshot::Sender<()>)>);

/// Tracks operations in flight. `None` after the disk is closed.
#[derive(Clone, Debug)]
pub(super) struct Usage(Arc<Mutex<Option<Arc<InUse>>>>);

impl Usage {
    pub(super) fn new() -> Usage {
        Usage(Arc::new(Mutex::new(Some(Arc::default()))))
    }

    fn begin(&self) -> Option<Arc<InUse>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Rejects new operations, and releases `lock` after the last one in flight.
    pub(super) fn close(&self, lock: DirLock) -> BoxFuture<'static, ()> {
        // The disk is already closed, so there is nothing to wait for.
        let Some(last_use) = self.0.lock().unwrap_or_else(PoisonError::into_inner).take() else {
            drop(lock);
            return Box::pin(std::future::ready(()));
        };
        let (sender, released) = oneshot::channel();
        last_use.0.set((lock, sender)).expect("only the first call gets here");
        drop(last_use);
        Box::pin(async move {
            // The sender signals completion by being dropped.
            let _ = released.await;
        })
    }
}

/// A thread that runs jobs in order, and exits when all its handles are dropped.
#[derive(Clone, Debug)]
pub(super) struct Worker {
    jobs: mpsc::Sender<Job>,
    pub(super) usage: Usage,
}

impl Worker {
    pub(super) fn start(name: &str, usage: Usage) -> io::Result<Worker> {
        Worker::spawn(name, usage, |_| ())
    }

    /// Starts a thread that calls `retire` after `lifetime`. It then runs jobs until its handles are dropped.
    pub(super) fn start_for(
        name: &str,
        usage: Usage,
        lifetime: Duration,
        retire: impl FnOnce() + Send + 'static,
    ) -> io::Result<Worker> {
        Worker::spawn(name, usage, move |queue| {
            let started = Stopwatch::start();
            while let Some(Ok(job)) =
                lifetime.checked_sub(started.elapsed()).map(|left| queue.recv_timeout(left))
            {
                job();
            }
            retire();
        })
    }

    fn spawn(
        name: &str,
        usage: Usage,
        first: impl FnOnce(&mpsc::Receiver<Job>) + Send + 'static,
    ) -> io::Result<Worker> {
        let (jobs, queue) = mpsc::channel::<Job>();
        std::thread::Builder::new().name(name.to_owned()).spawn(move || {
            first(&queue);
            while let Ok(job) = queue.recv() {
                job();
            }
        })?;
        Ok(Worker { jobs, usage })
    }

    pub(super) fn run<T: Send + 'static>(
        &self,
        job: impl FnOnce() -> io::Result<T> + Send + 'static,
    ) -> BoxFuture<'static, io::Result<T>> {
        let Some(share) = self.usage.begin() else {
            return Box::pin(std::future::ready(Err(closed())));
        };
        let (answer, answered) = oneshot::channel();
        // The worker can only be gone if a job panicked, which the future below reports. If the caller has
        // stopped waiting, the result is discarded.
        let queued = self.jobs.send(Box::new(move || {
            let done = job();
            drop(share);
            drop(answer.send(done));
        }));
        Box::pin(async move {
            let gone = || io::Error::other("the disk I/O thread has exited");
            queued.map_err(|_| gone())?;
            answered.await.unwrap_or_else(|_| Err(gone()))
        })
    }
}
