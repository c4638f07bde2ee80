//! A client that is somebody, as etcd's clients are: it logs in when a member wants to know who it is, and calls again.

use super::grpc::Services;
use super::{CallMetadata, ClientTransport, Loss, WatchFeed};
use detcd_engine::request::{Reply, Request, RequestError};
use server_sim::clock::BoxFuture;
use std::sync::{Arc, Mutex, MutexGuard};

/// How often a call is sent again, while users change all the time.
const TRIES_MAX: usize = 5;

/// The calls of one user. Its password is its name.
#[derive(Clone)]
pub struct AsUser {
    inner: Arc<dyn ClientTransport>,
    user: &'static str,
    /// `None` before the first log-in, and while auth is off.
    token: Arc<Mutex<Option<String>>>,
}

impl AsUser {
    /// That user, over this transport.
    pub fn new(inner: Arc<dyn ClientTransport>, user: &'static str) -> AsUser {
        AsUser { inner, user, token: Arc::default() }
    }

    fn token(&self) -> MutexGuard<'_, Option<String>> {
        self.token.lock().expect("no panic while it is held")
    }

    fn with_token(&self, metadata: &CallMetadata) -> CallMetadata {
        CallMetadata { token: self.token().clone(), ..metadata.clone() }
    }

    /// From now on calls have a new token; none while auth is off.
    async fn log_in(&self, member: usize) -> Result<(), Loss> {
        let token = match self.inner.log_in(member, self.user).await {
            Ok(token) => Some(token),
            Err(Loss::Refused(RequestError::AuthNotEnabled)) => None,
            // What it wanted to ask was not done, whatever became of the log-in.
            Err(Loss::Unknown) => return Err(Loss::NotDone),
            Err(loss) => return Err(loss),
        };
        *self.token() = token;
        Ok(())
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
                match me.inner.ask(member, request.clone(), me.with_token(&metadata)).await {
                    Err(Loss::Refused(
                        RequestError::UserEmpty
                        | RequestError::InvalidAuthToken
                        | RequestError::AuthOldRevision,
                    )) => me.log_in(member).await?,
                    answer => return answer,
                }
            }
            me.inner.ask(member, request, me.with_token(&metadata)).await
        })
    }

    /// A stream keeps the token that it is opened with: it gets a new one.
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
