//! The Watch service: each client stream maps to one watch stream in the member.
//!
//! There is no task or channel between the member and the socket. The response stream itself polls both
//! sides, so an event costs one wake-up. Watches continue if the client half-closes the stream.

use super::Service;
use crate::callers::Proof;
use crate::encoded_events::EncodedEvents;
use crate::handle::WatchStream;
use crate::observation::activity::WatchRegistration;
use crate::pb;
use crate::reads::{Events, Holdings, Items, Outgoing, ReadError, StreamedResponse, revocable};
use crate::wire::watch;
use detcd_engine::request::Reply;
use detcd_engine::request::Request::MemberList;
use detcd_engine::watch::WatchResponse;
use detcd_engine::watch::{WatchCreate, WatchInput};
use futures_util::stream::{self, BoxStream};
use futures_util::{StreamExt, TryStreamExt};
use tonic::metadata::MetadataMap;
use tonic::{Code, Request, Response, Status, Streaming};

type Requests = BoxStream<'static, Result<pb::WatchRequest, Status>>;

struct OpenStream {
    service: Service,
    member: WatchStream,
    client: Requests,
    address: String,
    client_half_closed: bool,
    _registration: WatchRegistration,
}

impl Service {
    /// Opens a watch stream on any transport. An error ends the stream. `address` is the client's address,
    /// for `detcd ctl top`.
    ///
    /// # Errors
    /// Returns etcd's status codes and messages; see `wire::error`.
    #[doc(hidden)]
    pub async fn watch_answers(
        &self,
        metadata: &MetadataMap,
        address: String,
        requests: Requests,
    ) -> Result<BoxStream<'static, Result<Outgoing<pb::WatchResponse>, Status>>, Status> {
        let call = self.read_metadata(metadata, true)?;
        // The token is looked up for each watcher, so wait until this member has applied the login.
        let member = self.handle_for(&call).on_behalf_of(call.proof);
        member.wait_for_own_token().await;
        let member = member.open_watch(call.require_leader);
        let client = (address.clone(), self.user_name(metadata).unwrap_or_default());
        let open = Box::new(OpenStream {
            service: self.clone(),
            _registration: self.activity().register_watch(member.id(), client),
            member,
            client: requests,
            address,
            client_half_closed: false,
        });
        let responses = stream::try_unfold(open, async |mut open| Ok(Some((open.next().await?, open))));
        Ok(revocable(&self.member.store, responses.boxed(), Items::Messages, Holdings::default()))
    }
}

#[tonic::async_trait]
impl pb::watch_server::Watch for Service {
    type WatchStream = BoxStream<'static, Result<pb::WatchResponse, Status>>;

    /// Builds each response in memory, because tonic cannot send a message incrementally. detcd's own servers
    /// call `watch_answers` and send large responses in chunks.
    async fn watch(
        &self,
        request: Request<Streaming<pb::WatchRequest>>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        let (metadata, _, requests) = request.into_parts();
        let answers = self.watch_answers(&metadata, String::new(), requests.boxed()).await?;
        Ok(Response::new(answers.and_then(Outgoing::into_message).boxed()))
    }
}

impl OpenStream {
    /// The next response.
    ///
    /// Requests have priority, so that a client can cancel a busy watch, but one pending response is sent
    /// after each request. Responses are pulled only as fast as the client reads them. If it never reads, its
    /// requests soon stop being read too, so responses do not accumulate here.
    async fn next(&mut self) -> Result<Outgoing<pb::WatchResponse>, Status> {
        let response = loop {
            tokio::select! {
                biased;
                asked = self.client.next(), if !self.client_half_closed => match asked {
                    Some(request) => {
                        if let Some(input) = watch::watch_request(request.map_err(canceled)?) {
                            self.check_start(&input);
                            self.member.send(input);
                        }
                        if let Some(response) = self.member.try_next() {
                            break response;
                        }
                    }
                    None => self.client_half_closed = true,
                },
                response = self.member.next() => break response,
            }
        };
        Ok(outgoing(&self.service, response?).await?)
    }

    /// Logs a watch that starts beyond the cluster's next revision, which is typical of a client that
    /// outlived a restore.
    fn check_start(&self, input: &WatchInput) {
        let WatchInput::Create(WatchCreate { start_revision, .. }) = *input else { return };
        let member = &self.service.member;
        if start_revision <= member.status().revision.saturating_add(1) {
            return;
        }
        let Some(left_out) = member.diagnostics.future_watches.due(member.clock.now()) else { return };
        let (member, remote_addr) =
            (member.on_behalf_of(Proof::OfTheProcess).for_migration(), self.address.clone());
        tokio::spawn(async move {
            // Confirm with a linearizable read, because this member may just be lagging.
            if let Ok(Reply { revision, .. }) = member.request(MemberList { linearizable: true }, true).await
                && start_revision > revision.saturating_add(1)
            {
                tracing::warn!(
                    start_revision,
                    revision,
                    remote_addr,
                    left_out,
                    "a watch starts at a future revision, and gets no events until then; if this cluster was restored, restart \
                     the client, or restore with --bump-revision and --mark-compacted"
                );
            }
        });
    }
}

async fn outgoing(
    service: &Service,
    response: WatchResponse<Events>,
) -> Result<Outgoing<pb::WatchResponse>, ReadError> {
    let mut large = None;
    let response = response.map_events(|events| match events {
        Events::Encoded(events) => events,
        Events::Large(events) => {
            large = Some(events);
            EncodedEvents::none()
        }
    });
    let message = watch::watch_response(service.headers, service.member.status().term, response)?;
    Ok(match large {
        Some(events) => {
            Outgoing::Streamed(Box::new(Box::pin(StreamedResponse::of_events(&message, events)).await?))
        }
        None => Outgoing::Whole(message),
    })
}

/// Maps a client's cancellation to etcd's message. Other stream errors pass through.
fn canceled(error: Status) -> Status {
    match error.code() {
        Code::Cancelled => Status::cancelled("etcdserver: watch canceled"),
        _ => error,
    }
}
