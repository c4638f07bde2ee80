//! Password hashing and login. Only password hashes leave this module.
//!
//! A login is verified against this member's stored hash on a dedicated thread, and is then replicated
//! through Raft so that every member learns the token. If users changed between the two steps, the password
//! may have changed, so it is verified again.

use crate::callers::Callers;
use crate::handle::MemberHandle;
use crate::readers::job_with_result;
use detcd_engine::request::{
    Authenticate, Authenticated, Call, Identity, PasswordOf, Reply, RequestError, Secret,
};
use std::sync::Arc;

/// The maximum number of attempts at a login that races with auth changes.
const ATTEMPTS_MAX: usize = 20;

/// Verifies a user's password and returns a new token.
///
/// # Errors
/// Returns the same errors as etcd for a rejected login.
pub async fn log_in(
    member: &MemberHandle,
    name: String,
    password: String,
) -> Result<Reply<String>, RequestError> {
    let audit = member.callers.audit().map(|audit| (audit, name.clone()));
    let token = token(member, name, password).await;
    match (&token, audit) {
        (Ok(_), Some((audit, name))) => audit.served(&name),
        (Err(refusal), Some((audit, name))) => audit.refused(&name, refusal),
        (_, None) => {}
    }
    token
}

async fn token(member: &MemberHandle, name: String, password: String) -> Result<Reply<String>, RequestError> {
    // A linearizable read, so that a password change acknowledged by another member is visible here.
    ask(member, detcd_engine::request::AuthStatus).await?;
    let password: Arc<str> = Arc::from(password);
    for _ in 0..ATTEMPTS_MAX {
        let known = ask(member, PasswordOf(name.clone())).await?.response;
        let (user, given, hash) = (name.clone(), Arc::clone(&password), known.hash);
        on_password_thread(member, move |callers| callers.check_password(&user, &given, &hash)).await??;
        let letters = member.callers.passwords().token_letters();
        let checked = Authenticate {
            name: name.clone(),
            token: Secret::new(letters.clone()),
            auth_revision: known.auth_revision,
        };
        match ask(member, checked).await {
            Err(RequestError::AuthOldRevision) => {}
            Err(refusal) => return Err(refusal),
            Ok(Reply { revision, term, response: Authenticated { index, auth_revision } }) => {
                let identity = Identity { name, auth_revision };
                let response = member.callers.token(&letters, index, &identity)?;
                return Ok(Reply { revision, term, response });
            }
        }
    }
    Err(RequestError::AuthOldRevision)
}

/// Checks a password without a login, and without counting a failure towards a lockout.
pub(crate) async fn verify(member: &MemberHandle, name: &str, password: &str) -> bool {
    let Ok(known) = ask(member, PasswordOf(name.to_owned())).await else { return false };
    let password = password.to_owned();
    on_password_thread(member, move |callers| callers.passwords().matches(&password, &known.response.hash))
        .await
        == Ok(true)
}

/// Hashes a new password.
///
/// # Errors
/// Fails if the password is too long or the hashing queue is full.
pub(crate) async fn hashed(member: &MemberHandle, password: String) -> Result<Secret, RequestError> {
    on_password_thread(member, move |callers| callers.passwords().hash(&password)).await?
}

/// Runs slow work on a password thread. The work is skipped if the future is dropped before it starts.
async fn on_password_thread<T: Send + 'static>(
    member: &MemberHandle,
    work: impl FnOnce(&Callers) -> T + Send + 'static,
) -> Result<T, RequestError> {
    let callers = Arc::clone(&member.callers);
    let (job, done) = job_with_result(move || work(&callers));
    member.callers.passwords().run(job)?;
    done.await.map_err(|_| RequestError::Stopped)
}

pub(crate) async fn ask<C: Call>(member: &MemberHandle, call: C) -> Result<Reply<C::Response>, RequestError> {
    member.request(call.into_request(), false).await.map(Reply::to::<C>)
}
