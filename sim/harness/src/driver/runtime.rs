//! Gives each application process a real tokio runtime inside the simulator.
//!
//! madsim replaces the system clock, so tokio's timers follow simulated time without being paused. A simulated task on
//! the process's host drives the runtime once per millisecond, so pausing or killing the host does the same to it.

use futures_util::FutureExt;
use futures_util::future::LocalBoxFuture;
use sim_core::runner::take_panic;
use std::cell::{Cell, RefCell};
use std::future::{pending, poll_fn};
use std::task::Poll;
use std::time::Duration;
use tokio::runtime::{Builder, Handle, Runtime};

/// The resolution of tokio's timers.
pub(super) const TICK: Duration = Duration::from_millis(1);
/// The first round fires the timers, and the second runs their tasks.
const ROUNDS: u32 = 2;
const POLLS_PER_ROUND: u32 = 1024;

thread_local! {
    /// The runtimes of this run's processes, by number.
    static HANDLES: RefCell<Vec<Handle>> = const { RefCell::new(Vec::new()) };
    static DRIVEN: Cell<Option<usize>> = const { Cell::new(None) };
    /// Each future holds a guard, and the handle that the guard borrows.
    static ENTERED: RefCell<Vec<(usize, LocalBoxFuture<'static, ()>)>> = const { RefCell::new(Vec::new()) };
}

fn builder(_seed: u64) -> Builder {
    let mut builder = Builder::new_current_thread();
    #[cfg(tokio_unstable)]
    builder.rng_seed(tokio::runtime::RngSeed::from_bytes(&_seed.to_le_bytes()));
    builder.event_interval(POLLS_PER_ROUND);
    builder
}

/// Runs a whole simulation with the thread's random generators seeded. `work` gets a function that counts the tokio tasks
/// that were spawned outside any process, and therefore never run.
pub(super) fn with_seeded_thread<T>(seed: u64, work: impl FnOnce(&dyn Fn() -> usize) -> T) -> T {
    fastrand::seed(seed);
    let runtime = builder(seed).build().expect("it has no drivers");
    // Only entering a runtime seeds `select!`. `block_in_place` keeps that seed, and lets other runtimes be entered.
    runtime
        .handle()
        .block_on(async { tokio::task::block_in_place(|| work(&|| runtime.metrics().num_alive_tasks())) })
}

/// Returns the runtime of a new process, and its number.
pub(super) fn create(seed: u64) -> (Runtime, usize) {
    let runtime = builder(seed).enable_time().build().expect("it needs no system resources");
    let number = HANDLES.with_borrow(Vec::len);
    HANDLES.with_borrow_mut(|handles| handles.push(runtime.handle().clone()));
    (runtime, number)
}

/// Runs the runtime's tasks until one panics, and returns that message.
pub(super) async fn drive(runtime: &Runtime, number: usize) -> String {
    loop {
        madsim::time::sleep(TICK).await;
        // tokio catches the panics of its tasks, but the panic hook sees them.
        take_panic();
        let mut rounds = 0..ROUNDS;
        DRIVEN.set(Some(number));
        runtime.block_on(poll_fn(|cx| {
            cx.waker().wake_by_ref();
            if rounds.next().is_some() { Poll::Pending } else { Poll::Ready(()) }
        }));
        DRIVEN.set(None);
        if let Some(panic) = take_panic() {
            return panic;
        }
    }
}

/// Makes a process's runtime the current one until `leave`.
pub(super) fn enter(number: usize) {
    let handle = HANDLES.with_borrow(|handles| handles[number].clone());
    let mut entered = Box::pin(async move {
        let _guard = handle.enter();
        pending().await
    });
    (&mut entered).now_or_never();
    ENTERED.with_borrow_mut(|stack| stack.push((number, entered)));
}

pub(super) fn leave() {
    drop(ENTERED.with_borrow_mut(Vec::pop));
}

pub(super) fn entered() -> Option<usize> {
    ENTERED.with_borrow(|stack| stack.last().map(|(number, _)| *number)).or(DRIVEN.get())
}
