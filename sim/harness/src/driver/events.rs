//! Adds the `tracing` events of application nodes to the run's trace.

use super::world::World;
use std::fmt::{Debug, Write};
use std::sync::LazyLock;
use tracing::field::Field;
use tracing::span::{Attributes, Id, Record};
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

impl Subscriber for NodeEvents {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.is_event() && *metadata.level() <= Level::INFO && !metadata.target().starts_with("madsim")
    }

    fn event(&self, event: &Event<'_>) {
        let Some((world, node)) = World::current_node() else { return };
        let mut text = String::new();
        event.record(&mut |field: &Field, value: &dyn Debug| {
            // A failing `Debug` only shortens the text.
            _ = if field.name() == "message" {
                write!(text, " {value:?}")
            } else {
                write!(text, " {field}={value:?}")
            };
        });
        world.trace.event(&node, format_args!("{}", text.trim_start()), &[]);
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}

    fn record_follows_from(&self, _: &Id, _: &Id) {}

    fn enter(&self, _: &Id) {}

    fn exit(&self, _: &Id) {}
}
