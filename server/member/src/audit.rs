//! `--auth-audit`: logs rejected requests and administrative actions with their user, never the data read or
//! written.
//!
//! This module reports a request's outcome. The RPC name and client address come from the connection's task,
//! on which it runs.

use detcd_engine::request::{AuthRequest, Caller, Request, RequestError};
use detcd_engine::watch::WatchRefusal;
use std::fmt;

/// Receives audit events.
pub trait Audit: Send + Sync + fmt::Debug {
    /// Records that a request failed authentication or authorization. `user` is empty for an anonymous
    /// caller.
    fn refused(&self, user: &str, refusal: &dyn fmt::Display);

    /// Records a successful login or administrative request.
    fn served(&self, user: &str);
}

/// A request whose outcome is reported to the audit log.
#[derive(Debug)]
pub(crate) struct Audited<'a> {
    audit: &'a dyn Audit,
    user: String,
    is_administrative: bool,
}

impl<'a> Audited<'a> {
    /// Returns `None` for internal requests: the two steps of a login, which reports its own outcome, and
    /// requests from the process itself.
    pub(crate) fn new(audit: &'a dyn Audit, caller: &Caller, request: &Request) -> Option<Audited<'a>> {
        if matches!(caller, Caller::Member)
            || matches!(request, Request::Auth(AuthRequest::PasswordOf(_) | AuthRequest::Authenticate(_)))
        {
            return None;
        }
        Some(Audited {
            audit,
            user: name(caller).to_owned(),
            is_administrative: is_administrative_request(request),
        })
    }

    pub(crate) fn decided(&self, refusal: Option<&RequestError>) {
        match refusal {
            Some(refusal) if is_auth_error(refusal) => self.audit.refused(&self.user, refusal),
            None if self.is_administrative => self.audit.served(&self.user),
            _ => {}
        }
    }
}

/// The caller's user name, or an empty string if the caller is not a user.
pub(crate) fn name(caller: &Caller) -> &str {
    match caller {
        Caller::User(identity) => &identity.name,
        Caller::Anonymous | Caller::Member => "",
    }
}

fn is_administrative_request(request: &Request) -> bool {
    matches!(
        request,
        Request::Membership(_)
            | Request::MoveLeader(_)
            | Request::Compact(_)
            | Request::Alarm(_)
            | Request::Downgrade(_)
            | Request::Auth(AuthRequest::Change(_) | AuthRequest::MayAdminister)
    )
}

/// Whether the error is an authentication or authorization failure.
pub(crate) fn is_auth_error(refusal: &RequestError) -> bool {
    matches!(
        refusal,
        RequestError::PermissionDenied
            | RequestError::InvalidAuthToken
            | RequestError::AuthOldRevision
            | RequestError::AuthFailed
            | RequestError::UserEmpty
    )
}

/// Whether a watch was rejected by authentication or authorization.
pub(crate) fn is_watch_auth_error(refusal: &WatchRefusal) -> bool {
    !matches!(refusal, WatchRefusal::EmptyRange | WatchRefusal::DuplicateId | WatchRefusal::Compacted)
}
