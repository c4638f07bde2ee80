//! Password hashing and login. Only password hashes leave this module.
//!
//! A login is verified against this member's stored hash on a dedicated thread, and is then replicated through Raft so
//! that every member learns the token. If users changed between the two steps, the password may have changed, so it is
//! verified again.

use crate::callers::Callers;
use crate::handle::MemberHandle;
use crate::readers::answering;
use detcd_engine::request::{
    Authenticate, Authenticated, Call, Identity, PasswordOf, Reply, RequestError, Secret,
};
use std::sync::Arc;

/// How often a log-in is begun again while users change.
const TRIES_MAX: usize = 20;

/// The token of a user with this password.
///
/// # Errors
/// As etcd refuses a log-in.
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
    // Whoever was told of a password elsewhere is let in here: what was acknowledged before is known.
    ask(member, detcd_engine::request::AuthStatus).await?;
    let password: Arc<str> = Arc::from(password);
    for _ in 0..TRIES_MAX {
        let known = ask(member, PasswordOf(name.clone())).await?.response;
        let (user, given, hash) = (name.clone(), Arc::clone(&password), known.hash);
        on_a_thread(member, move |callers| callers.check_password(&user, &given, &hash)).await??;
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
    on_a_thread(member, move |callers| callers.passwords().matches(&password, &known.response.hash)).await
        == Ok(true)
}

/// The hash of a new password.
///
/// # Errors
/// It is too long, or too many are hashed at once.
pub(crate) async fn hashed(member: &MemberHandle, password: String) -> Result<Secret, RequestError> {
    on_a_thread(member, move |callers| callers.passwords().hash(&password)).await?
}

/// Runs what takes long. Where the caller has left it is not begun.
async fn on_a_thread<T: Send + 'static>(
    member: &MemberHandle,
    work: impl FnOnce(&Callers) -> T + Send + 'static,
) -> Result<T, RequestError> {
    let callers = Arc::clone(&member.callers);
    let (job, done) = answering(move || work(&callers));
    member.callers.passwords().run(job)?;
    done.await.map_err(|_| RequestError::Stopped)
}

pub(crate) async fn ask<C: Call>(member: &MemberHandle, call: C) -> Result<Reply<C::Response>, RequestError> {
    member.request(call.into_request(), false).await.map(Reply::to::<C>)
}
