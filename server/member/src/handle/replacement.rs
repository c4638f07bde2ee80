//! Begins the [replacement](detcd_engine::replacement) of a member. The leader performs the remaining steps.

use super::MemberHandle;
use crate::query::{Query, ask};
use detcd_engine::ids::MemberId;
use detcd_engine::interface::Rejection;
use detcd_engine::membership::Member;
use detcd_engine::request::{Request, RequestError};
use detcd_engine::state::StateView;

/// Why a replacement has not begun.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ReplaceError {
    #[error(transparent)]
    Rejected(Rejection),
    #[error(transparent)]
    Request(#[from] RequestError),
}

impl MemberHandle {
    /// Returns a state that includes every change committed before the call. Requires a quorum.
    pub(crate) async fn current_state(&self) -> Result<StateView, RequestError> {
        self.request(Request::MemberList { linearizable: true }, true).await?;
        self.state().await
    }

    /// Whether this member's state or log records a data directory for `member`.
    pub(crate) async fn has_started(&self, member: MemberId) -> Result<bool, RequestError> {
        ask(&self.queries, |answer| Query::HasStarted { member, answer }).await
    }

    /// Begins the replacement of a member, and returns the new member's ID.
    pub(crate) async fn begin_replacement(
        &self,
        state: &StateView,
        old: &Member,
        peer_urls: Vec<String>,
    ) -> Result<MemberId, ReplaceError> {
        let change = state.replacements().begin(old, peer_urls);
        let new = change.member();
        match self.request(Request::Membership(change), true).await {
            Ok(_) | Err(RequestError::MemberExists) => Ok(new),
            Err(RequestError::Unhealthy) => Err(ReplaceError::Rejected(if self.health().has_old_leader {
                Rejection::OldLeader(old.id)
            } else if self.state().await?.members().contains_key(&old.id) {
                Rejection::NotSilent(old.id)
            } else {
                Rejection::AlreadyRemoved(old.id)
            })),
            Err(error) => Err(error.into()),
        }
    }
}
