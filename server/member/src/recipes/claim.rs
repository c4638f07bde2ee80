//! One claim on a lock or leadership, from the client's request to the response.
//!
//! If a client disconnects while waiting, its claim must be removed, or it would block the claims behind it.
//! Each claim therefore runs in its own task until it is granted or withdrawn, even if the RPC is canceled. A
//! claim that cannot be withdrawn because there is no quorum expires with its lease.

use super::queue::{Joined, Queue, QueueEntry};
use super::{Refusal, ask};
use crate::handle::MemberHandle;
use bytes::Bytes;
use detcd_engine::request::{
    LeaseGrantRequest, LeaseGrantResponse, LeaseId, LeaseKeepAlive, LeaseRevoke, Reply, RequestError,
};
use std::convert::Infallible;
use std::future::Future;
use tokio::sync::oneshot;

/// The TTL of the lease granted to a claim that has none, as in etcd.
const SESSION_TTL_SECS: i64 = 60;
/// The number of renewals per TTL, as in etcd's clients.
const RENEWALS_PER_TTL: u64 = 3;
/// The maximum number of attempts to withdraw a claim. Without a quorum, each takes a full request timeout.
const WITHDRAW_ATTEMPTS_MAX: usize = 5;
/// The delay between those attempts.
const WITHDRAW_RETRY_MS: u64 = 1_000;

/// A request for a lock or leadership.
#[derive(Debug)]
pub(super) struct Claim {
    pub(super) name: Bytes,
    /// The claim's lease. If 0, a new lease is granted.
    pub(super) lease: LeaseId,
    /// The value of the claim's key. If the key already exists, `None` leaves its value unchanged.
    pub(super) value: Option<Bytes>,
    /// The error to return if the claim's key is deleted before it reaches the front of the queue.
    pub(super) if_lost: Refusal,
}

/// A claim that has acquired the lock or leadership.
#[derive(Debug)]
pub struct Acquired {
    /// The claim's key in the queue.
    pub key: Bytes,
    /// The key's create revision, which distinguishes this claim from others with the same key.
    pub create_revision: i64,
    /// The client's lease, or the one granted for the claim.
    pub lease: LeaseId,
    /// The revision and term at which the claim was created or found.
    pub joined: Reply<()>,
    /// The revision and term at which the claim was first in the queue.
    pub reached: Reply<()>,
}

/// The lease of a claim.
#[derive(Clone, Copy, Debug)]
enum Session {
    /// The client's lease, which the client renews.
    Given(LeaseId),
    /// A lease granted for this claim, which this member renews while the client waits.
    Granted { lease: LeaseId, ttl_secs: u64 },
}

/// Joins the queue and waits until the claim is first. Dropping the future withdraws the claim.
pub(super) async fn claim(member: &MemberHandle, asked: Claim) -> Result<Acquired, Refusal> {
    let (caller, answer) = oneshot::channel();
    tokio::spawn(acquire_or_withdraw(member.clone(), asked, caller));
    answer.await.unwrap_or(Err(RequestError::Stopped.into()))
}

async fn acquire_or_withdraw(
    member: MemberHandle,
    asked: Claim,
    mut caller: oneshot::Sender<Result<Acquired, Refusal>>,
) {
    let session = match Session::open(&member, asked.lease).await {
        Ok(session) => session,
        // The send fails if the client has disconnected.
        Err(refusal) => return drop(caller.send(Err(refusal.into()))),
    };
    let queue = Queue::of(&asked.name);
    // Not cancelled if the caller disconnects, because the claim may already be in the log.
    let joined = queue.join(&member, session.lease(), asked.value.clone().unwrap_or_default()).await;
    let outcome = match &joined {
        Err(refusal) => Err(Refusal::from(*refusal)),
        Ok(joined) => tokio::select! {
            biased;
            held = session.keep_alive_during(&member, turn(&member, &queue, &asked, session, joined)) => held,
            () = caller.closed() => Err(RequestError::Stopped.into()),
        },
    };
    let refused = match outcome {
        Ok(held) => match caller.send(Ok(held)) {
            Ok(()) => return,
            // The caller has just disconnected. Keep a claim that already existed, because an earlier call
            // returned it.
            Err(_) if joined.as_ref().is_ok_and(|joined| !joined.response.is_new) => return,
            Err(_) => None,
        },
        Err(refusal) => Some((caller, refusal)),
    };
    let place = joined.ok().map(|joined| joined.response.place);
    // Withdraw before responding, so that a client that retries with the same lease creates a new claim.
    let mut try_withdraw = session.try_withdraw(&member, place.as_ref()).await;
    if let Some((caller, refusal)) = refused {
        drop(caller.send(Err(refusal)));
    }
    for _ in 1..WITHDRAW_ATTEMPTS_MAX {
        if try_withdraw {
            return;
        }
        member.clock.sleep_until(member.clock.now().plus_ms(WITHDRAW_RETRY_MS)).await;
        try_withdraw = session.try_withdraw(&member, place.as_ref()).await;
    }
}

/// Waits until a claim is first in the queue. First updates an existing claim that has a different value.
async fn turn(
    member: &MemberHandle,
    queue: &Queue,
    asked: &Claim,
    session: Session,
    joined: &Reply<Joined>,
) -> Result<Acquired, Refusal> {
    let Reply { revision, term, response: Joined { place, value, is_first, .. } } = joined;
    let joined = Reply { revision: *revision, term: *term, response: () };
    if let Some(asked_value) = asked.value.as_ref().filter(|asked| *asked != value) {
        let told = place.put(member, asked_value.clone(), session.lease()).await?;
        told.ok_or(asked.if_lost)?;
    }
    let reached = if *is_first {
        joined.clone()
    } else {
        queue.wait_until_first(member, place).await?.ok_or(asked.if_lost)?
    };
    let QueueEntry { key, create_revision } = place;
    let (key, create_revision) = (key.clone(), *create_revision);
    Ok(Acquired { key, create_revision, lease: session.lease(), joined, reached })
}

impl Session {
    async fn open(member: &MemberHandle, lease: LeaseId) -> Result<Session, RequestError> {
        if lease != LeaseId(0) {
            return Ok(Session::Given(lease));
        }
        let granted = grant(member).await?;
        let ttl_secs = u64::try_from(granted.ttl_secs).expect("a granted TTL is positive");
        Ok(Session::Granted { lease: granted.id, ttl_secs })
    }

    fn lease(self) -> LeaseId {
        match self {
            Session::Given(lease) | Session::Granted { lease, .. } => lease,
        }
    }

    /// Runs `work`, and meanwhile renews a granted lease, because the client does not have its ID yet.
    async fn keep_alive_during<T>(self, member: &MemberHandle, work: impl Future<Output = T>) -> T {
        let Session::Granted { lease, ttl_secs } = self else { return work.await };
        tokio::select! {
            biased;
            done = work => done,
            never = renew(member, lease, ttl_secs) => match never {},
        }
    }

    /// Withdraws the session's claim. Returns `false` if the attempt failed and should be retried.
    async fn try_withdraw(self, member: &MemberHandle, place: Option<&QueueEntry>) -> bool {
        use RequestError as E;
        let left = match (self, place) {
            // Revoking the lease deletes its keys, and also covers a claim whose outcome is unknown.
            (Session::Granted { lease, .. }, _) => ask(member, LeaseRevoke(lease)).await.map(drop),
            (Session::Given(_), Some(place)) => place.leave(member).await.map(drop),
            (Session::Given(_), None) => Ok(()),
        };
        !matches!(
            left,
            Err(E::Timeout | E::TimeoutLeaderFailed | E::TimeoutConnectionLost | E::TooManyRequests)
        )
    }
}

async fn renew(member: &MemberHandle, lease: LeaseId, ttl_secs: u64) -> Infallible {
    loop {
        let pause_ms = ttl_secs * 1_000 / RENEWALS_PER_TTL;
        member.clock.sleep_until(member.clock.now().plus_ms(pause_ms)).await;
        // A failed renewal is retried at the next interval. An expired lease is detected through the claim's
        // key.
        drop(ask(member, LeaseKeepAlive(lease)).await);
    }
}

/// Grants a lease for a client that supplied none, as etcd does.
pub(super) async fn grant(member: &MemberHandle) -> Result<LeaseGrantResponse, RequestError> {
    let asked = LeaseGrantRequest { id: LeaseId(0), ttl_secs: SESSION_TTL_SECS };
    ask(member, asked).await.map(|granted| granted.response)
}
