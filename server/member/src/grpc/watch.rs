//! The Watch service: each client stream maps to one watch stream in the member.
//!
//! There is no task or channel between the member and the socket. The response stream itself polls both sides, so an
//! event costs one wake-up. Watches continue if the client half-closes the stream.

use super::Service;
use crate::callers::Proof;
use crate::encoded_events::EncodedEvents;
use crate::handle::WatchStream;
use crate::observation::activity::WatchRegistration;
use crate::pb;
use crate::reads::{Events, Items, Outgoing, ReadError, StreamedResponse, revocable};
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
    /// Opens a watch stream, for every transport. An error ends the responses. `address` is the client's, for `detcd ctl top`.
    ///
    /// # Errors
    /// As etcd: codes and texts are `wire::error`'s.
    #[doc(hidden)]
    pub async fn watch_answers(
        &self,
        metadata: &MetadataMap,
        address: String,
        requests: Requests,
    ) -> Result<BoxStream<'static, Result<Outgoing<pb::WatchResponse>, Status>>, Status> {
        let call = self.read_metadata(metadata, true)?;
        // The token is looked up for each watcher, so this waits until the member has heard of it.
        let member = self.handle_for(&call).on_behalf_of(call.proof);
        member.heard_of_caller().await;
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
        Ok(revocable(&self.member.store, responses.boxed(), Items::Messages, false))
    }
}

#[tonic::async_trait]
impl pb::watch_server::Watch for Service {
    type WatchStream = BoxStream<'static, Result<pb::WatchResponse, Status>>;

    /// tonic needs whole messages. detcd's own servers send `watch_answers` in pieces.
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
    /// The client's requests are read first, so that it can cancel however many events come; but after each request one
    /// response that waits is sent. Responses are taken only as fast as the client reads them, so requests of a client
    /// that never reads are soon not read either, and its responses do not accumulate here.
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

    /// Logs a watch that starts beyond the cluster's next revision, as those of clients do that outlive a restore.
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
            // This member may only be behind.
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

/// etcd's words for a client that went away; other faults of the stream are passed on.
fn canceled(error: Status) -> Status {
    match error.code() {
        Code::Cancelled => Status::cancelled("etcdserver: watch canceled"),
        _ => error,
    }
}
