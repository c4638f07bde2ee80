//! Logins and password changes in the random walk. No member may accept a token that a password change has
//! revoked.

use super::{Walk, require_equal};
use crate::check::Promise;
use crate::workload::keys::everything;
use detcd_engine::request::{AuthChange, AuthRequest, RangeRequest, Request, RequestError, Secret};
use server_sim::callers::Proof;
use server_sim::log_in::log_in;

const USER: &str = "root";
/// How many of the latest revoked tokens an audit tries.
const AUDITED_MAX: usize = 4;

#[derive(Default)]
pub(super) struct Tokens {
    password: String,
    valid: Vec<String>,
    revoked: Vec<String>,
}

impl Walk {
    /// Adds the user and enables auth. The walk's other requests bypass auth.
    pub(super) async fn enable_auth(&mut self) -> Result<(), String> {
        let password = self.stream.any().to_string();
        for change in [
            AuthChange::UserAdd { name: USER.to_owned(), password: Some(Secret::new(password.clone())) },
            AuthChange::UserGrantRole { user: USER.to_owned(), role: USER.to_owned() },
            AuthChange::Enable,
        ] {
            self.send_valid(0, Request::Auth(AuthRequest::Change(change))).await?;
        }
        self.tokens = Some(Tokens { password, ..Tokens::default() });
        // Wait for all members, because, as in etcd, one that has not enabled auth yet would forward writes
        // without a user.
        self.wait_until_ready().await
    }

    /// Logs in or changes the password.
    pub(super) async fn change_credentials(&mut self) -> Result<(), String> {
        let (place, mut tokens) = (self.any_member(), self.tokens.take().expect("auth is enabled"));
        if tokens.valid.is_empty() || self.stream.happens(300_000) {
            self.wait_for_logs().await;
            let member = self.run.cluster.handle(place).expect("it is present").on_behalf_of(Proof::None);
            let reply = log_in(&member, USER.to_owned(), tokens.password.clone()).await;
            let failed = |error| Promise::Credentials.broken(format!("a login failed: {error}"));
            let (token, other) = (reply.map_err(failed)?.response, self.any_member());
            require_equal("a read with a new token", self.read_with(other, &token).await, Ok(()))?;
            tokens.valid.push(token);
        } else {
            tokens.password = self.stream.any().to_string();
            let password = Secret::new(tokens.password.clone());
            let change = AuthChange::UserChangePassword { name: USER.to_owned(), password };
            self.send_valid(place, Request::Auth(AuthRequest::Change(change))).await?;
            tokens.revoked.append(&mut tokens.valid);
        }
        self.tokens = Some(tokens);
        Ok(())
    }

    /// Checks that a member rejects revoked tokens. It must have applied every password change. It may also
    /// reject valid tokens, because a restart drops them.
    pub(super) async fn audit_tokens(&self, place: usize) -> Result<(), String> {
        for token in self.tokens.iter().flat_map(|tokens| tokens.revoked.iter().rev().take(AUDITED_MAX)) {
            let result = self.read_with(place, token).await;
            if result != Err(RequestError::InvalidAuthToken) {
                let how = format!("with the revoked token {token}, member {place} responded {result:?}");
                return Err(Promise::Credentials.broken(how));
            }
        }
        Ok(())
    }

    async fn read_with(&self, place: usize, token: &str) -> Result<(), RequestError> {
        let member = self.run.cluster.handle(place).expect("it is present");
        let member = member.on_behalf_of(Proof::Token(Secret::new(token.to_owned())));
        member.request(Request::Range(RangeRequest::of(everything())), false).await.map(drop)
    }
}
