//! The client side of a watch stream.

use super::{MemberHandle, Origin};
use crate::audit;
use crate::callers::{Callers, HeldToken, Proof};
use crate::encoded_events::EncodedEvents;
use crate::metrics::RequestMetrics;
use crate::reads::{Events, QueuedEvents, ReadError, event_count};
use detcd_engine::engine::Status;
use detcd_engine::ids::StreamId;
use detcd_engine::request::{Caller, RequestError};
use detcd_engine::tunable;
use detcd_engine::watch::{DRAINED_BYTES_DUE, WatchCreate, WatchInput, WatchResponse};
use futures_util::FutureExt;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use tokio::sync::{mpsc, watch};

/// A response in a stream's queue.
#[derive(Debug)]
pub(crate) struct QueuedResponse {
    pub(crate) response: WatchResponse<QueuedEvents>,
    /// The size as the engine counts it, which is 0 for large events until they are measured.
    pub(crate) size_bytes: usize,
    /// Set if the response must be split into one response per revision. Holds the revision of each event in
    /// the batch, and the position of the next event.
    ///
    /// etcd sends one response per revision to a synced watcher, and clients rely on it. The stream does the
    /// splitting, so that the main loop queues only one response per iteration.
    pub(crate) revisions: Option<(Arc<[i64]>, usize)>,
}

impl QueuedResponse {
    /// Splits off the events of the first revision, unless it is the only one. The events must be ready.
    fn split_first_revision(&mut self) -> Option<WatchResponse<QueuedEvents>> {
        let (revisions, next) = self.revisions.as_mut()?;
        let WatchResponse::Events { id, revision: last, events: QueuedEvents::Ready(events), .. } =
            &mut self.response
        else {
            return None;
        };
        let revision = Some(revisions[*next]).filter(|revision| revision < last)?;
        let count = revisions[*next..].partition_point(|later| *later == revision);
        *next += count;
        let events = QueuedEvents::Ready(events.split_to(count));
        Some(WatchResponse::Events { id: *id, revision, events, fragment: false })
    }
}

/// A watch stream's message to the main loop.
#[derive(Debug)]
pub(crate) enum WatchCall {
    /// The stream was opened.
    Open { require_leader: bool, responses: mpsc::UnboundedSender<Box<QueuedResponse>> },
    /// Creates a watcher.
    Create { caller: Result<Caller, RequestError>, create: WatchCreate, origin: Origin },
    /// The stream was dropped, after requesting this many watchers.
    Close { watchers: usize },
    /// Any other input.
    Input(WatchInput),
}

/// A watch stream. Sending an input never blocks, and responses arrive in order. Dropping it closes the
/// stream.
#[derive(Debug)]
pub struct WatchStream {
    id: StreamId,
    watches: mpsc::UnboundedSender<(StreamId, WatchCall)>,
    /// The response queue, which the engine's per-stream limit bounds. Responses are boxed because the
    /// channel allocates 32 slots at a time.
    responses: mpsc::UnboundedReceiver<Box<QueuedResponse>>,
    /// The next response, while its events are being loaded. Later responses wait behind it.
    front: Option<QueuedResponse>,
    /// The bytes that the client has received, but that are not yet reported to the engine.
    drained_bytes: usize,
    creates: AtomicUsize,
    metrics: Arc<RequestMetrics>,
    callers: Arc<Callers>,
    /// The client's credentials, which are checked again for each watcher.
    proof: Proof,
    _token: Option<HeldToken>,
    origin: Origin,
    status: watch::Receiver<Status>,
}

impl WatchStream {
    pub(crate) fn id(&self) -> StreamId {
        self.id
    }

    /// Sends an input to the engine.
    pub fn send(&self, input: WatchInput) {
        self.call(match input {
            WatchInput::Create(create) => {
                self.creates.fetch_add(1, Ordering::Relaxed);
                // Read the status before looking up the token (see `callers`).
                let status = self.status.borrow().clone();
                let caller = self.callers.caller(&self.proof, &status);
                WatchCall::Create { caller, create, origin: self.origin }
            }
            input => WatchCall::Input(input),
        });
    }

    /// The next response, or `None` when the member stops or cannot read an event.
    ///
    /// The freed queue space is reported to the engine in batches: with many streams, waking the main loop
    /// for each response would cost more than the event.
    pub async fn recv(&mut self) -> Option<WatchResponse<EncodedEvents>> {
        self.prepare_front().await.ok()?;
        if let Some(QueuedResponse { response, .. }) = &mut self.front
            && let WatchResponse::Events { events: QueuedEvents::Ready(events), .. } = response
            && let Events::Large(large) = events
        {
            *events = Events::Encoded(unless_stopped(&self.watches, large.encode()).await.ok()?);
        }
        Some(self.take_front().map_events(|events| match events {
            Events::Encoded(events) => events,
            Events::Large(_) => unreachable!("they were encoded above"),
        }))
    }

    /// Like `recv`, but leaves large events for the caller to stream. Cancel-safe.
    pub(crate) async fn next(&mut self) -> Result<WatchResponse<Events>, ReadError> {
        self.prepare_front().await?;
        Ok(self.take_front())
    }

    /// The result of `next`, if it is ready.
    pub(crate) fn try_next(&mut self) -> Option<Result<WatchResponse<Events>, ReadError>> {
        if self.front.is_none() {
            self.front = Some(*self.responses.try_recv().ok()?);
        }
        self.next().now_or_never()
    }

    async fn prepare_front(&mut self) -> Result<(), ReadError> {
        if self.front.is_none() {
            self.front = Some(*self.responses.recv().await.ok_or(RequestError::Stopped)?);
        }
        if let Some(QueuedResponse { response: WatchResponse::Events { events, .. }, size_bytes, .. }) =
            &mut self.front
            && let QueuedEvents::Lazy { events: lazy, .. } = events
        {
            // Await a clone, so that this function is cancel-safe.
            let prepared = unless_stopped(&self.watches, lazy.clone()).await?;
            if let Events::Large(large) = &prepared {
                *size_bytes = large.size_bytes;
            }
            *events = QueuedEvents::Ready(prepared);
        }
        Ok(())
    }

    fn take_front(&mut self) -> WatchResponse<Events> {
        let (response, bytes) = match self.front.as_mut().and_then(QueuedResponse::split_first_revision) {
            Some(first) => (first, 0),
            None => self
                .front
                .take()
                .map(|front| (front.response, front.size_bytes))
                .expect("the front response was prepared"),
        };
        self.taken(&response, bytes);
        response.map_events(|events| match events {
            QueuedEvents::Ready(events) => events,
            QueuedEvents::Lazy { .. } => unreachable!("they were prepared"),
        })
    }

    fn taken(&mut self, response: &WatchResponse<QueuedEvents>, bytes: usize) {
        if let WatchResponse::Rejected { reason, .. } = response
            && let Some(audit) = self.callers.audit()
            && audit::is_watch_auth_error(reason)
        {
            let asker = self.callers.caller(&self.proof, &self.status.borrow());
            audit.refused(asker.as_ref().map_or("", audit::name), reason);
        }
        self.metrics.events_taken(event_count(response), true);
        self.drained_bytes += bytes;
        if self.drained_bytes >= tunable!(WatchDrainedBytes, DRAINED_BYTES_DUE) {
            let bytes = std::mem::take(&mut self.drained_bytes);
            self.send(WatchInput::Drained { bytes });
        }
    }

    fn call(&self, call: WatchCall) {
        // Ignore errors, because a member that stops closes the stream from its side.
        drop(self.watches.send((self.id, call)));
    }
}

/// Awaits `load` unless the member stops first, because the disk of a stopped member may never respond.
async fn unless_stopped<T>(
    watches: &mpsc::UnboundedSender<(StreamId, WatchCall)>,
    load: impl Future<Output = Result<T, ReadError>>,
) -> Result<T, ReadError> {
    tokio::select! {
        biased;
        loaded = load => loaded,
        () = watches.closed() => Err(RequestError::Stopped.into()),
    }
}

impl Drop for WatchStream {
    fn drop(&mut self) {
        self.call(WatchCall::Close { watchers: self.creates.load(Ordering::Relaxed) });
        self.responses.close();
        while let Some(QueuedResponse { response, .. }) =
            self.front.take().or_else(|| self.responses.try_recv().ok().map(|queued| *queued))
        {
            self.metrics.events_taken(event_count(&response), false);
        }
    }
}

impl MemberHandle {
    /// Opens a watch stream.
    pub fn open_watch(&self, require_leader: bool) -> WatchStream {
        let id = StreamId(self.streams.fetch_add(1, Ordering::Relaxed));
        let (sender, responses) = mpsc::unbounded_channel();
        let (callers, proof) = (Arc::clone(&self.callers), self.proof.clone());
        let (watches, status) = (self.watches.clone(), self.status.clone());
        let metrics = Arc::clone(&self.metrics.requests);
        let stream = WatchStream {
            id,
            watches,
            responses,
            front: None,
            drained_bytes: 0,
            creates: AtomicUsize::new(0),
            metrics,
            _token: callers.hold(&proof),
            callers,
            proof,
            origin: self.origin,
            status,
        };
        stream.call(WatchCall::Open { require_leader, responses: sender });
        stream
    }
}
