//! Classifies failures by whether and when to retry.

use crate::client::is_stale_token;
use detcd_engine::request::RequestError;
use std::time::Duration;
use tonic::{Code, Status};

/// How messages name the two clusters.
pub(crate) const SOURCE: &str = "the source";
pub(crate) const TARGET: &str = "the target";

pub(crate) const RETRY_DELAY: Duration = Duration::from_secs(1);
/// A write without a response may still be applied until the server's request timeout, which is 5 s plus two election
/// timeouts. This covers election timeouts of up to 5 s.
const WRITE_SETTLE_DELAY: Duration = Duration::from_secs(15);

pub(crate) const START_OVER: &str =
    "restore the target from a new backup of the source, and let nothing else write to it";

#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    /// No endpoint accepts a connection.
    #[error("{0}")]
    Unreachable(String),
    /// Reconnect after the delay.
    #[error("{0}")]
    Transient(String, Duration),
    /// The target's state was not the expected one when this revision was due.
    #[error("the target rejects revision {0} of the source")]
    Conflict(i64),
    /// The source no longer has the next revision.
    #[error("{0}")]
    Gap(String),
    #[error("{0}")]
    Fatal(String),
}

impl Error {
    pub(crate) fn transient(text: String) -> Error {
        Error::Transient(text, RETRY_DELAY)
    }

    pub(crate) fn stream_closed(cluster: &str) -> Error {
        Error::transient(format!("{cluster} closed the stream"))
    }

    pub(crate) fn of(cluster: &str, status: &Status) -> Error {
        classify(cluster, status, RETRY_DELAY)
    }

    /// For a request that must not be applied twice.
    pub(crate) fn of_write(cluster: &str, status: &Status) -> Error {
        classify(cluster, status, WRITE_SETTLE_DELAY)
    }
}

/// Names the cluster in a call's error.
pub(crate) trait At<T> {
    fn at(self, cluster: &str) -> Result<T, Error>;
}

impl<T> At<T> for Result<tonic::Response<T>, Status> {
    fn at(self, cluster: &str) -> Result<T, Error> {
        self.map(tonic::Response::into_inner).map_err(|status| Error::of(cluster, &status))
    }
}

pub(crate) fn is_compacted(status: &Status) -> bool {
    status.message().ends_with("required revision has been compacted")
}

/// A response was rejected for its size, by this client or by the server at gRPC's limit of 2 GiB.
pub(crate) fn is_oversized(status: &Status) -> bool {
    matches!(status.code(), Code::OutOfRange | Code::ResourceExhausted) && status.message().contains("large")
}

fn classify(cluster: &str, status: &Status, delay: Duration) -> Error {
    let message = status.message();
    let text = format!("{cluster}: {message}");
    if is_stale_token(message) || is_compacted(status) || message.ends_with("too many requests") {
        return Error::Transient(text, delay);
    }
    // Only this member rejects the call, and the next attempt starts with the next URL.
    if message == RequestError::NotSupportedForLearner.to_string() {
        return Error::Transient(format!("{text}; that endpoint is a learner or a witness"), RETRY_DELAY);
    }
    let flag = if cluster == SOURCE { "--from-user" } else { "--to-user" };
    if status.code() == Code::PermissionDenied || message.ends_with("user name is empty") {
        return Error::Fatal(format!(
            "{text}; auth is enabled there, so {flag} must name a user with the root role"
        ));
    }
    if message.contains("authentication failed") {
        return Error::Fatal(format!(
            "{text}; check {flag}, or see docs/migration.md#users-and-roles if its password has changed during a migration"
        ));
    }
    if message.ends_with("database space exceeded") {
        return Error::Fatal(format!(
            "{text}; raise its --quota-backend-bytes, disarm the alarm and run this again"
        ));
    }
    match status.code() {
        Code::InvalidArgument
        | Code::NotFound
        | Code::AlreadyExists
        | Code::ResourceExhausted
        | Code::FailedPrecondition
        | Code::OutOfRange
        | Code::DataLoss
        | Code::Unimplemented => Error::Fatal(text),
        _ => Error::Transient(text, delay),
    }
}
