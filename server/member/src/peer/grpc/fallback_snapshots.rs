//! Snapshots for a member that cannot be dialed. It opens a call on which the roles are reversed: the callee
//! sends the chunks, and the caller acknowledges each. The call belongs to the member's subscription (see
//! `fallback`).

use super::{FRAME_BYTES_MAX, PeerService, RETRY_MS, UNKNOWN_SUBSCRIBER};
use crate::peer::PeerInbox;
use crate::peer::addresses::ChunkQueue;
use crate::peer::certificates::Certificate;
use crate::peer::pb::fallback_snapshots_client::FallbackSnapshotsClient;
use crate::peer::pb::fallback_snapshots_server::FallbackSnapshots;
use crate::peer::pb::{PullRequest, SnapshotAck, SnapshotChunk, SubscribeRequest};
use detcd_engine::ids::{Incarnation, MemberId};
use futures_util::stream::{self, BoxStream, StreamExt};
use std::convert::Infallible;
use std::future::pending;
use tokio::sync::{mpsc, oneshot};
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Channel;
use tonic::{Code, Request, Response, Status, Streaming};

#[doc(hidden)]
#[tonic::async_trait]
impl FallbackSnapshots for PeerService {
    type PullStream = BoxStream<'static, Result<SnapshotChunk, Status>>;

    async fn pull(
        &self,
        request: Request<Streaming<PullRequest>>,
    ) -> Result<Response<Self::PullStream>, Status> {
        let certificate = Certificate::of(&request);
        let (mut requests, inbox) = (request.into_inner(), self.inbox.clone());
        let subscriber = requests.message().await?.and_then(|first| first.subscriber).unwrap_or_default();
        let (from, incarnation) = (MemberId(subscriber.from), Incarnation(subscriber.incarnation));
        inbox.check_certificate(&certificate, from)?;
        let (queue, waiting) = mpsc::channel(1);
        if !inbox.addresses.subscribe_to_chunks(from, incarnation, queue) {
            return Err(Status::permission_denied(UNKNOWN_SUBSCRIBER));
        }
        let unacknowledged: Option<oneshot::Sender<SnapshotAck>> = None;
        let chunks = stream::unfold(
            (requests, waiting, unacknowledged),
            |(mut requests, mut waiting, unacknowledged)| async move {
                if let Some(reply) = unacknowledged {
                    // Ignore a send error: the sender has timed out, and will resend the chunk.
                    _ = reply.send(requests.message().await.ok()??.ack?);
                }
                let (chunk, reply) = waiting.recv().await?;
                Some((Ok(chunk), (requests, waiting, Some(reply))))
            },
        );
        Ok(Response::new(chunks.take_until(async move { inbox.closed().await }).boxed()))
    }
}

/// Sends a chunk to a subscriber, and waits for its acknowledgement.
pub(super) async fn send(queue: ChunkQueue, chunk: SnapshotChunk) -> Result<SnapshotAck, String> {
    let (reply, ack) = oneshot::channel();
    // A failure drops `reply`, which is reported below.
    drop(queue.send((chunk, reply)).await);
    ack.await.map_err(|_| "the peer's connection to this member was closed".to_owned())
}

/// Delivers the chunks that the peer sends, for as long as it is polled.
pub(super) async fn receive(
    channel: &Channel,
    inbox: &PeerInbox,
    subscriber: SubscribeRequest,
) -> Infallible {
    loop {
        if pull(channel, inbox, subscriber).await.is_err_and(|status| status.code() == Code::Unimplemented) {
            // The peer's release lacks this call. Wait until an upgrade closes the connection.
            pending::<()>().await;
        }
        inbox.clock.sleep_until(inbox.clock.now().plus_ms(RETRY_MS)).await;
    }
}

async fn pull(channel: &Channel, inbox: &PeerInbox, subscriber: SubscribeRequest) -> Result<(), Status> {
    let mut client = FallbackSnapshotsClient::new(channel.clone()).max_decoding_message_size(FRAME_BYTES_MAX);
    let (requests, queued) = mpsc::channel(1);
    requests.try_send(PullRequest { subscriber: Some(subscriber), ack: None }).expect("the queue is empty");
    let mut chunks = client.pull(Request::new(ReceiverStream::new(queued))).await?.into_inner();
    while let Some(chunk) = chunks.message().await? {
        let ack = Some(inbox.deliver_chunk(chunk).await);
        if requests.send(PullRequest { subscriber: None, ack }).await.is_err() {
            break;
        }
    }
    Ok(())
}
