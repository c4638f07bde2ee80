//! The error of the embedding API.

/// Why an embedded cluster could not be started or stopped. The message names the member or file, and the cause.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{message}")]
#[non_exhaustive]
pub struct Error {
    message: String,
}

impl Error {
    pub(super) fn new(message: impl Into<String>) -> Error {
        Error { message: message.into() }
    }

    /// Prefixes a cause with the object that it concerns.
    pub(super) fn of(object: impl std::fmt::Display, cause: impl std::fmt::Display) -> Error {
        Error::new(format!("{object}: {cause}"))
    }
}
