//! The error of a request that loads values.

use crate::storage::value_store::Unreadable;
use crate::wire::error::status;
use detcd_engine::request::RequestError;
use tonic::Status;

/// A `RequestError`, or a value that no member can supply.
#[derive(Clone, Debug)]
pub(crate) enum ReadError {
    Request(RequestError),
    Lost(Unreadable),
}

impl From<RequestError> for ReadError {
    fn from(error: RequestError) -> ReadError {
        ReadError::Request(error)
    }
}

impl From<ReadError> for RequestError {
    fn from(error: ReadError) -> RequestError {
        match error {
            ReadError::Request(error) => error,
            ReadError::Lost(_) => RequestError::Corrupt,
        }
    }
}

impl From<ReadError> for Status {
    fn from(error: ReadError) -> Status {
        match error {
            ReadError::Request(error) => status(error),
            ReadError::Lost(value) => Status::data_loss(format!("{}: {value}", RequestError::Corrupt)),
        }
    }
}
