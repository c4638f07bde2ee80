//! The client side of the Repair service, which adds this member's credentials and applies timeouts.

use crate::clock::Clock;
use crate::peer::pb::fetch_request::Wanted;
use crate::peer::pb::{FetchRequest, FetchResponse};
use crate::peer::{Fetched, Transport};
use crate::storage::data_dir::Meta;
use detcd_engine::ids::MemberId;
use detcd_engine::membership::Member;
use futures_util::StreamExt;
use std::io;
use std::sync::Arc;

#[derive(Clone, Debug)]
pub(crate) struct Peers {
    pub(crate) transport: Arc<dyn Transport>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) me: Meta,
    pub(crate) election_timeout_ms: u64,
    pub(crate) is_starting: bool,
}

impl Peers {
    pub(crate) fn fetch(&self, peer: &Member, wanted: Wanted) -> Fetched {
        // A witness has no data, so its response could not be valid.
        if peer.id.is_witness() && matches!(wanted, Wanted::Values(_) | Wanted::Entries(_) | Wanted::State(_))
        {
            return futures_util::stream::iter([Err(io::Error::other("it is a witness"))]).boxed();
        }
        let Meta { cluster, member, incarnation, .. } = self.me;
        let request = FetchRequest {
            cluster: cluster.0,
            from: member.0,
            incarnation: incarnation.0,
            wanted: Some(wanted),
        };
        self.transport.fetch(peer, request)
    }

    /// Sends a request that has a single response.
    pub(crate) async fn ask(&self, peer: &Member, wanted: Wanted) -> io::Result<FetchResponse> {
        let response = self.next(&mut self.fetch(peer, wanted), self.response_timeout_ms()).await?;
        let response = response.ok_or_else(|| io::Error::other("the call ended without a response"))?;
        if peer.id.is_witness()
            && response.status.as_ref().is_some_and(|status| !MemberId(status.member).is_witness())
        {
            return Err(io::Error::other("a data member responded at the witness's address"));
        }
        Ok(response)
    }

    pub(crate) async fn next(
        &self,
        responses: &mut Fetched,
        timeout_ms: u64,
    ) -> io::Result<Option<FetchResponse>> {
        let timeout = self.clock.sleep_until(self.clock.now().plus_ms(timeout_ms));
        tokio::select! {
            biased;
            response = responses.next() => response.transpose(),
            () = timeout => Err(io::Error::new(io::ErrorKind::TimedOut, format!("no response within {timeout_ms} ms"))),
        }
    }

    /// Returns the timeout for a response. It is longer for a starting member, which must also connect,
    /// possibly with DNS lookups at both ends.
    pub(super) fn response_timeout_ms(&self) -> u64 {
        self.timeouts_ms(if self.is_starting { 6 } else { 3 })
    }

    /// Returns `count` election timeouts, or `count` seconds if that is longer.
    pub(crate) fn timeouts_ms(&self, count: u64) -> u64 {
        self.election_timeout_ms.max(1000).saturating_mul(count)
    }
}
