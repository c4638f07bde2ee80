//! Adds the `tracing` events of application nodes to the run's trace.
//!
//! It also enters a node's tokio runtime in the tasks that the node spawns with madsim-tokio, so that their dependencies
//! can use tokio. The span around each poll is madsim's only hook for that.

use super::runtime;
use super::world::World;
use std::fmt::{Debug, Write};
use std::sync::LazyLock;
use tracing::field::Field;
use tracing::span::{Attributes, Id, Record};
use tracing::subscriber::Interest;
use tracing::{Dispatch, Event, Level, Metadata, Subscriber};

struct NodeEvents;

/// Runs `work` with the subscriber as this thread's default.
pub(super) fn capture<T>(work: impl FnOnce() -> T) -> T {
    static DISPATCH: LazyLock<Dispatch> = LazyLock::new(|| Dispatch::new(NodeEvents));
    // With a single subscriber, tracing asks only the calling thread's whether a callsite is enabled, and caches that for all.
    static SECOND: LazyLock<Dispatch> = LazyLock::new(|| Dispatch::new(NodeEvents));
    LazyLock::force(&SECOND);
    tracing::dispatcher::with_default(&DISPATCH, work)
}

/// tokio numbers its tasks across all runs, and a `JoinError` prints that number.
pub(super) fn without_task_ids(text: &str) -> String {
    let mut text = text.to_owned();
    for (before, after) in [("task ", " was cancelled"), ("Cancelled(Id(", "))")] {
        let mut from = 0;
        while let Some(found) = text[from..].find(before) {
            from += found + before.len();
            let end = text.len() - text[from..].trim_start_matches(|c: char| c.is_ascii_digit()).len();
            if text[end..].starts_with(after) {
                text.replace_range(from..end, "N");
            }
        }
    }
    text
}

fn is_task(metadata: &Metadata<'_>) -> bool {
    metadata.is_span() && metadata.name() == "task" && metadata.target().starts_with("madsim")
}

/// The ID of a task's span is its runtime's number plus this.
const FIRST_TASK_ID: u64 = 2;

impl Subscriber for NodeEvents {
    fn register_callsite(&self, metadata: &'static Metadata<'static>) -> Interest {
        if is_task(metadata) || self.enabled(metadata) { Interest::sometimes() } else { Interest::never() }
    }

    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        if is_task(metadata) {
            return runtime::entered().is_some();
        }
        metadata.is_event() && *metadata.level() <= Level::INFO && !metadata.target().starts_with("madsim")
    }

    fn event(&self, event: &Event<'_>) {
        let Some((world, node)) = World::current_node() else { return };
        world.steps.count(&node);
        let mut text = String::new();
        event.record(&mut |field: &Field, value: &dyn Debug| {
            // A failing `Debug` only shortens the text.
            _ = if field.name() == "message" {
                write!(text, " {value:?}")
            } else {
                write!(text, " {field}={value:?}")
            };
        });
        world.trace.event(&node, format_args!("{}", without_task_ids(text.trim_start())), &[]);
    }

    fn new_span(&self, span: &Attributes<'_>) -> Id {
        let number = runtime::entered().filter(|_| is_task(span.metadata()));
        Id::from_u64(number.map_or(1, |number| number as u64 + FIRST_TASK_ID))
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}

    fn record_follows_from(&self, _: &Id, _: &Id) {}

    fn enter(&self, span: &Id) {
        if let Some(number) = span.into_u64().checked_sub(FIRST_TASK_ID) {
            runtime::enter(number as usize);
        }
    }

    fn exit(&self, span: &Id) {
        if span.into_u64() >= FIRST_TASK_ID {
            runtime::leave();
        }
    }
}
