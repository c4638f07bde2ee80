//! Authorization checks.

use super::spans::{End, Spans};
use super::{Auth, ROOT, Role, User};
use crate::key_range::KeyRange;
use crate::request::{Caller, RequestError};
use bytes::Bytes;

/// The access that a caller requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Asked<'a> {
    /// Read these keys.
    Read(&'a KeyRange),
    /// Write or delete these keys.
    Write(&'a KeyRange),
    /// Manage users, roles, members, alarms, compactions or maintenance. Allowed only for administrators.
    Administer,
    /// An action that every existing user may perform, regardless of its permissions.
    BeSomebody,
    /// List a user's roles. Allowed for that user and for administrators.
    SeeUser(&'a str),
    /// List a role's permissions. Allowed for users with that role and for administrators.
    SeeRole(&'a str),
}

impl Auth {
    /// Checks whether a caller has the requested access. This is the only function that authorizes requests.
    ///
    /// A user with the role `root` has all permissions. Any other user may read or write a range that the
    /// union of its roles' permissions covers.
    ///
    /// # Errors
    /// Returns etcd's error for the reason why access is denied.
    pub fn decide(&self, caller: &Caller, asked: Asked<'_>) -> Result<(), RequestError> {
        if !self.enabled {
            return Ok(());
        }
        let identity = match caller {
            Caller::Member => return Ok(()),
            replay if replay.is_replay() => return Ok(()),
            Caller::Anonymous => return Err(RequestError::UserEmpty),
            Caller::User(identity) => identity,
        };
        let user = self.users.get(&identity.name);
        let is_root = user.is_some_and(|user| user.roles.contains(ROOT));
        let allowed = match asked {
            Asked::Read(range) | Asked::Write(range) => {
                if identity.auth_revision < self.revision {
                    return Err(RequestError::AuthOldRevision);
                }
                user.is_some_and(|user| is_root || self.covers(user, asked, range))
            }
            // As in etcd, the following checks ignore the caller's auth revision and use the user's current
            // roles.
            Asked::Administer => is_root || self.is_known(user)?,
            Asked::BeSomebody => user.is_some(),
            Asked::SeeUser(name) => is_root || name == identity.name || self.is_known(user)?,
            Asked::SeeRole(name) => {
                is_root || user.is_some_and(|user| user.roles.contains(name)) || self.is_known(user)?
            }
        };
        if allowed { Ok(()) } else { Err(RequestError::PermissionDenied) }
    }

    /// Never grants access. Returns `Ok(false)` (permission denied) for an existing user, and `UserNotFound`
    /// otherwise.
    fn is_known(&self, user: Option<&std::sync::Arc<User>>) -> Result<bool, RequestError> {
        if user.is_some() { Ok(false) } else { Err(RequestError::UserNotFound) }
    }

    fn covers(&self, user: &User, asked: Asked<'_>, range: &KeyRange) -> bool {
        let spans = |role: &'_ String| -> Option<&Spans> {
            let role: &Role = self.roles.get(role)?;
            Some(if matches!(asked, Asked::Read(_)) { &role.read } else { &role.write })
        };
        let start = range.start();
        if let KeyRange::Span { end, .. } = range
            && range.is_empty()
        {
            // For an empty range, etcd requires a permission that starts below its end and extends past its
            // start.
            return user.roles.iter().filter_map(spans).any(|spans| spans.any_surrounds(start, end));
        }
        // Greedily follow the span that extends furthest, until the range is covered or there is a gap.
        let wanted = End::of(range);
        let mut reached = Bytes::copy_from_slice(start);
        loop {
            let furthest =
                user.roles.iter().filter_map(spans).filter_map(|spans| spans.end_of(&reached)).max();
            match furthest {
                None => return false,
                Some(end) if *end >= wanted => return true,
                Some(End::At(end)) => reached = end.clone(),
                Some(End::Never) => return true,
            }
        }
    }
}
