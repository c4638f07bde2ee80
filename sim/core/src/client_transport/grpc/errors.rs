//! Converts a status to the outcome of a request. etcd's messages are engine errors, and all others are
//! transport errors.

use super::super::Loss;
use detcd_engine::request::RequestError as E;
use server_sim::wire;
use tonic::{Code, Status};

/// Returns the engine error that a status represents, if any.
///
/// # Panics
/// Panics if the status has an unknown `etcdserver:` message, or a known message with the wrong code.
pub(super) fn refusal(status: &Status) -> Option<E> {
    // The cutover gate's rejections are not etcd errors.
    if ["this cluster is a read-only shadow", "because of a cutover"]
        .iter()
        .any(|text| status.message().contains(text))
    {
        return Some(detcd_engine::gate::Gate::REJECTION);
    }
    // The error for a lost value ends with the key.
    let message =
        status.message().split_once(": the value of key ").map_or(status.message(), |(error, _)| error);
    let known = E::ALL.iter().copied().find(|error| error.to_string() == message);
    assert!(
        known.is_some() || !status.message().starts_with("etcdserver: "),
        "invariant violated: errors have etcd's messages, but one was {status:?}"
    );
    if let Some(error) = known {
        let code = wire::error::code(error);
        assert!(
            status.code() == code,
            "invariant violated: errors have etcd's codes, but {error:?} came as {status:?}"
        );
    }
    known
}

/// The outcome of a call that ended with this status.
pub(super) fn loss(status: &Status) -> Loss {
    match refusal(status) {
        Some(error) => Loss::of(error),
        None if is_unsent(status) => Loss::NotDone,
        None => Loss::Unknown,
    }
}

/// Whether the connection failed before anything was sent. The messages are madsim-tonic's.
fn is_unsent(status: &Status) -> bool {
    status.code() == Code::Unavailable && matches!(status.message(), "transport error" | "connection refused")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_round_trip_through_status() {
        for error in E::ALL.iter().copied() {
            assert_eq!(loss(&wire::error::status(error)), Loss::of(error));
        }
    }

    #[test]
    fn only_unsent_call_maps_to_not_done() {
        assert_eq!(loss(&Status::unavailable("connection refused")), Loss::NotDone);
        assert_eq!(loss(&Status::unavailable("connection reset")), Loss::Unknown);
        assert_eq!(loss(&Status::unknown("connection refused")), Loss::Unknown);
    }

    #[test]
    #[should_panic(expected = "errors have etcd's codes")]
    fn error_with_wrong_code_panics() {
        refusal(&Status::internal(E::Compacted.to_string()));
    }
}
