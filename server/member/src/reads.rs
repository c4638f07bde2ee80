//! The read path, which turns a view of the state into an encoded response.
//!
//! ```text
//!   Read ─▶ evaluate ─▶ records, or a scan ─┐             ┌─▶ a small response, loaded whole
//!   the reply to a write ───────────────────┼─▶ layout ─▶ ┤
//!   watch events ─▶ events ─────────────────┘             └─▶ streamed: loaded and encoded as the client reads
//! ```
//!
//! `evaluate` finds the records, on the client's task if they are few and otherwise on the reader threads.
//! The records are stubs (their values are not loaded), like those in the engine's write replies and watch
//! events. `load` is the only place that loads values for clients, and owns the memory limit and the cache
//! policy. `range_chunks` builds the messages of RangeStream.

mod error;
mod evaluate;
mod event_cursor;
mod events;
mod layout;
mod load;
mod range_chunks;
mod records;
mod size;
mod sliced;
mod streamed;

pub(crate) use crate::storage::value_store::{Holdings, Items};
pub(crate) use error::{ReadError, revocable};
pub(crate) use evaluate::{Evaluator, RangeEncoding};
pub(crate) use events::{Events, LargeEvents, LazyEvents, QueuedEvents, event_count};
pub(crate) use load::{MaybeLoaded, Purpose, Source, Unloaded};
pub use range_chunks::RangeChunks;
pub(crate) use size::{is_quick_to_lay_out, is_small};
pub use streamed::{Outgoing, StreamedResponse};
