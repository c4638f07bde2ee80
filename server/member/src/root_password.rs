//! Enables authentication with a root password. Not a stable API.

use crate::callers::Proof;
use crate::handle::MemberHandle;
use crate::log_in::{ask, hashed, verify};
use detcd_engine::auth::ROOT;
use detcd_engine::request::{AuthChange, AuthStatus, RequestError};

/// Creates the root user and role if they are missing, and enables authentication. Safe to repeat after any
/// failure, and to run on several members at once; the first password wins.
///
/// # Errors
/// Fails if the cluster has no quorum, or if another member has enabled authentication meanwhile.
pub async fn enable(member: &MemberHandle, password: &str) -> Result<(), RequestError> {
    let (member, root) = (member.on_behalf_of(Proof::OfTheProcess).for_migration(), || ROOT.to_owned());
    if ask(&member, AuthStatus).await?.response.enabled {
        return Ok(());
    }
    let password = Some(hashed(&member, password.to_owned()).await?);
    for change in [
        AuthChange::UserAdd { name: root(), password },
        AuthChange::RoleAdd(root()),
        AuthChange::UserGrantRole { user: root(), role: root() },
        AuthChange::Enable,
    ] {
        match ask(&member, change).await {
            Ok(_) | Err(RequestError::UserExists | RequestError::RoleExists) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// Whether authentication is enabled, and this is the root user's password.
pub async fn is_in_force(member: &MemberHandle, password: &str) -> bool {
    verify(&member.on_behalf_of(Proof::OfTheProcess).for_migration(), ROOT, password).await
}
