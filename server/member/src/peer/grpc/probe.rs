//! Pings between members. A ping proves that a connection reaches the expected member, and measures the
//! round-trip time. A ping between two members involves neither the main loop nor the disk.

use super::link::cause;
use super::{Dial, FRAME_BYTES_MAX, PeerService};
use crate::clock::{Stopwatch, next_multiple};
use crate::peer::PeerInbox;
use crate::peer::pb::probe_client::ProbeClient;
use crate::peer::pb::probe_server::Probe;
use crate::peer::pb::{PingRequest, PingResponse};
use crate::peer::race::first_success;
use crate::query::{Query, ask};
use detcd_engine::frame::FrameError;
use detcd_engine::ids::{ClusterId, MemberId};
use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::time::Duration;
use tonic::transport::Channel;
use tonic::{Code, Request, Response, Status};
use tracing::warn;

const PING_INTERVAL_MS: u64 = 1000;
/// Padding that makes a ping larger than an Ethernet frame. A path with a wrong MTU carries heartbeats but no
/// entries, and must be detected as down.
const PADDING: &[u8] = &[0; 2048];
/// The interval, in pings, between padded pings. The first ping of a connection is padded too.
const PADDED_EVERY: u64 = 4;
/// The delays between the redials after a peer closed its connection. An exiting process closes its sockets
/// one by one, so its listener and its subscription can outlast the connection.
const REDIAL_DELAYS_MS: [u64; 5] = [10, 10, 20, 40, 80];
/// Connection errors that prove that no process is listening at a URL. After any other error, a process may
/// be running behind a partition.
const VACANT_URL: [ErrorKind; 2] = [ErrorKind::ConnectionRefused, ErrorKind::NotFound];

const IS_SECOND_PROCESS: &str = "another process with this member's identity responds at its peer URLs";
const IS_UNCHECKED: &str = "the peer has not said what it last saw at this member's peer URLs; asking again";
const HAS_BRANCHED: &str = "another copy of this data directory has run at this member's peer URLs since the copy was \
     made, so this one takes no part; see docs/disaster-recovery.md#volumes-and-disk-images";
const MAY_BE_PARTITIONED: &str = "this member's peer URLs are silent, and a process there could form a quorum with the voters that \
     this one cannot reach, so it takes no part; start those voters, or make the URLs reach this process";

#[doc(hidden)]
#[tonic::async_trait]
impl Probe for PeerService {
    async fn ping(&self, request: Request<PingRequest>) -> Result<Response<PingResponse>, Status> {
        let (request, inbox) = (request.into_inner(), &self.inbox);
        let (cluster, from, to) = (ClusterId(request.cluster), MemberId(request.from), MemberId(request.to));
        let mismatch = if cluster != inbox.cluster {
            FrameError::Cluster { expected: inbox.cluster, found: cluster, from }
        } else if to != inbox.me {
            FrameError::Addressee { expected: inbox.me, found: to, from }
        } else if inbox.messages.is_closed() {
            return Err(Status::unavailable("the member is stopping"));
        } else {
            if let Some(progress) = request.progress.filter(|progress| inbox.identity.is_own(*progress))
                && ask(&inbox.queries, Query::Indexes)
                    .await
                    .is_ok_and(|(_, last)| last < progress.applied_index)
            {
                inbox.identity.note_outdated();
            }
            let (process, sighting) = (Some(inbox.identity.process), inbox.addresses.pinged_by(from));
            return Ok(Response::new(PingResponse {
                padding: request.padding,
                joins_parts: true,
                process,
                sighting,
            }));
        };
        inbox.log_rejection(&mismatch);
        Err(Status::failed_precondition(mismatch.to_string()))
    }
}

/// Opens and checks connections to one peer.
pub(super) struct Prober {
    pub(super) peer: MemberId,
    pub(super) inbox: PeerInbox,
    pub(super) dialer: Arc<dyn Dial>,
}

impl Prober {
    /// Dials and pings. A TCP handshake proves little, because the kernel completes it for a frozen process.
    pub(super) async fn connect(&self, url: &str) -> io::Result<Channel> {
        // Use the setup timeout, because the peer may resolve the names in this member's certificate before
        // it responds.
        self.connect_expecting(url, self.dialer.setup_timeout()).await
    }

    /// Like `connect`, with a shorter timeout, for a URL that has just stopped responding.
    pub(super) async fn recheck(&self, url: &str) -> io::Result<Channel> {
        self.connect_expecting(url, self.dialer.response_timeout()).await
    }

    async fn connect_expecting(&self, url: &str, response_timeout: Duration) -> io::Result<Channel> {
        let channel = self.dialer.open(url).await?;
        self.ping(&channel, PADDING, response_timeout).await?;
        Ok(channel)
    }

    /// Connects to the first of the URLs at which the peer responds.
    pub(super) async fn connect_any(&self, urls: &[String]) -> Option<Channel> {
        first_success(&*self.inbox.clock, urls.iter().map(|url| self.connect(url)).collect()).await.ok()
    }

    /// Reconnects to a URL whose connection the peer has just closed. `ConnectionRefused` indicates that its
    /// process has exited.
    pub(super) async fn redial(&self, url: &str) -> io::Result<Channel> {
        let (Prober { inbox, peer, .. }, mut delays_ms) = (self, REDIAL_DELAYS_MS.into_iter());
        loop {
            let error = match self.connect(url).await {
                Ok(channel) => return Ok(channel),
                Err(error) => error,
            };
            if error.kind() == ErrorKind::ConnectionRefused && inbox.addresses.subscription(*peer).is_none() {
                inbox.connection_refused(*peer);
                warn!(remote_peer_id = %peer, address = url, "peer closed its connection and refused a new one");
                return Err(error);
            }
            match delays_ms.next().filter(|_| error.kind() != ErrorKind::TimedOut) {
                Some(delay_ms) => inbox.clock.sleep_until(inbox.clock.now().plus_ms(delay_ms)).await,
                None => return Err(error),
            }
        }
    }

    /// Records round-trip times until a ping fails.
    pub(super) async fn measure(&self, channel: &Channel) -> io::Error {
        let (clock, mut count, mut earlier_pings) = (&self.inbox.clock, 0, None);
        loop {
            count += 1;
            let padding = if count % PADDED_EVERY == 0 { PADDING } else { &[] };
            let sent = Stopwatch::start();
            match self.ping(channel, padding, self.dialer.response_timeout()).await {
                Ok(PingResponse { sighting, .. }) => {
                    self.inbox.metrics.round_trips(self.peer).observe(sent.elapsed().as_secs_f64());
                    // I36: ignore the peer's earlier pings, which may have reached a previous run of this
                    // member.
                    if let Some(seen) = sighting
                        && seen.answered_ping > *earlier_pings.get_or_insert(seen.sent_pings)
                        && seen
                            .process
                            .is_some_and(|process| self.inbox.identity.shares_identity_with(process))
                    {
                        // Tell the other process how far this one has got, if it can be reached.
                        drop(self.ping_own_urls().await);
                        self.inbox.identity.yields_to(seen.process);
                    }
                }
                Err(error) => return error,
            }
            clock.sleep_until(next_multiple(clock.now(), PING_INTERVAL_MS)).await;
        }
    }

    /// I36: pings this member's own URLs until this process responds there. If the member has moved, its old
    /// host can boot while no peer is running to notice that.
    pub(super) async fn watch_own_urls(self) {
        let PeerInbox { identity, clock, .. } = &self.inbox;
        loop {
            let process = self.ping_own_urls().await.ok().and_then(|response| response.process);
            if process == Some(identity.process) || identity.yields_to(process) {
                return;
            }
            clock.sleep_until(clock.now().plus_ms(PING_INTERVAL_MS)).await;
        }
    }

    /// I36: waits as long as this process may be a duplicate of another one, because a duplicate must not use
    /// the fallback connection on `channel`. It does not exit here, because the original may be either
    /// partitioned or permanently gone.
    pub(super) async fn wait_while_copy(&self, channel: &Channel) {
        let (clock, mut logged) = (&self.inbox.clock, None);
        while let Some(doubt) = self.doubt(channel).await {
            if logged.replace(doubt) != Some(doubt) {
                warn!(remote_peer_id = %self.peer, "{doubt}");
            }
            clock.sleep_until(clock.now().plus_ms(PING_INTERVAL_MS)).await;
        }
    }

    /// Returns the reason to suspect that another process is voting as this member, if there is one.
    async fn doubt(&self, channel: &Channel) -> Option<&'static str> {
        let PeerInbox { identity, addresses, .. } = &self.inbox;
        let is_vacant = match self.ping_own_urls().await {
            Ok(registered) => return identity.yields_to(registered.process).then_some(IS_SECOND_PROCESS),
            Err(errors) => errors.iter().all(|error| VACANT_URL.contains(&error.kind())),
        };
        let Ok(response) = self.ping(channel, &[], self.dialer.response_timeout()).await else {
            return Some(IS_UNCHECKED);
        };
        // A peer that has seen no process there proves nothing, because it may have started behind the
        // partition.
        if response
            .sighting
            .and_then(|seen| seen.process)
            .is_some_and(|seen| identity.has_branched_from(seen))
        {
            return Some(HAS_BRANCHED);
        }
        (!is_vacant && addresses.unreached_voters_are_quorum()).then_some(MAY_BE_PARTITIONED)
    }

    async fn ping_own_urls(&self) -> Result<PingResponse, Vec<io::Error>> {
        let (inbox, timeout) = (&self.inbox, self.dialer.response_timeout());
        let own = Prober { peer: inbox.me, inbox: inbox.clone(), dialer: Arc::clone(&self.dialer) };
        let (own, urls) = (&own, inbox.addresses.own());
        let ping = |url: String| async move { own.ping(&own.dialer.open(&url).await?, &[], timeout).await };
        let deadline = inbox.clock.now().plus_ms(u64::try_from(timeout.as_millis()).unwrap_or(u64::MAX));
        tokio::select! {
            biased;
            response = first_success(&*inbox.clock, urls.into_iter().map(ping).collect()) => response,
            () = inbox.clock.sleep_until(deadline) => Err(vec![ErrorKind::TimedOut.into()]),
        }
    }

    async fn ping(
        &self,
        channel: &Channel,
        padding: &'static [u8],
        timeout: Duration,
    ) -> io::Result<PingResponse> {
        let inbox = &self.inbox;
        let number = inbox.addresses.count_ping(self.peer);
        let indexes =
            if self.peer == inbox.me { ask(&inbox.queries, Query::Indexes).await.ok() } else { None };
        let request = PingRequest {
            progress: indexes.map(|(applied, _)| inbox.identity.progress(applied)),
            cluster: inbox.cluster.0,
            from: inbox.me.0,
            to: self.peer.0,
            padding: padding.into(),
        };
        let deadline = inbox.clock.now().plus_ms(u64::try_from(timeout.as_millis()).unwrap_or(u64::MAX));
        let mut client = ProbeClient::new(channel.clone());
        tokio::select! {
            biased;
            response = client.ping(Request::new(request)) => match response {
                // An older release returns `Unimplemented`, which still completes a round trip.
                Err(status) if status.code() != Code::Unimplemented => Err(io::Error::other(cause(&status))),
                response => {
                    let response = response.map(Response::into_inner).unwrap_or_default();
                    inbox.addresses.set_frame_limit(self.peer, (!response.joins_parts).then_some(FRAME_BYTES_MAX));
                    inbox.addresses.note_ping_response(self.peer, number, response.process);
                    Ok(response)
                }
            },
            () = inbox.clock.sleep_until(deadline) => Err(io::Error::new(
                ErrorKind::TimedOut,
                format!("no response to an HTTP/2 request within {timeout:?}; check that the peer runs, and the MTU of the path"),
            )),
        }
    }
}
