//! Handles auth requests, watch authorization and token changes. The decisions are made in `crate::auth`.

use super::Engine;
use super::reads::WaitingRead;
use crate::command::Command;
use crate::ids::{RequestId, StreamId};
use crate::request::{AuthRequest, Caller, RequestError};
use crate::state::TokenChange;
use crate::watch::{WatchCreate, WatchInput, WatchRefusal};

/// Whether the request is served immediately from the local state.
pub(super) fn is_served_locally(request: &AuthRequest) -> bool {
    match request {
        AuthRequest::PasswordOf(_) | AuthRequest::MayAdminister | AuthRequest::IsSomebody => true,
        AuthRequest::Change(_) | AuthRequest::Authenticate(_) | AuthRequest::Read(_) => false,
    }
}

impl Engine {
    pub(super) fn on_waiting_auth(&mut self, id: RequestId, caller: Caller, request: AuthRequest) {
        match request {
            AuthRequest::Change(change) => self.propose_request(id, caller, Command::Auth(change)),
            AuthRequest::Authenticate(checked) => {
                self.propose_request(id, caller, Command::Authenticate(checked));
            }
            AuthRequest::Read(read) => self.read(id, caller, WaitingRead::Auth(id, read)),
            AuthRequest::PasswordOf(_) | AuthRequest::MayAdminister | AuthRequest::IsSomebody => {
                unreachable!("request {id} is answered at once")
            }
        }
    }

    /// Authorizes a new watcher against the state at its creation.
    pub(super) fn on_watch_create(
        &mut self,
        stream: StreamId,
        caller: Result<Caller, RequestError>,
        create: WatchCreate,
    ) {
        let decided = caller.and_then(|caller| self.state.authorize_watch(&caller, &create.range));
        match decided {
            Ok(()) => {
                let input = WatchInput::Create(create);
                self.watches.handle(self.now, stream, input, &self.state.mvcc);
            }
            Err(refusal) => {
                let reason = match refusal {
                    RequestError::InvalidAuthToken => WatchRefusal::InvalidAuthToken,
                    RequestError::AuthOldRevision => WatchRefusal::AuthOldRevision,
                    RequestError::UserEmpty => WatchRefusal::UserEmpty,
                    _ => WatchRefusal::PermissionDenied,
                };
                self.watches.refuse(stream, reason, &self.state.mvcc);
            }
        }
    }

    /// Passes token changes to the server's simple token store. Entries that were already in the log at
    /// startup are skipped: their tokens did not survive the restart, and replaying them would reset their
    /// TTLs.
    pub(super) fn on_token_changes(&mut self, changes: Vec<TokenChange>) {
        if self.state.applied().0 > self.log_at_start {
            self.effects.tokens.extend(changes);
        }
    }
}
