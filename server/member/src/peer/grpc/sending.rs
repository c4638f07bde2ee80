//! The sending side of frame streams. The first message of a stream carries the sender's own address.

use super::control::Lane;
use super::link::{Link, cause};
use super::{Dial, FRAMES_IN_FLIGHT, fallback};
use crate::clock::Clock;
use crate::metrics::PeerMetrics;
use crate::peer::PeerInbox;
use crate::peer::pb::Frame;
use crate::peer::pb::peer_client::PeerClient;
use detcd_engine::frame;
use detcd_engine::ids::MemberId;
use detcd_engine::peer_message::PeerMessage;
use std::mem::take;
use std::pin::pin;
use std::sync::Arc;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Request;
use tonic::transport::Channel;

/// For the last frames to a member that left to be read.
const LAST_FRAMES_MS: u64 = 1000;
/// Between two attempts to connect to a member: at first, and at most.
const BACKOFF_MS: (u64, u64) = (50, 1000);
/// How long a stream to one that is no member stays open.
const STRANGER_MS: u64 = 10_000;

/// The stream of frames to one member, opened again as often as it breaks.
pub(super) struct PeerStream {
    pub(super) member: MemberId,
    /// As metrics name it.
    pub(super) label: String,
    pub(super) link: Arc<Link>,
    pub(super) urls: Vec<String>,
    pub(super) inbox: PeerInbox,
    pub(super) clock: Arc<dyn Clock>,
    pub(super) dialer: Arc<dyn Dial>,
    pub(super) metrics: Arc<PeerMetrics>,
    pub(super) messages: mpsc::Receiver<PeerMessage>,
    pub(super) control: Lane,
}

impl PeerStream {
    /// Until the member has left.
    pub(super) async fn run(mut self) {
        let mut backoff_ms = BACKOFF_MS.0;
        let mut attempt = 0;
        while !self.messages.is_closed() {
            let url = self.urls.get(attempt % self.urls.len().max(1)).cloned().unwrap_or_default();
            attempt += 1;
            let error = match self.dialer.try_dial(&url).await {
                Ok(channel) => {
                    backoff_ms = BACKOFF_MS.0;
                    self.stream_to(channel, &url).await
                }
                Err(error) => format!("failed to dial {url}: {error}"),
            };
            if !self.messages.is_closed() {
                self.link.down(self.clock.now(), &url, &error);
            }
            if self.inbox.addresses.subscription(self.member).is_none() {
                self.inbox.unreachable(self.member);
            }
            self.clock.sleep_until(self.clock.now().plus_ms(backoff_ms)).await;
            backoff_ms = (backoff_ms * 2).min(BACKOFF_MS.1);
            // Messages that waited meanwhile are stale: raft sends newer ones.
            while self.messages.try_recv().is_ok() {
                self.metrics.not_sent(&self.label);
            }
        }
        self.metrics.forgets(self.inbox.me, self.member);
    }

    /// Sends until the stream breaks or the member has left. Returns the cause.
    async fn stream_to(&mut self, channel: Channel, url: &str) -> String {
        let receiving = fallback::receive(channel.clone(), &self.inbox, &self.link);
        let mut client = PeerClient::new(channel);
        let (frames, taken) = mpsc::channel(FRAMES_IN_FLIGHT);
        let mut call = pin!(client.messages(Request::new(ReceiverStream::new(taken))));
        let (messages, metrics, label, inbox) = (&mut self.messages, &self.metrics, &self.label, &self.inbox);
        let control = self.control.run(&*self.dialer, url, inbox, |bytes| metrics.sent(label, bytes));
        metrics.connected(inbox.me, self.member);
        let forward = async move {
            let mut urls = inbox.addresses.own();
            while let Some(message) = messages.recv().await {
                let frame = frame::encode(&message, inbox.cluster());
                let bytes = frame.len();
                if frames.send(Frame { frame: frame.into(), urls: take(&mut urls) }).await.is_err() {
                    metrics.not_sent(label);
                    return;
                }
                metrics.sent(label, bytes);
            }
        };
        let ended = tokio::select! {
            biased;
            ended = &mut call => ended.map(drop),
            ended = receiving => ended,
            never = control => match never {},
            () = forward => {
                // The other side ends the call once it has read all.
                tokio::select! {
                    biased;
                    ended = call => ended.map(drop),
                    () = self.clock.sleep_until(self.clock.now().plus_ms(LAST_FRAMES_MS)) => Ok(()),
                }
            }
        };
        self.control.close();
        self.metrics.disconnected(self.inbox.me, self.member);
        ended.map_or_else(|status| cause(&status), |()| "the peer closed the stream".to_owned())
    }
}

/// Sends what comes to one that is no member, at the first of its URLs where somebody answers. Not for long: either it
/// becomes known as a member, or there is little to say to it.
pub(super) async fn tell_stranger(
    urls: Vec<String>,
    mut messages: mpsc::Receiver<PeerMessage>,
    inbox: PeerInbox,
    clock: Arc<dyn Clock>,
    dialer: Arc<dyn Dial>,
) {
    let telling = async {
        for url in urls {
            let Some(channel) = dialer.dial(&url).await else { continue };
            let (frames, taken) = mpsc::channel(1);
            let mut client = PeerClient::new(channel);
            let call = client.messages(Request::new(ReceiverStream::new(taken)));
            let forward = async {
                let mut urls = inbox.addresses.own();
                while let Some(message) = messages.recv().await {
                    let frame = frame::encode(&message, inbox.cluster()).into();
                    if frames.send(Frame { frame, urls: take(&mut urls) }).await.is_err() {
                        return;
                    }
                }
            };
            tokio::select! {
                biased;
                _ = call => {}
                () = forward => {}
            }
            return;
        }
    };
    tokio::select! {
        biased;
        () = inbox.closed() => {}
        () = clock.sleep_until(clock.now().plus_ms(STRANGER_MS)) => {}
        () = telling => {}
    }
}
