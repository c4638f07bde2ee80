//! Lease helpers for `lease keep-alive`, `lock` and `elect`.

use crate::ctl::failure::Failure;
use crate::ctl::session::{Member, Session, Times, is_passing};
use detcd_member::pb::{
    LeaseGrantRequest, LeaseKeepAliveRequest, LeaseKeepAliveResponse, LeaseRevokeRequest,
};
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout_at};
use tonic::Status;

/// What a member says that has no such lease.
const NO_LEASE: &str = "etcdserver: requested lease not found";

/// A new one.
pub(super) async fn grant(session: &mut Session, ttl_secs: i64) -> Result<i64, Failure> {
    let request = LeaseGrantRequest { ttl: ttl_secs, id: 0 };
    let call = async |mut member: Member, request: LeaseGrantRequest| member.lease.lease_grant(request).await;
    Ok(session.ask(Times::Any, request, call).await?.id)
}

/// Its end, with all keys on it, where its time has not ended it before.
pub(super) async fn revoke(session: &mut Session, id: i64) -> Result<(), Failure> {
    let call =
        async |mut member: Member, request: LeaseRevokeRequest| member.lease.lease_revoke(request).await;
    match session.ask(Times::Any, LeaseRevokeRequest { id }, call).await {
        Err(failure) if failure.text != NO_LEASE => Err(failure),
        _ => Ok(()),
    }
}

/// Renews it once.
pub(super) async fn renew(session: &mut Session, id: i64) -> Result<LeaseKeepAliveResponse, Failure> {
    let mut log_ins = 0;
    loop {
        match ask(session.member().await?, id).await {
            Ok(answer) => return Ok(answer),
            Err(status) if session.forgets_token(&status, &mut log_ins) => {}
            Err(status) if is_passing(&status) => session.leave(&status).await,
            Err(status) => return Err(status.into()),
        }
    }
}

async fn ask(mut member: Member, id: i64) -> Result<LeaseKeepAliveResponse, Status> {
    let request = tokio_stream::once(LeaseKeepAliveRequest { id });
    let mut answers = member.lease.lease_keep_alive(request).await?.into_inner();
    answers.message().await?.ok_or_else(|| Status::unavailable("the server closed the stream"))
}

/// Renews it in time, again and again, until it is gone; `told` hears of each answer.
pub(super) async fn keep(
    mut session: Session,
    id: i64,
    mut told: impl FnMut(LeaseKeepAliveResponse) -> Result<(), Failure>,
) -> Result<(), Failure> {
    // How long it lives is only known from the first answer on.
    let (mut ends_at, mut is_known) = (Instant::now() + session.settings.answer_max, false);
    loop {
        let answer = match timeout_at(ends_at, renew(&mut session, id)).await {
            Ok(answer) => answer?,
            Err(_) if is_known => return Ok(()),
            Err(_) => return Err(session.too_late()),
        };
        let Ok(ttl_secs @ 1..) = u64::try_from(answer.ttl) else { return Ok(()) };
        told(answer)?;
        (ends_at, is_known) = (Instant::now() + Duration::from_secs(ttl_secs), true);
        sleep(Duration::from_millis(ttl_secs * 1000 / 3)).await;
    }
}
