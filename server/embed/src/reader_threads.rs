//! The thread pools for long reads and for password hashes. A pool is small, which bounds its memory and leaves cores to
//! the client threads and the main loop.

use detcd_member::clock::BoxFuture;
use detcd_member::readers::{Job, Readers};
use detcd_net::resources;
use std::io;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, OnceLock, mpsc};
use std::thread;
use tokio::runtime::{Builder, Runtime};
use tokio::task::JoinHandle;
use tracing::warn;

/// Added to the niceness of the process: a thread that always has work gets about a third of the time of one of ours
/// that has work too.
const NICENESS: i32 = 5;

/// A checkpoint and a snapshot transfer can run at the same time.
const BACKGROUND_THREADS: usize = 2;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Priority {
    /// Below the client threads and the main loop, and also below other processes on the host.
    Low,
    Normal,
}

/// See the module.
#[derive(Debug)]
pub(crate) struct ReaderThreads {
    jobs: mpsc::Sender<Job>,
    waiting: Arc<AtomicUsize>,
    /// For `spawn`, which starts it. It has normal priority, because writes can wait for a checkpoint.
    runtime: OnceLock<Option<Runtime>>,
    main_loop: OnceLock<Option<Runtime>>,
}

impl ReaderThreads {
    /// Starts one thread per two cores, named after `what`.
    pub(crate) fn start(what: &str, priority: Priority) -> io::Result<ReaderThreads> {
        let count = resources::cores().div_ceil(2);
        let (jobs, queue) = mpsc::channel::<Job>();
        let (queue, waiting) = (Arc::new(Mutex::new(queue)), Arc::<AtomicUsize>::default());
        for number in 0..count {
            let (queue, waiting) = (Arc::clone(&queue), Arc::clone(&waiting));
            thread::Builder::new().name(format!("{what}-{number}")).spawn(move || {
                // Only Linux has a niceness per thread. Elsewhere this would lower the whole process.
                if cfg!(target_os = "linux")
                    && priority == Priority::Low
                    && let Err(error) = rustix::process::nice(NICENESS)
                {
                    warn!(%error, "failed to lower the priority of a background thread");
                }
                loop {
                    let job = queue.lock().expect("no job runs while it is held").recv();
                    match job {
                        Ok(job) => {
                            waiting.fetch_sub(1, Ordering::Relaxed);
                            job();
                        }
                        Err(mpsc::RecvError) => return,
                    }
                }
            })?;
        }
        Ok(ReaderThreads { jobs, waiting, runtime: OnceLock::new(), main_loop: OnceLock::new() })
    }
}

impl Readers for ReaderThreads {
    fn run(&self, job: Job) {
        self.waiting.fetch_add(1, Ordering::Relaxed);
        // The threads live as long as this does, unless a job panicked on all of them: then who waits is told by the
        // answer that does not come.
        drop(self.jobs.send(job));
    }

    fn waiting(&self) -> usize {
        self.waiting.load(Ordering::Relaxed)
    }

    fn spawn(&self, task: BoxFuture<'static, ()>) -> JoinHandle<()> {
        spawn_on(&self.runtime, "background", BACKGROUND_THREADS, task)
    }

    fn spawn_main_loop(&self, task: BoxFuture<'static, ()>) -> JoinHandle<()> {
        match resources::replication_threads() {
            Some(_) => spawn_on(&self.main_loop, "main-loop", 1, task),
            None => tokio::spawn(task),
        }
    }
}

/// Starts the runtime on first use. If that fails, the task runs on the caller's.
fn spawn_on(
    runtime: &OnceLock<Option<Runtime>>,
    name: &str,
    threads: usize,
    task: BoxFuture<'static, ()>,
) -> JoinHandle<()> {
    let start = || {
        let started =
            Builder::new_multi_thread().worker_threads(threads).thread_name(name).enable_all().build();
        started.inspect_err(|error| warn!(%error, name, "failed to start a thread")).ok()
    };
    match runtime.get_or_init(start) {
        Some(runtime) => runtime.spawn(task),
        None => tokio::spawn(task),
    }
}

impl Drop for ReaderThreads {
    fn drop(&mut self) {
        // A plain drop blocks, which an async caller must not.
        for runtime in
            [&mut self.runtime, &mut self.main_loop].into_iter().filter_map(|runtime| runtime.take()?)
        {
            runtime.shutdown_background();
        }
    }
}
