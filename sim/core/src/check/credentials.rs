//! Checks passwords and simple tokens against the log. Neither may work after a change has revoked it.

use super::auth_history::{AuthStates, Met};
use super::credential_model::Credentials;
use super::promise::Promise;
use crate::client_transport::Loss;
use detcd_engine::request::RequestError;
use std::time::Duration;

/// A user's completed call.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Call {
    pub(crate) user: &'static str,
    pub(crate) member: usize,
    pub(crate) since: Duration,
    pub(crate) until: Duration,
}

impl Call {
    /// Checks the outcome of a login. Logins are linearizable, so one may succeed only if the password was
    /// valid at some point during the call, and may fail only if it was invalid at some point.
    pub(crate) fn check_login(
        self,
        states: &AuthStates,
        password: &str,
        outcome: &Result<String, Loss>,
    ) -> Result<(), String> {
        let succeeded = match outcome {
            Ok(_) => true,
            Err(Loss::Refused(RequestError::AuthFailed)) => false,
            Err(_) => return Ok(()),
        };
        let agrees =
            |credentials: &Credentials| (credentials.password_of(self.user) == Some(password)) == succeeded;
        match states.between(self.since, self.until).credentials().any(agrees) {
            true => Ok(()),
            false => {
                Err(Promise::Credentials
                    .broken(format!("{self:?} with password {password:?} got {outcome:?}")))
            }
        }
    }

    /// Checks the token of a successful call. Unless `is_current`, the call may have seen its member's stale
    /// state.
    pub(crate) fn check_token(
        self,
        states: &AuthStates,
        token: &str,
        is_current: bool,
    ) -> Result<(), String> {
        let accepts = |met: Met<'_>| {
            met.states().any(|auth| !auth.is_enabled())
                || met.credentials().any(|credentials| credentials.accepts_token(self.user, token))
        };
        let is_valid = accepts(states.between(self.since, self.until))
            || !is_current && accepts(states.at(self.member, self.since, self.until));
        match is_valid {
            true => Ok(()),
            false => {
                Err(Promise::Credentials.broken(format!("{self:?} succeeded with the revoked token {token}")))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use detcd_engine::request::{AuthChange, Secret};

    /// Entry N is applied at second N. Auth is enabled from 4, and `ann`'s password changes at 10.
    fn states() -> AuthStates {
        let add =
            |name: &str| AuthChange::UserAdd { name: name.to_owned(), password: Some(Secret::new("old")) };
        let mut states = AuthStates::default();
        for (index, change) in [
            (1, add("root")),
            (2, add("ann")),
            (3, AuthChange::UserGrantRole { user: "root".to_owned(), role: "root".to_owned() }),
            (4, AuthChange::Enable),
            (10, AuthChange::UserChangePassword { name: "ann".to_owned(), password: Secret::new("new") }),
        ] {
            states.apply(index, Duration::from_secs(index), change);
        }
        states
    }

    fn call(since_secs: u64, until_secs: u64) -> Call {
        Call {
            user: "ann",
            member: 0,
            since: Duration::from_secs(since_secs),
            until: Duration::from_secs(until_secs),
        }
    }

    #[test]
    fn login_requires_current_password() {
        let (states, outcomes) =
            (states(), [Ok(String::new()), Err(Loss::Refused(RequestError::AuthFailed))]);
        for (call, password, expected) in [
            (call(5, 6), "old", [true, false]),
            (call(5, 6), "new", [false, true]),
            (call(9, 11), "old", [true, true]),
            (call(11, 12), "old", [false, true]),
        ] {
            let found =
                outcomes.each_ref().map(|outcome| call.check_login(&states, password, outcome).is_ok());
            assert_eq!(found, expected, "{call:?} with {password}");
        }
    }

    #[test]
    fn password_change_revokes_earlier_tokens() {
        let states = states();
        for (call, token, is_valid) in [
            (call(6, 7), "a.5", true),
            (call(9, 11), "a.5", true),
            (call(11, 12), "a.5", false),
            (call(12, 13), "a.11", true),
        ] {
            assert_eq!(call.check_token(&states, token, true).is_ok(), is_valid, "{call:?} with {token}");
        }
    }
}
