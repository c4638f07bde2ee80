//! A second connection to each peer, so that heartbeats, votes, read indexes and keepalives do not wait
//! behind log entries.
//!
//! It is an optimization: while it is not open, these messages use the log connection. Raft tolerates the
//! reordering. The connection also carries the pings, whose round-trip time would otherwise include the wait
//! behind log entries.

use super::frame_writer::{FrameCall, Outbox};
use super::probe::Prober;
use super::{PeerService, QUEUE_MESSAGES, RETRY_MS};
use crate::peer::pb::control_server::Control;
use crate::peer::pb::{Done, Frame};
use detcd_engine::peer_message::{PeerBody, PeerMessage};
use detcd_engine::raft::RaftMessageKind;
use futures_util::stream::{self, BoxStream, StreamExt};
use std::future::pending;
use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::sync::mpsc;
use tonic::transport::Channel;
use tonic::{Code, Request, Response, Status, Streaming};

/// Decides which messages to one peer use the control connection.
#[derive(Debug)]
pub(super) struct Router {
    queue: mpsc::Sender<PeerMessage>,
    is_open: Arc<AtomicBool>,
    /// The commit index in the last append.
    commit: u64,
}

/// Sends the messages that the `Router` assigns to the control connection.
pub(super) struct Lane {
    messages: Outbox,
    is_open: Arc<AtomicBool>,
}

pub(super) fn channel() -> (Router, Lane) {
    let ((queue, messages), is_open) = (mpsc::channel(QUEUE_MESSAGES), Arc::default());
    (
        Router { queue, is_open: Arc::clone(&is_open), commit: 0 },
        Lane { messages: Outbox::new(messages), is_open },
    )
}

impl Router {
    /// Returns the control queue, or `None` if the message must use the log connection. Must be called for
    /// every message.
    pub(super) fn route(&mut self, message: &PeerMessage) -> Option<&mpsc::Sender<PeerMessage>> {
        let is_control = match &message.body {
            PeerBody::Raft(raft) => match raft.kind {
                RaftMessageKind::Append => {
                    self.commit = raft.commit;
                    false
                }
                // Raft sends another append for each heartbeat response. Heartbeats to a follower that lags
                // the quorum therefore use the log connection, which limits the appends to the link's
                // throughput.
                RaftMessageKind::Heartbeat => raft.commit >= self.commit,
                kind => kind == RaftMessageKind::HeartbeatResponse || kind.is_of_an_election(),
            },
            PeerBody::ReadIndex { .. }
            | PeerBody::ReadIndexReply { .. }
            | PeerBody::LeaseRequest { .. }
            | PeerBody::LeaseResponse { .. } => true,
            body => body.is_health(),
        };
        (is_control && self.is_open.load(Ordering::Relaxed)).then_some(&self.queue)
    }
}

impl Lane {
    /// Keeps the control connection open. Returns if the connection stops responding and reconnecting times
    /// out too, which means that the URL no longer reaches the peer. Call `close` after dropping the future.
    pub(super) async fn run(
        &mut self,
        prober: &Prober,
        url: &str,
        sent: impl Fn(usize) + Clone + Send + 'static,
    ) -> io::Error {
        let (inbox, mut went_silent) = (&prober.inbox, false);
        loop {
            let connected = if went_silent { prober.recheck(url).await } else { prober.connect(url).await };
            went_silent = match connected {
                Ok(channel) => {
                    let send = async {
                        let ended = self.send(channel.clone(), prober, sent.clone()).await;
                        if ended.is_err_and(|status| status.code() == Code::Unimplemented) {
                            // The peer's release lacks this service. Wait until an upgrade closes the
                            // connection.
                            pending::<()>().await;
                        }
                    };
                    tokio::select! {
                        biased;
                        () = send => false,
                        error = prober.measure(&channel) => error.kind() == ErrorKind::TimedOut,
                    }
                }
                Err(error) if went_silent && error.kind() == ErrorKind::TimedOut => return error,
                Err(_) => false,
            };
            self.close();
            if !went_silent {
                inbox.clock.sleep_until(inbox.clock.now().plus_ms(RETRY_MS)).await;
            }
        }
    }

    pub(super) fn close(&mut self) {
        self.is_open.store(false, Ordering::Relaxed);
        self.messages.clear();
    }

    async fn send(
        &mut self,
        channel: Channel,
        prober: &Prober,
        sent: impl Fn(usize) + Send + 'static,
    ) -> Result<(), Status> {
        let (writer, batches) = self.messages.open(&prober.inbox, sent);
        let opened = prober.dialer.send_frames(channel, FrameCall::Control, batches).await?;
        let Some(mut responses) = opened else { return Ok(()) };
        self.is_open.store(true, Ordering::Relaxed);
        tokio::select! {
            biased;
            ended = responses.message() => ended.map(drop),
            () = writer.ended() => Ok(()),
        }
    }
}

#[tonic::async_trait]
impl Control for PeerService {
    type OpenStream = BoxStream<'static, Result<Done, Status>>;

    async fn open(&self, request: Request<Streaming<Frame>>) -> Result<Response<Self::OpenStream>, Status> {
        let (service, place) = (self.clone(), self.control_streams.enter());
        let receive = async move { service.receive(request.map(StreamExt::boxed), place).await };
        Ok(Response::new(stream::once(receive).boxed()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::peer::tests::message;
    use RaftMessageKind::{Append, AppendResponse, Heartbeat, HeartbeatResponse, Vote};
    use detcd_engine::raft::RaftMessage;

    #[test]
    fn heartbeats_bypass_log_unless_follower_lags() {
        let (mut router, mut lane) = channel();
        lane.is_open.store(true, Ordering::Relaxed);
        for (kind, commit, is_control) in [
            (Append, 7, false),
            (Heartbeat, 6, false),
            (Heartbeat, 7, true),
            (AppendResponse, 7, false),
            (HeartbeatResponse, 0, true),
            (Vote, 0, true),
        ] {
            let body = PeerBody::Raft(RaftMessage { kind, commit, ..RaftMessage::default() });
            let found = router.route(&PeerMessage { body, ..message(1, 2, 0) });
            assert_eq!(found.is_some(), is_control, "{kind:?} with commit index {commit}");
        }
        lane.close();
        assert!(router.route(&message(1, 2, 0)).is_none());
    }
}
