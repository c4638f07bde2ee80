//! A client with a user name. Like etcd's clients, it logs in when a member rejects its token, and repeats
//! the call.

use super::grpc::Services;
use super::{CallMetadata, ClientTransport, Loss, WatchFeed};
use crate::check::auth_history::AuthStates;
use crate::check::credentials::Call;
use crate::check::real_time::is_linearizable;
use crate::check::replicas_agree::ReplicasAgree;
use crate::clock::simulated_now;
use detcd_engine::request::{Reply, Request, RequestError};
use server_sim::clock::BoxFuture;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

/// The maximum number of attempts per call, since auth changes can keep invalidating the token.
const TRIES_MAX: usize = 5;

/// A transport that makes its calls as one user, whose initial password is its name.
#[derive(Clone)]
pub struct AsUser {
    inner: Arc<dyn ClientTransport>,
    user: &'static str,
    /// `None` before the first log-in, and while auth is off.
    token: Arc<Mutex<Option<String>>>,
    logins: Arc<AtomicU64>,
    agreement: Option<ReplicasAgree>,
}

impl AsUser {
    /// Wraps `inner` to make calls as `user`.
    pub fn new(inner: Arc<dyn ClientTransport>, user: &'static str) -> AsUser {
        AsUser { inner, user, token: Arc::default(), logins: Arc::default(), agreement: None }
    }

    /// Takes the user's password from this cluster's log, and checks every login and token against it.
    pub(crate) fn checked_by(self, agreement: ReplicasAgree) -> AsUser {
        AsUser { agreement: Some(agreement), ..self }
    }

    fn token(&self) -> MutexGuard<'_, Option<String>> {
        self.token.lock().expect("no panic while it is held")
    }

    fn with_token(&self, metadata: &CallMetadata) -> CallMetadata {
        CallMetadata { token: self.token().clone(), ..metadata.clone() }
    }

    /// Gets a new token, or none while auth is disabled.
    async fn log_in(&self, member: usize) -> Result<(), Loss> {
        let password = |age: usize| self.passwords().into_iter().nth(age);
        // Every third login tries the previous password first, which must fail.
        if let Some(previous) =
            password(1).filter(|_| self.logins.fetch_add(1, Ordering::Relaxed).is_multiple_of(3))
        {
            drop(self.try_password(member, previous).await);
        }
        let mut tried = password(0);
        let token = loop {
            match self.try_password(member, tried.clone().unwrap_or_else(|| self.user.to_owned())).await {
                Ok(token) => break Some(token),
                Err(Loss::Refused(RequestError::AuthNotEnabled)) => break None,
                Err(Loss::Refused(RequestError::AuthFailed)) if password(0) != tried => tried = password(0),
                // The request that needs the login was not sent, whatever the login's outcome.
                Err(Loss::Unknown) => return Err(Loss::NotDone),
                Err(loss) => return Err(loss),
            }
        };
        *self.token() = token;
        Ok(())
    }

    /// Returns the user's passwords, newest first.
    fn passwords(&self) -> Vec<String> {
        let passwords = |states: &AuthStates| states.passwords_of(self.user);
        self.agreement.as_ref().map(|agreement| agreement.auth().with_states(passwords)).unwrap_or_default()
    }

    async fn try_password(&self, member: usize, password: String) -> Result<String, Loss> {
        let since = simulated_now();
        let outcome = self.inner.log_in_with(member, self.user, password.clone()).await;
        self.check(member, since, |call, states| call.check_login(states, &password, &outcome));
        outcome
    }

    async fn ask_once(
        &self,
        member: usize,
        request: Request,
        metadata: &CallMetadata,
    ) -> Result<Reply, Loss> {
        let (since, metadata) = (simulated_now(), self.with_token(metadata));
        // As in etcd, only requests for keys compare the token's auth revision with the current one.
        let is_current = is_linearizable(&request)
            && matches!(request, Request::Range(_) | Request::Put(_) | Request::DeleteRange(_));
        let reply = self.inner.ask(member, request, metadata.clone()).await?;
        if let Some(token) = metadata.token {
            self.check(member, since, |call, states| call.check_token(states, &token, is_current));
        }
        Ok(reply)
    }

    fn check(
        &self,
        member: usize,
        since: Duration,
        check: impl FnOnce(Call, &AuthStates) -> Result<(), String>,
    ) {
        let call = Call { user: self.user, member, since, until: simulated_now() };
        if let Some(agreement) =
            self.agreement.as_ref().filter(|agreement| agreement.raft().waiver().is_none())
            && let Err(broken) = agreement.auth().with_states(|states| check(call, states))
        {
            panic!("{broken}");
        }
    }
}

impl ClientTransport for AsUser {
    fn members(&self) -> usize {
        self.inner.members()
    }

    fn ask(
        &self,
        member: usize,
        request: Request,
        metadata: CallMetadata,
    ) -> BoxFuture<'static, Result<Reply, Loss>> {
        let me = self.clone();
        Box::pin(async move {
            for _ in 1..TRIES_MAX {
                match me.ask_once(member, request.clone(), &metadata).await {
                    Err(Loss::Refused(
                        RequestError::UserEmpty
                        | RequestError::InvalidAuthToken
                        | RequestError::AuthOldRevision,
                    )) => me.log_in(member).await?,
                    answer => return answer,
                }
            }
            me.ask_once(member, request, &metadata).await
        })
    }

    /// Logs in first, because a stream keeps the token that it was opened with.
    fn watch(&self, member: usize, metadata: CallMetadata) -> BoxFuture<'static, Option<Box<dyn WatchFeed>>> {
        let me = self.clone();
        Box::pin(async move {
            me.log_in(member).await.ok()?;
            me.inner.watch(member, me.with_token(&metadata)).await
        })
    }

    fn services(&self, member: usize, metadata: CallMetadata) -> Option<Services> {
        self.inner.services(member, self.with_token(&metadata))
    }

    fn log_in(&self, member: usize, user: &'static str) -> BoxFuture<'static, Result<String, Loss>> {
        self.inner.log_in(member, user)
    }
}
