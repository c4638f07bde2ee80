//! Enables authentication in a new embedded cluster.

use super::{Error, Member};
use crate::passwords::Bcrypt;
use detcd_engine::auth::ROOT;
use detcd_engine::request::{AuthChange, AuthStatus, Call, RequestError};
use detcd_member::callers::Passwords;
use detcd_member::handle::MemberHandle;

/// Creates the root user and enables authentication, unless the data has it enabled already.
pub(super) async fn enable(members: &[Member], password: &str) -> Result<(), Error> {
    for member in members {
        let failed =
            |cause: &dyn std::fmt::Display| member.error(format!("cannot enable authentication: {cause}"));
        let handle = member.handle().ok_or_else(|| failed(&"the member has stopped"))?;
        // The read is linearizable, so each member has applied the change by the time this function returns.
        if call(&handle, AuthStatus).await.map_err(|error| failed(&error))?.enabled {
            continue;
        }
        let bcrypt = Bcrypt::start(member.settings()?.auth.bcrypt_cost).map_err(|error| failed(&error))?;
        create_root(&handle, &bcrypt, password).await.map_err(|error| failed(&error))?;
    }
    Ok(())
}

async fn create_root(member: &MemberHandle, bcrypt: &Bcrypt, password: &str) -> Result<(), RequestError> {
    let (root, hash) = (|| ROOT.to_owned(), bcrypt.hash(password)?);
    match call(member, AuthChange::UserAdd { name: root(), password: Some(hash.clone()) }).await {
        Err(RequestError::UserExists) => {
            call(member, AuthChange::UserChangePassword { name: root(), password: hash }).await?;
        }
        added => added?,
    }
    call(member, AuthChange::UserGrantRole { user: root(), role: root() }).await?;
    call(member, AuthChange::Enable).await
}

async fn call<C: Call>(member: &MemberHandle, call: C) -> Result<C::Response, RequestError> {
    let reply = member.request(call.into_request(), false).await?;
    Ok(C::response(reply.response).expect("a response has the kind of its request"))
}
