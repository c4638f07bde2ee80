//! The model of the users' passwords and simple tokens.

use detcd_engine::request::{AuthChange, Secret};
use std::collections::BTreeMap;

/// Credentials by user name.
#[derive(Clone, Debug, Default)]
pub(super) struct Credentials(BTreeMap<String, Credential>);

#[derive(Clone, Debug)]
struct Credential {
    password: Option<Secret>,
    /// The lowest log index of a valid token. Tokens from earlier entries are revoked.
    first_index: u64,
}

impl Credentials {
    /// Applies a change in entry `index`, assuming that it succeeds.
    pub(super) fn apply(&mut self, index: u64, change: &AuthChange) {
        match change.clone() {
            AuthChange::UserAdd { name, password } => {
                self.0.insert(name, Credential { password, first_index: index });
            }
            AuthChange::UserChangePassword { name, password } => {
                self.0.insert(name, Credential { password: Some(password), first_index: index });
            }
            AuthChange::UserDelete(name) => drop(self.0.remove(&name)),
            AuthChange::Disable => self.0.values_mut().for_each(|credential| credential.first_index = index),
            _ => {}
        }
    }

    /// Returns the user's password. Simulated members store passwords unhashed.
    pub(super) fn password_of(&self, user: &str) -> Option<&str> {
        std::str::from_utf8(self.0.get(user)?.password.as_ref()?.expose()).ok()
    }

    pub(super) fn accepts_token(&self, user: &str, token: &str) -> bool {
        let index = token.split_once('.').and_then(|(_, index)| index.parse::<u64>().ok());
        self.0.get(user).zip(index).is_some_and(|(credential, index)| index >= credential.first_index)
    }
}
