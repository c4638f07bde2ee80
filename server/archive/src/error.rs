//! Failures, classified by what the caller should do next.

use crate::format::Position;

/// The text names the object and the cause.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The same operation may succeed later.
    #[error("{0}")]
    Transient(String),
    /// The storage has no room.
    #[error("{0}")]
    Full(String),
    /// The storage does not take a write of this kind or size.
    #[error("{0}")]
    Unsupported(String),
    /// Another archiver writes to the archive.
    #[error("{0}")]
    Conflict(String),
    /// An object is missing or corrupt.
    #[error("{1}")]
    Damaged(Position, String),
    /// An operator must act.
    #[error("{0}")]
    Fatal(String),
}

/// Separates damage, which a caller can often work around, from other failures.
pub(crate) fn split_damage<T>(result: Result<T, Error>) -> Result<Result<T, (Position, String)>, Error> {
    match result {
        Ok(value) => Ok(Ok(value)),
        Err(Error::Damaged(position, problem)) => Ok(Err((position, problem))),
        Err(error) => Err(error),
    }
}
