//! Stops a drained etcd, and watches every member until detcd has its addresses.

use super::members::{self, Member};
use super::operator;
use super::steps::{Drained, RETRY_INTERVAL, Steps, auth_changed, fenced_revision};
use crate::migrate::gate::Claim;
use crate::migrate::verify::auth_status;
use crate::remote::cluster::{Cluster, Endpoints, ZERO};
use crate::remote::error::{At, Error};
use detcd_member::pb::watch_request::RequestUnion;
use detcd_member::pb::{WatchCreateRequest, WatchRequest, WatchResponse};
use futures_util::future::{select_all, try_join_all};
use futures_util::{StreamExt, stream};
use std::time::Duration;
use tokio::time::sleep;
use tonic::Streaming;

/// Between two checks that a member is still fenced.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

impl Steps<'_> {
    /// A stopping etcd frees its addresses before it ends its streams, on which it still renews leases. So a stream of ours
    /// must end on every member. It also shows a write that is acknowledged between two checks of the fence.
    pub(super) async fn stop_source(&mut self, claim: Claim) -> Result<(), Error> {
        // Clients wait at a bound address. Patroni can demote its primary at once if every address refuses it.
        if self.options.binds_during_stop {
            let hold = async |member: &Member| members::hold(&member.cluster, claim.gate.attempt).await;
            self.holds = try_join_all(self.reviewed().target.all.iter().map(hold)).await?;
        }
        let (members, next) = (&self.reviewed().source.all, self.drained().revision + 1);
        let streams = try_join_all(members.iter().map(|member| watch_from(&member.cluster, next))).await?;
        let command = self.options.stop_command.as_ref().expect("it was reviewed");
        let run = async {
            operator::run("--stop-command", command).await?;
            self.waits_for("a member of the source is still running".to_owned());
            Ok(())
        };
        let end = async |(mut stream, member): (Streaming<WatchResponse>, &Member)| {
            while let Ok(Some(response)) = stream.message().await {
                if !response.events.is_empty() {
                    return Err(moved_on(member));
                }
            }
            Ok(())
        };
        let ended = try_join_all(streams.into_iter().zip(members).map(end));
        self.while_drained(claim, async { tokio::try_join!(run, ended) }).await.map(drop)
    }

    /// Always asks again, because a member that has restarted since `stop_source` has released its addresses.
    pub(super) async fn take_addresses(&mut self, claim: Claim) -> Result<(), Error> {
        let take = async |member: &Member| {
            let mut stream = members::hold(&member.cluster, claim.gate.attempt).await?;
            loop {
                match members::next_result(&mut stream, &member.cluster).await? {
                    error if error.is_empty() => return Ok::<_, Error>(stream),
                    error => self.waits_for(format!("member {} of the target: {error}", member.listed.name)),
                }
            }
        };
        let taken = try_join_all(self.reviewed().target.all.iter().map(take));
        self.holds = self.while_drained(claim, taken).await?;
        Ok(())
    }

    /// Fails as soon as any member of the source has left its drained state.
    async fn while_drained<T>(
        &self,
        claim: Claim,
        work: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        let watch = |member| Box::pin(watch_member(self.source, member, claim, self.drained()));
        tokio::select! {
            biased;
            (error, ..) = select_all(self.reviewed().source.all.iter().map(watch)) => Err(error),
            result = work => result,
        }
    }
}

/// Reconnects, because a service manager may restart the member.
async fn watch_member(source: &Endpoints, member: &Member, claim: Claim, drained: Drained) -> Error {
    let mut connection = member.cluster.clone();
    loop {
        let check = async {
            if fenced_revision(&connection, claim).await? != drained.revision {
                return Err(moved_on(member));
            }
            match auth_status(&connection).await? == drained.auth {
                true => Ok(()),
                false => Err(auth_changed()),
            }
        };
        match check.await {
            Err(error @ Error::Fatal(_)) => return error,
            Ok(()) => sleep(CHECK_INTERVAL).await,
            Err(_) => {
                sleep(RETRY_INTERVAL).await;
                connection = source.connect_to(&member.cluster.url).await.unwrap_or(connection);
            }
        }
    }
}

fn moved_on(member: &Member) -> Error {
    Error::Fatal(format!(
        "member {} of the source has taken a write despite its fence; suspend any job that disarms alarms",
        member.listed.name
    ))
}

/// A watch of all keys that the member has accepted.
async fn watch_from(member: &Cluster, start_revision: i64) -> Result<Streaming<WatchResponse>, Error> {
    let create = WatchCreateRequest { key: ZERO, range_end: ZERO, start_revision, ..Default::default() };
    let create = WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
    let mut responses =
        member.watch().watch(stream::iter([create]).chain(stream::pending())).await.at(member.name)?;
    match responses.message().await.map_err(|status| Error::of(member.name, &status))? {
        Some(response) if !response.canceled && response.events.is_empty() => Ok(responses),
        response => {
            let reason = response.map(|response| response.cancel_reason).unwrap_or_default();
            Err(Error::Fatal(format!("cannot watch {}: {reason}", member.url)))
        }
    }
}
