//! Starts and supervises the application's processes.

use super::events::without_task_ids;
use super::faults::sleep_until;
use super::runtime;
use super::world::World;
use crate::scenario::{Main, Process};
use futures_util::FutureExt;
use madsim::task::{JoinHandle, NodeId};
use sim_core::clock::simulated_now;
use sim_core::runner::panic_text;
use std::future::{pending, poll_fn};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;

const RESTART_DELAY: Duration = Duration::from_secs(1);

/// Ignores a panic in a destructor, such as one that finds a mutex poisoned by the failure. madsim would abort the test, and a
/// real crash runs no destructors.
struct DropQuietly<T>(Option<T>);

impl<T> Drop for DropQuietly<T> {
    fn drop(&mut self) {
        _ = catch_unwind(AssertUnwindSafe(|| self.0 = None));
    }
}

/// Starts a process on a new host.
pub(super) fn spawn(world: &Arc<World>, name: &str, main: &Main) -> (NodeId, JoinHandle<Result<(), String>>) {
    let ((host, node), main) = (world.add_host(name), Arc::clone(main));
    let (runtime, number) = runtime::create(world.random(|random| random.within(0..u64::MAX)));
    let metrics = runtime.metrics();
    let (driven, world, name) = (Arc::clone(world), Arc::clone(world), name.to_owned());
    host.spawn(async move {
        driven.fail(runtime::drive(&runtime, number).await);
        pending::<()>().await;
    });
    // As with `#[tokio::main]`, the main future is not a tokio task.
    let run = async move {
        let mut main = DropQuietly(Some(Box::pin(async { main(node).await })));
        let counted = poll_fn(|cx| {
            world.steps.count(&name);
            main.0.as_mut().expect("it is taken when it is dropped").poll_unpin(cx)
        });
        // madsim would catch it too, but prints a line for each of the runs that shrinking takes.
        let mut caught = AssertUnwindSafe(counted).catch_unwind();
        let entered = poll_fn(|cx| {
            runtime::enter(number);
            let polled = caught.poll_unpin(cx);
            runtime::leave();
            polled
        });
        match entered.await {
            Ok(Ok(())) if metrics.num_alive_tasks() > 0 => {
                // On a real runtime with several threads, they would at least begin.
                madsim::time::sleep(2 * runtime::TICK).await;
                if metrics.num_alive_tasks() == 0 || world.tally(&name, |tally| tally.responses > 0) {
                    return Ok(());
                }
                world.fail(format!("{name} returned before any request had succeeded, which ends the tasks that it spawned; await them"));
            }
            Ok(exit) => return exit.map_err(|error| without_task_ids(&error)),
            Err(panic) => world.fail(panic_text(panic.as_ref())),
        }
        pending().await
    };
    // So that the runtime is also current when a crash drops the main future (see `events`).
    runtime::enter(number);
    let exit = host.spawn(run);
    runtime::leave();
    (host.id(), exit)
}

/// Runs a node, and starts it again after a crash or an error.
pub(super) fn supervise(world: &Arc<World>, Process { name, main, .. }: Process) {
    let (world, mut crashes) = (Arc::clone(world), world.crashes_of(&name));
    madsim::task::spawn(async move {
        loop {
            let (host, exit) = spawn(&world, &name, &main);
            world.tally(&name, |tally| tally.started());
            let (event, restart_at) = tokio::select! {
                biased;
                Some(until) = crashes.recv() => ("crashes".to_owned(), Some(until)),
                exit = exit => match exit.expect("only this task kills the host") {
                    Ok(()) => ("exits".to_owned(), None),
                    Err(error) => {
                        let restart_at = simulated_now() + RESTART_DELAY;
                        world.tally(&name, |tally| tally.failed(&error, restart_at));
                        (format!("exits with an error: {error}"), Some(restart_at))
                    }
                },
            };
            world.kill(host);
            world.trace.begins(&name, "down", format_args!("{event}"));
            let Some(mut restart_at) = restart_at else {
                return world.tally(&name, |tally| tally.finished());
            };
            loop {
                sleep_until(restart_at).await;
                let Ok(until) = crashes.try_recv() else { break };
                restart_at = until;
            }
            world.tally(&name, |tally| tally.restarts += 1);
            world.trace.ends(&name, "down", format_args!("starts"));
        }
    });
}
