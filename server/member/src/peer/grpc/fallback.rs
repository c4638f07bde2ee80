//! Delivers messages to a member that cannot be dialed, for example because it restarted at a new address.
//!
//! On each connection that it dials, a member subscribes to the other member's messages. The other member
//! sends on the subscription only while its own connection to the registered URLs is down. The subscriber
//! must present the incarnation that the cluster has recorded for it, which is the credential of every frame.
//! No address from the network is dialed.
//!
//! A new member has no recorded incarnation, and needs the leader's messages to publish one. The first
//! process that subscribes with its ID is therefore trusted, as are that process's frames. Once the cluster
//! records an incarnation, a subscription from any other incarnation is closed.

use super::link::Link;
use super::parts::{self, Parts};
use super::probe::Prober;
use super::{FRAME_BYTES_MAX, PeerService, QUEUE_MESSAGES, RETRY_MS, UNKNOWN_SUBSCRIBER, fallback_snapshots};
use crate::config::has_started;
use crate::peer::certificates::Certificate;
use crate::peer::pb::fallback_client::FallbackClient;
use crate::peer::pb::fallback_server::Fallback;
use crate::peer::pb::{Frame, SubscribeRequest};
use crate::query::{Query, ask};
use detcd_engine::frame;
use detcd_engine::ids::{Incarnation, MemberId};
use futures_util::StreamExt;
use futures_util::stream::{self, BoxStream};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Channel;
use tonic::{Code, Request, Response, Status};

#[tonic::async_trait]
impl Fallback for PeerService {
    type SubscribeStream = BoxStream<'static, Result<Frame, Status>>;

    async fn subscribe(
        &self,
        request: Request<SubscribeRequest>,
    ) -> Result<Response<Self::SubscribeStream>, Status> {
        self.inbox.check_certificate(&Certificate::of(&request), MemberId(request.get_ref().from))?;
        let (request, inbox) = (request.into_inner(), self.inbox.clone());
        let (cluster, me, from) = (inbox.cluster, inbox.me, MemberId(request.from));
        if (request.cluster, request.to) != (cluster.0, me.0) {
            return Err(Status::failed_precondition(format!(
                "the address belongs to member {me} of cluster {cluster}"
            )));
        }
        let view = ask(&inbox.queries, Query::State)
            .await
            .map_err(|_| Status::unavailable("the member is stopping"))?;
        let incarnation = Incarnation(request.incarnation);
        let is_member = view.members().get(&from).is_some_and(|member| match member.incarnation {
            Some(recorded) => recorded == incarnation,
            None => !has_started(member),
        });
        let (queue, messages) = mpsc::channel(QUEUE_MESSAGES);
        if !is_member || !inbox.addresses.subscribe(from, incarnation, queue) {
            return Err(Status::permission_denied(UNKNOWN_SUBSCRIBER));
        }
        let (metrics, label) = (inbox.metrics.clone(), from.to_string());
        let frames = ReceiverStream::new(messages).flat_map(move |message| {
            let frame = frame::encode(&message, cluster);
            metrics.sent(&label, frame.len());
            stream::iter(parts::split(frame, Vec::new()).map(Ok))
        });
        Ok(Response::new(frames.take_until(async move { inbox.closed().await }).boxed()))
    }
}

/// Delivers the messages that arrive on the subscription, until the connection fails.
pub(super) async fn receive(channel: Channel, prober: &Prober, link: &Link) -> Result<(), Status> {
    let inbox = &prober.inbox;
    let mut client = FallbackClient::new(channel.clone()).max_decoding_message_size(FRAME_BYTES_MAX);
    let request = SubscribeRequest {
        cluster: inbox.cluster.0,
        from: inbox.me.0,
        to: link.peer.0,
        incarnation: inbox.incarnation.0,
    };
    loop {
        match client.subscribe(Request::new(request)).await {
            Ok(response) => {
                link.up(inbox.clock.now());
                inbox.log_established(link.peer);
                let mut frames = response.into_inner();
                let deliver = async {
                    let (mut parts, mut is_checked) = (Parts::default(), false);
                    while let Some(message) = frames.message().await? {
                        // I36: check that this process is not a copy. The peer cannot distinguish a member
                        // that has moved from a copy of an unreachable member.
                        if !std::mem::replace(&mut is_checked, true) {
                            prober.wait_while_copy(&channel).await;
                        }
                        let admit = |start: &_, length| inbox.check_frame_length(start, length);
                        let Some(Frame { frame, .. }) = parts.push(message, admit)? else { continue };
                        let length = frame.len();
                        let message =
                            inbox.decode(frame).map_err(|error| Status::data_loss(error.to_string()))?;
                        if message.from != link.peer {
                            return Err(Status::data_loss(format!(
                                "it sent a frame as member {}",
                                message.from
                            )));
                        }
                        inbox.enqueue(message, length, Vec::new());
                    }
                    Ok::<(), Status>(())
                };
                tokio::select! {
                    biased;
                    ended = deliver => ended?,
                    never = fallback_snapshots::receive(&channel, inbox, request), if !link.peer.is_witness() => match never {},
                }
            }
            // The peer does not know this member or its incarnation, or runs a release without the service.
            Err(status) if matches!(status.code(), Code::PermissionDenied | Code::Unimplemented) => {
                link.up(inbox.clock.now());
            }
            Err(status) => return Err(status),
        }
        inbox.clock.sleep_until(inbox.clock.now().plus_ms(RETRY_MS)).await;
    }
}
