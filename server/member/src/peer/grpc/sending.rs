//! The sending side of frame streams. The first message of a stream carries the sender's own address.

use super::control::Lane;
use super::fallback;
use super::frame_writer::{FrameCall, Outbox};
use super::link::{Link, cause};
use super::probe::Prober;
use crate::clock::Clock;
use crate::metrics::PeerMetrics;
use crate::peer::race::first_success;
use std::error::Error;
use std::mem::take;
use std::sync::Arc;
use tonic::Status;
use tonic::transport::Channel;

/// How long a removed member has to read its last frames.
const LAST_FRAMES_MS: u64 = 1000;
/// The delay between two attempts to connect to a member.
const BACKOFF_MS_MIN: u64 = 50;
const BACKOFF_MS_MAX: u64 = 1000;
/// How long a stream to a non-member stays open.
const NON_MEMBER_STREAM_MS: u64 = 10_000;

/// The stream of frames to one member. It reconnects after every failure.
pub(super) struct PeerStream {
    pub(super) prober: Prober,
    /// The member's ID as a metric label.
    pub(super) label: String,
    pub(super) link: Arc<Link>,
    pub(super) urls: Vec<String>,
    pub(super) clock: Arc<dyn Clock>,
    pub(super) metrics: Arc<PeerMetrics>,
    pub(super) messages: Outbox,
    pub(super) control: Lane,
}

/// Why a stream ended.
struct Ended {
    cause: String,
    /// Whether the peer closed or reset the connection, as opposed to rejecting the stream or timing out.
    was_closed: bool,
}

impl Ended {
    fn of(result: Result<(), Status>) -> Ended {
        let Err(status) = result else {
            return Ended { cause: "the peer closed the stream".to_owned(), was_closed: true };
        };
        let cause = cause(&status);
        // A status sent by the peer has no source. Match hyper's keepalive error by text, as it has no public
        // type.
        Ended { was_closed: status.source().is_some() && !cause.contains("timed out"), cause }
    }
}

impl PeerStream {
    /// Runs until the member is removed.
    pub(super) async fn run(mut self) {
        let (inbox, peer) = (self.prober.inbox.clone(), self.prober.peer);
        let (mut backoff_ms, mut was_closed) = (BACKOFF_MS_MIN, false);
        while !self.messages.is_closed() {
            let began = self.clock.now();
            let (address, error) = match self.connect(take(&mut was_closed)).await {
                Ok((index, channel)) => {
                    backoff_ms = BACKOFF_MS_MIN;
                    let url = self.urls[index].clone();
                    let ended = self.stream_to(channel, &url).await;
                    was_closed = ended.was_closed;
                    // Move a URL that timed out or rejected the stream to the end of the list.
                    self.urls.rotate_left(index + usize::from(!was_closed));
                    (url, ended.cause)
                }
                Err(errors) => (self.urls.join(","), errors.join("; ")),
            };
            if !self.messages.is_closed() {
                self.link.down(self.clock.now(), &address, &error);
            }
            if inbox.addresses.subscription(peer).is_none() {
                inbox.unreachable(peer);
            }
            if was_closed {
                // This waits only if the connection was closed as soon as it was opened.
                self.clock.sleep_until(began.plus_ms(BACKOFF_MS_MIN)).await;
            } else {
                self.back_off(backoff_ms).await;
                backoff_ms = (backoff_ms * 2).min(BACKOFF_MS_MAX);
            }
            // Queued messages are stale by now, and Raft sends newer ones.
            for _ in 0..self.messages.clear() {
                self.metrics.not_sent(&self.label);
            }
        }
        self.metrics.forgets(inbox.me, peer);
    }

    /// Waits before reconnecting. A ping from the peer, which has probably restarted, ends the wait early.
    /// Pings are not authenticated, so the minimum backoff still applies.
    async fn back_off(&self, backoff_ms: u64) {
        let now = self.clock.now();
        let pinged = async {
            self.prober.inbox.addresses.next_ping(self.prober.peer).await;
            self.clock.sleep_until(now.plus_ms(BACKOFF_MS_MIN)).await;
        };
        tokio::select! {
            biased;
            () = self.clock.sleep_until(now.plus_ms(backoff_ms)) => {}
            () = pinged => {}
        }
    }

    /// Returns the index of the first URL at which the peer responds. `was_closed` is true if the peer has
    /// just closed the connection to the first URL.
    async fn connect(&self, was_closed: bool) -> Result<(usize, Channel), Vec<String>> {
        let attempt = |index: usize| async move {
            let url = &self.urls[index];
            let connected = match was_closed && index == 0 {
                true => self.prober.redial(url).await,
                false => self.prober.connect(url).await,
            };
            connected
                .map(|channel| (index, channel))
                .map_err(|error| format!("failed to dial {url}: {error}"))
        };
        first_success(&*self.clock, (0..self.urls.len()).map(attempt).collect()).await
    }

    /// Sends until the stream breaks or the member is removed.
    async fn stream_to(&mut self, channel: Channel, url: &str) -> Ended {
        let Prober { inbox, peer, dialer } = &self.prober;
        self.link.set_bulk(dialer.dial_lazily(url).ok_or_else(|| format!("invalid peer URL {url}")));
        let receiving = fallback::receive(channel.clone(), &self.prober, &self.link);
        let (metrics, label) = (Arc::clone(&self.metrics), self.label.clone());
        let sent = move |bytes| metrics.sent(&label, bytes);
        let (writer, batches) = self.messages.open(inbox, sent.clone());
        let mut call = dialer.send_frames(channel, FrameCall::Log, batches);
        let control = self.control.run(&self.prober, url, sent);
        self.metrics.connected(inbox.me, *peer);
        let ended = tokio::select! {
            biased;
            ended = &mut call => Ended::of(ended.map(drop)),
            ended = receiving => Ended::of(ended),
            silence = control => Ended { cause: silence.to_string(), was_closed: false },
            () = writer.ended() => {
                // The peer ends the call once it has read all frames.
                tokio::select! {
                    biased;
                    ended = call => Ended::of(ended.map(drop)),
                    () = self.clock.sleep_until(self.clock.now().plus_ms(LAST_FRAMES_MS)) => Ended::of(Ok(())),
                }
            }
        };
        self.control.close();
        self.metrics.disconnected(inbox.me, *peer);
        ended
    }
}

/// Sends messages to a non-member for a short time. That suffices, because it either becomes a member or
/// needs few messages.
pub(super) async fn stream_to_non_member(
    urls: Vec<String>,
    messages: Outbox,
    prober: Prober,
    clock: Arc<dyn Clock>,
) {
    let inbox = &prober.inbox;
    let telling = async {
        let Some(channel) = prober.connect_any(&urls).await else { return };
        let (writer, batches) = messages.open(inbox, drop);
        tokio::select! {
            biased;
            _ = prober.dialer.send_frames(channel, FrameCall::Log, batches) => {}
            () = writer.ended() => {}
        }
    };
    tokio::select! {
        biased;
        () = inbox.closed() => {}
        () = clock.sleep_until(clock.now().plus_ms(NON_MEMBER_STREAM_MS)) => {}
        () = telling => {}
    }
}
