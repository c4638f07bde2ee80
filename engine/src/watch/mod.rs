//! Watches, implemented as cursors into the store's history.
//!
//! A watcher has a range, filters and a cursor, which is the first revision that it has not been sent. A
//! synced watcher receives each new revision as it is published. A watcher lags if it started at a past
//! revision, its stream was full, or a snapshot was installed. It then reads the store's history from its
//! cursor, in slices, until it is synced.
//!
//! This provides the guarantees of etcd's API documentation as follows:
//!
//! - **Ordered**: a cursor only moves forward, and a stream's responses are sent in the order of their
//!   creation.
//! - **Unique**: nothing below the cursor is sent, and sending advances the cursor.
//! - **Reliable**: a cursor passes an event only when it is sent or buffered for the next response. If a
//!   compaction overtakes the cursor, the watcher is canceled and the client is notified.
//! - **Atomic**: windows, slices and responses hold whole revisions. Only a watcher that accepts fragments
//!   receives partial ones.
//! - **Resumable**: a new watcher with a past start revision is an ordinary lagging watcher.
//! - **Bookmarkable**: progress notifications share the queue with events, and cover only revisions that were
//!   already sent.

mod catch_up;
mod counts;
mod fan_out;
mod gathered;
mod hub;
mod input;
mod large_revision;
mod progress;
mod range_map;
mod response;
mod stream;
mod streams;
#[cfg(test)]
mod tests;
mod watcher;

#[doc(hidden)]
pub use counts::LaggingWatcher;
pub use hub::Hub;
pub use input::{WatchCreate, WatchInput};
pub use response::{
    DRAINED_BYTES_DUE, Event, EventBatch, EventRange, WatchEffects, WatchRefusal, WatchResponse,
};

pub use crate::released::watch::*;
