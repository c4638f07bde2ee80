//! The errors of requests that load values.

use crate::storage::value_store::{Holdings, Items, Unreadable, ValueStore};
use crate::wire::error::status;
use detcd_engine::gate::{Gate, Phase};
use detcd_engine::request::RequestError;
use futures_util::stream::BoxStream;
use tonic::Status;

/// A `RequestError`, or an error that cannot be added to that enum because it is in the stable API.
#[derive(Clone, Debug)]
pub(crate) enum ReadError {
    Request(RequestError),
    /// No member can supply this value.
    Lost(Unreadable),
    /// The migration's write gate rejects the request in this phase.
    Gate(Phase),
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
            ReadError::Gate(_) => Gate::REJECTION,
        }
    }
}

impl From<ReadError> for Status {
    fn from(error: ReadError) -> Status {
        match error {
            ReadError::Request(error) => status(error),
            ReadError::Lost(value) => Status::data_loss(format!("{}: {value}", RequestError::Corrupt)),
            ReadError::Gate(Phase::Shadow) => Status::failed_precondition(
                "etcdserver: this cluster is a read-only shadow; send the request to its source, or run `detcd migrate --cutover`",
            ),
            ReadError::Gate(Phase::Closed | Phase::Open) => Status::unavailable(
                "etcdserver: the request was not applied, because of a cutover; retry it, or finish `detcd migrate --cutover`",
            ),
        }
    }
}

/// Wraps a stream that pins versions in memory, so that it ends with an error if its client stops reading for
/// too long.
pub(crate) fn revocable<T: Send + 'static>(
    store: &ValueStore,
    stream: BoxStream<'static, Result<T, Status>>,
    items: Items,
    holdings: Holdings,
) -> BoxStream<'static, Result<T, Status>> {
    let revoked = || {
        Err(Status::unavailable(
            "etcdserver: the response was not read while its memory was needed; retry, and read it without pauses",
        ))
    };
    store.stalls.watch(stream, items, holdings, revoked)
}
