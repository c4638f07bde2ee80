//! Evaluates reads and encodes Range responses.

mod range_answer;
mod range_chunks;

pub use range_answer::RangeAnswer;
pub use range_chunks::RangeChunks;
