//! The read path: everything between a view and the bytes that a client gets.
//!
//! ```text
//!   Read ─▶ evaluate ─▶ records, or a scan ─▶ load ─▶ range_answer (Range), range_chunks (RangeStream), or a Reply
//! ```
//!
//! `evaluate` finds the records, on the client's task if they are few and otherwise on the reader threads. They are stubs,
//! like those in the engine's write replies and watch events. `load` is the only place that loads values for clients, and
//! owns the memory limit and the cache policy.

mod evaluate;
mod load;
mod range_answer;
mod range_chunks;

pub(crate) use evaluate::{Evaluator, RangeEncoding};
pub(crate) use load::{MaybeLoaded, Purpose, Source};
pub use range_answer::RangeAnswer;
pub use range_chunks::RangeChunks;
