//! The interface between workloads and a cluster.
//!
//! There are two implementations: direct calls into a member's main loop (`in_process`), and gRPC (`grpc`).
//! Workloads, the history and the checkers depend only on the trait. Requests and replies are the engine's
//! plain data types. `grpc` converts its messages to them, using `RecordRef::new` for key-value pairs.

pub mod as_user;
pub mod grpc;
pub mod in_process;

use crate::watch_response::WatchResponse;
use detcd_engine::request::{Reply, Request, RequestError};
use detcd_engine::watch::WatchInput;
use server_sim::clock::BoxFuture;

/// Connects one client to every member of a cluster. Dropping a returned future simulates a disconnect.
pub trait ClientTransport: Send + Sync {
    /// Returns the number of members, up or down. Members are identified by their index.
    fn members(&self) -> usize;

    /// Sends a request to a member and waits for the response, without retries or a timeout.
    fn ask(
        &self,
        member: usize,
        request: Request,
        metadata: CallMetadata,
    ) -> BoxFuture<'static, Result<Reply, Loss>>;

    /// Opens a watch stream. Returns `None` if the member is down.
    fn watch(&self, member: usize, metadata: CallMetadata) -> BoxFuture<'static, Option<Box<dyn WatchFeed>>>;

    /// The member's Lock and Election services; `None` if it is down or does not serve gRPC.
    fn services(&self, _member: usize, _metadata: CallMetadata) -> Option<grpc::Services> {
        None
    }

    /// Logs in as `user`, with the name as the password, and returns a token for `CallMetadata`.
    fn log_in(&self, member: usize, user: &'static str) -> BoxFuture<'static, Result<String, Loss>>;

    /// Like `log_in`, with an explicit password.
    #[doc(hidden)]
    fn log_in_with(
        &self,
        member: usize,
        user: &'static str,
        password: String,
    ) -> BoxFuture<'static, Result<String, Loss>> {
        assert_eq!(password, user, "this transport sends no other password");
        self.log_in(member, user)
    }
}

/// The metadata that a client sends with a call.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct CallMetadata {
    /// `hasleader`: fail instead of waiting for a leader.
    pub require_leader: bool,
    /// `token`: the auth token.
    pub token: Option<String>,
}

/// Why a request returned no reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Loss {
    /// The request will never be applied: it did not reach a member, or was rejected before it was proposed.
    NotDone,
    /// The request was rejected and changed nothing.
    Refused(RequestError),
    /// The member rejected the request because it has too many pending ones. Otherwise like `NotDone`.
    SentAway,
    /// The request may have been applied, or may be applied later.
    Unknown,
}

impl Loss {
    /// Returns the outcome that a member's error implies.
    pub fn of(error: RequestError) -> Loss {
        match error {
            // These errors are returned before anything is proposed. A keepalive may still have renewed its
            // lease, which the checkers allow.
            RequestError::NoLeader | RequestError::NotSupportedForLearner => Loss::NotDone,
            RequestError::TooManyRequests => Loss::SentAway,
            RequestError::NotLeader
            | RequestError::Stopped
            | RequestError::Timeout
            | RequestError::TimeoutLeaderFailed
            | RequestError::TimeoutConnectionLost => Loss::Unknown,
            other => Loss::Refused(other),
        }
    }
}

/// One watch stream. Dropping it closes it.
pub trait WatchFeed: Send {
    /// Sends a request. `next` returns the responses in order.
    fn send(&mut self, ask: WatchInput);

    /// Returns the next response, or `None` at the end of the stream. Not calling it simulates a slow client.
    fn next(&mut self) -> BoxFuture<'_, Option<WatchResponse>>;
}
