//! The threads that run blocking file operations, and the count of operations in flight.

use crate::clock::{BoxFuture, Stopwatch};
use crate::disk::{DirLock, closed};
use futures_util::FutureExt;
use futures_util::future::Shared;
use std::io;
use std::sync::{Arc, Mutex, OnceLock, PoisonError, mpsc};
use std::time::Duration;
use tokio::sync::oneshot;

type Job = Box<dyn FnOnce() + Send>;

/// Shared by all operations that are queued or in flight. Dropping the last reference releases the directory
/// lock, and then notifies `close`.
#[derive(Debug)]
struct InUse {
    lock: OnceLock<DirLock>,
    _on_release: oneshot::Sender<()>,
}

/// Tracks operations in flight.
#[derive(Clone, Debug)]
pub(super) struct Usage {
    /// `None` after the disk is closed.
    in_use: Arc<Mutex<Option<Arc<InUse>>>>,
    released: Shared<oneshot::Receiver<()>>,
}

impl Usage {
    pub(super) fn new() -> Usage {
        let (sender, released) = oneshot::channel();
        let in_use = Arc::new(InUse { lock: OnceLock::new(), _on_release: sender });
        Usage { in_use: Arc::new(Mutex::new(Some(in_use))), released: released.shared() }
    }

    fn begin(&self) -> Option<Arc<InUse>> {
        self.in_use.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Rejects new operations, and releases `lock` after the last operation in flight completes. A repeated
    /// call drops its `lock` argument immediately, but still waits until the first call's lock is released.
    pub(super) fn close(&self, lock: DirLock) -> BoxFuture<'static, ()> {
        let last_use = self.in_use.lock().unwrap_or_else(PoisonError::into_inner).take();
        if let Some(last_use) = last_use {
            last_use.lock.set(lock).expect("only the first call gets here");
        }
        Box::pin(self.released.clone().map(drop))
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_close_waits_for_operations_in_flight() {
        let (usage, lock) = (Usage::new(), Arc::new(()));
        let operation = usage.begin();
        drop(usage.close(Box::new(Arc::clone(&lock))));
        let mut second = usage.close(Box::new(()));
        assert!((&mut second).now_or_never().is_none() && Arc::strong_count(&lock) == 2);
        drop(operation);
        assert!(second.now_or_never().is_some() && Arc::strong_count(&lock) == 1);
    }
}
