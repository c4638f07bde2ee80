//! Identifies a request's caller, whose token this member may not have applied yet.

use super::{MemberHandle, Origin, RequestCall};
use crate::callers::Proof;
use crate::replies::Completion;
use detcd_engine::engine::Status;
use detcd_engine::request::{Caller, Request, RequestError};
use tokio::sync::oneshot;
use tokio::sync::oneshot::error::TryRecvError;

/// How long a request waits for this member to apply the entry in which another member issued its token.
pub(super) const TOKEN_WAIT_MS: u64 = 5_000;
/// How long to wait for the entry before sending a linearizable read. The entry normally arrives sooner,
/// which saves a round trip to the leader.
const TOKEN_READ_AFTER_MS: u64 = 100;
/// The maximum interval between checks for the entry that issued a token.
pub(super) const TOKEN_POLL_MS_MAX: u64 = 64;

impl MemberHandle {
    /// Authenticates a client. If another member has just issued its token, waits until this member has
    /// applied that entry.
    ///
    /// # Errors
    /// Fails if the token is invalid.
    pub(crate) async fn caller(&self, proof: &Proof) -> Result<Caller, RequestError> {
        self.wait_for_token(proof).await;
        // Read the status before looking up the token (see `callers`).
        let status = self.status.borrow().clone();
        self.callers.caller(proof, &status)
    }

    /// Waits until this member has applied the entry that issued this handle's token, like `wait_for_token`.
    pub(crate) async fn wait_for_own_token(&self) {
        self.wait_for_token(&self.proof).await;
    }

    /// Waits up to `TOKEN_WAIT_MS` until this member has applied the entry that issued a token, or has
    /// established that there is no such entry.
    async fn wait_for_token(&self, proof: &Proof) {
        let Some(index) = self.callers.index_of(proof) else { return };
        let is_needed = |status: &Status| status.auth_enabled && status.applied < index;
        if !is_needed(&self.status.borrow()) {
            return;
        }
        // This polls because tokio wakes the waiters of a `watch` in random order, which would break the
        // simulator's determinism. The interval grows, so that a forged token costs little.
        let (began, mut poll_ms, mut read) = (self.clock.now(), 1, None);
        while is_needed(&self.status.borrow())
            && self.clock.now() < began.plus_ms(TOKEN_WAIT_MS)
            && self.status.has_changed().is_ok()
        {
            // A token is committed before its client gets it. One that is still unknown after a linearizable
            // read is from another history, such as the cluster before a restore, and its client must log in
            // again.
            match read.as_mut().map(oneshot::Receiver::try_recv) {
                Some(Ok(Completion::Done(Ok(_)))) => return,
                Some(Err(TryRecvError::Empty)) => {}
                _ if self.clock.now() >= began.plus_ms(TOKEN_READ_AFTER_MS) => read = self.begin_read(),
                _ => {}
            }
            self.clock.sleep_until(self.clock.now().plus_ms(poll_ms)).await;
            poll_ms = (2 * poll_ms).min(TOKEN_POLL_MS_MAX);
        }
    }

    /// Sends a linearizable read, unless the queue is full.
    fn begin_read(&self) -> Option<oneshot::Receiver<Completion>> {
        let ((client, answer), request) = (oneshot::channel(), Request::MemberList { linearizable: true });
        let call = RequestCall {
            request,
            require_leader: true,
            caller: Caller::Member,
            origin: Origin::Tool,
            client,
        };
        self.requests.try_send(call).is_ok().then_some(answer)
    }
}
