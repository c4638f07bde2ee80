//! The threads that read value files.
//!
//! They start on demand and are replaced after a few seconds. Other threads free the buffers that a reader
//! allocates, and the allocator returns that memory only when the reader has made many more allocations, or
//! exits. After a burst of reads, each long-lived thread would keep several megabytes.

use super::worker::Worker;
use crate::clock::BoxFuture;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

const THREADS: usize = 8;
const THREAD_LIFETIME: Duration = Duration::from_secs(5);

#[derive(Debug, Default)]
struct Slot {
    worker: Option<Worker>,
    queued_jobs: usize,
}

type Slots = Mutex<[Slot; THREADS]>;

#[derive(Debug)]
pub(super) struct ReadPool {
    slots: Arc<Slots>,
    lifetime: Duration,
}

impl Default for ReadPool {
    fn default() -> ReadPool {
        ReadPool { slots: Arc::default(), lifetime: THREAD_LIFETIME }
    }
}

impl ReadPool {
    /// Runs `job` on the first of the least busy threads, so that a light load needs only one. If that thread
    /// cannot be started, `fallback` runs the job.
    pub(super) fn run<T: Send + 'static>(
        &self,
        fallback: &Worker,
        job: impl FnOnce() -> T + Send + 'static,
    ) -> BoxFuture<'static, io::Result<T>> {
        let mut slots = lock(&self.slots);
        let least_busy = slots.iter_mut().enumerate().min_by_key(|(_, slot)| slot.queued_jobs);
        let (number, slot) = least_busy.expect("the pool is not empty");
        if slot.worker.is_none() {
            // A strong reference would keep the thread waiting after the pool is dropped.
            let slots = Arc::downgrade(&self.slots);
            let retire =
                move || slots.upgrade().into_iter().for_each(|slots| lock(&slots)[number].worker = None);
            slot.worker =
                Worker::start_for("detcd-values", fallback.usage.clone(), self.lifetime, retire).ok();
        }
        slot.queued_jobs += 1;
        let worker = slot.worker.as_ref().unwrap_or(fallback).clone();
        drop(slots);
        let slots = Arc::clone(&self.slots);
        worker.run(move || {
            let result = job();
            lock(&slots)[number].queued_jobs -= 1;
            Ok(result)
        })
    }
}

fn lock(slots: &Slots) -> MutexGuard<'_, [Slot; THREADS]> {
    slots.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::super::worker::Usage;
    use super::*;
    use futures_util::future::try_join_all;
    use std::cell::OnceCell;
    use tokio::sync::oneshot;

    fn pool(lifetime: Duration) -> (ReadPool, Worker) {
        (ReadPool { lifetime, ..ReadPool::default() }, Worker::start("fallback", Usage::new()).unwrap())
    }

    /// Returns a receiver that completes when the calling thread exits.
    fn watch_exit() -> oneshot::Receiver<()> {
        thread_local!(static SENDER: OnceCell<oneshot::Sender<()>> = const { OnceCell::new() });
        let (sender, exited) = oneshot::channel();
        SENDER.with(|cell| cell.set(sender).expect("each job has a new thread"));
        exited
    }

    #[tokio::test]
    async fn idle_thread_exits_and_is_replaced() {
        let (pool, fallback) = pool(Duration::from_millis(10));
        for _ in 0..3 {
            pool.run(&fallback, watch_exit).await.unwrap().await.unwrap_err();
            assert!(lock(&pool.slots).iter().all(|slot| slot.worker.is_none() && slot.queued_jobs == 0));
        }
    }

    #[tokio::test]
    async fn threads_exit_when_the_pool_is_dropped() {
        let (pool, fallback) = pool(Duration::from_secs(3600));
        let exited = pool.run(&fallback, watch_exit).await.unwrap();
        drop(pool);
        exited.await.unwrap_err();
    }

    #[tokio::test]
    async fn no_job_is_lost_while_busy_threads_are_replaced() {
        let (pool, fallback) = pool(Duration::ZERO);
        let mut threads = Vec::new();
        while threads.len() <= 4 * THREADS {
            let jobs =
                (0..100).map(|number| pool.run(&fallback, move || (number, std::thread::current().id())));
            let (numbers, ids): (Vec<_>, Vec<_>) = try_join_all(jobs).await.unwrap().into_iter().unzip();
            assert_eq!(numbers, Vec::from_iter(0..100));
            for id in ids {
                if !threads.contains(&id) {
                    threads.push(id);
                }
            }
        }
    }
}
