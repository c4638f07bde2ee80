//! Watch responses, and their sizes for flow control.
//!
//! `WatchResponse` is used all the way from the engine to the client, and only the representation of its
//! events varies. The engine builds the events once and refers to them by index, the server encodes them
//! once, and a client decodes them.

use crate::ids::{StreamId, WatchId};
use crate::mvcc::RecordRef;

/// The responses to send on watch streams.
///
/// An event is in `batches` once, however many watchers receive it, so that the server encodes it once.
#[derive(Debug, Default, PartialEq)]
pub struct WatchEffects {
    /// Event batches, which the responses refer to by index.
    pub batches: Vec<EventBatch>,
    /// The responses, in order within each stream.
    pub responses: Vec<(StreamId, WatchResponse<EventRange>)>,
}

/// The events of one or more whole revisions, shared by all watchers that match exactly these events.
#[derive(Clone, Debug, PartialEq)]
pub struct EventBatch {
    /// In revision order, then in the order of the operations.
    pub events: Vec<Event>,
}

/// One change of one key. It is a delete if the record is a tombstone, and a put otherwise.
#[derive(Clone, Debug, PartialEq)]
pub struct Event {
    /// The version that the change created.
    pub record: RecordRef,
    /// The previous version, if the batch's watchers requested it and it is not compacted.
    pub prev: Option<RecordRef>,
}

/// The overhead per response, excluding its events, as counted by `WatchResponse::size_bytes`.
pub(super) const RESPONSE_BYTES: usize = 64;
/// The overhead per event, excluding its keys and values.
const EVENT_BYTES: usize = 48;

impl Event {
    /// The approximate size on the wire, in bytes.
    pub(super) fn size_bytes(&self) -> usize {
        let size_bytes = |record: &RecordRef| record.key().len() + record.value_bytes();
        EVENT_BYTES + size_bytes(&self.record) + self.prev.as_ref().map_or(0, size_bytes)
    }
}

/// One response on a watch stream (etcd's `WatchResponse`). `E` represents the events. The engine uses
/// `EventRange`, a reference into a batch, and later stages convert it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WatchResponse<E> {
    /// The watcher was created. Its events, if any, follow.
    Created {
        /// The watcher's ID.
        id: WatchId,
        /// The store's revision at its creation.
        revision: i64,
    },
    /// The create request was rejected. etcd sets both `created` and `canceled` in this response, with ID -1.
    Rejected {
        /// The store's revision.
        revision: i64,
        /// The reason for the rejection.
        reason: WatchRefusal,
    },
    /// Events for a watcher.
    Events {
        /// The watcher's ID.
        id: WatchId,
        /// The header revision, which is at least that of every event. It is the store's revision if the
        /// watcher is catching up.
        revision: i64,
        /// The events. Never empty.
        events: E,
        /// More events of the same revision follow in another response.
        fragment: bool,
    },
    /// A progress notification. ID -1 applies to all watchers of the stream.
    Progress {
        /// The watcher's ID, or -1.
        id: WatchId,
        /// All events up to this revision have been sent.
        revision: i64,
    },
    /// The watcher was canceled at the client's request.
    Canceled {
        /// The watcher's ID.
        id: WatchId,
        /// The store's revision.
        revision: i64,
    },
    /// The watcher was canceled because history that it needs was compacted. etcd's header has revision 0
    /// here.
    Compacted {
        /// The watcher's ID.
        id: WatchId,
        /// The oldest revision a watch may start from now.
        compact_revision: i64,
    },
    /// The stream ends with a *no leader* error.
    NoLeader,
}

/// A response's events, as a range of a batch in `WatchEffects::batches`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EventRange {
    /// The index of the batch.
    pub batch: usize,
    /// The index of the first event to send.
    pub first: usize,
    /// The index after the last event to send.
    pub end: usize,
}

/// The reason why a watch was rejected. The messages are etcd's.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WatchRefusal {
    /// The key range is empty.
    #[error("mvcc: watcher range is empty")]
    EmptyRange,
    /// Another watcher of the stream has the requested ID.
    #[error("mvcc: duplicate watch ID provided on the WatchStream")]
    DuplicateId,
    /// The start revision is negative. A compacted start revision yields `WatchResponse::Compacted` instead.
    #[error("etcdserver: mvcc: required revision has been compacted")]
    Compacted,
    /// The caller's token is invalid. This message and the next three are etcd's errors as its clients print
    /// them.
    #[error("rpc error: code = Unauthenticated desc = etcdserver: invalid auth token")]
    InvalidAuthToken,
    /// The caller authenticated before the last change to users, roles or permissions.
    #[error("rpc error: code = InvalidArgument desc = etcdserver: revision of auth store is old")]
    AuthOldRevision,
    /// Auth is enabled, and the caller is anonymous.
    #[error("rpc error: code = InvalidArgument desc = etcdserver: user name is empty")]
    UserEmpty,
    /// The caller lacks read permission for these keys.
    #[error("rpc error: code = PermissionDenied desc = etcdserver: permission denied")]
    PermissionDenied,
}

impl WatchRefusal {
    /// All variants.
    pub const ALL: &[WatchRefusal] = &[
        WatchRefusal::EmptyRange,
        WatchRefusal::DuplicateId,
        WatchRefusal::Compacted,
        WatchRefusal::InvalidAuthToken,
        WatchRefusal::AuthOldRevision,
        WatchRefusal::UserEmpty,
        WatchRefusal::PermissionDenied,
    ];
}

/// The consumer must send `WatchInput::Drained` once it has this many consumed but unreported bytes. Delaying
/// smaller amounts cannot stall a blocked stream: the stream resumes once its outstanding bytes fall to the
/// size of one full response, which exceeds this threshold.
pub const DRAINED_BYTES_DUE: usize = 64 * 1024;

impl<E> WatchResponse<E> {
    /// Converts the response's events to another representation.
    pub fn map_events<T>(self, events_of: impl FnOnce(E) -> T) -> WatchResponse<T> {
        match self {
            WatchResponse::Created { id, revision } => WatchResponse::Created { id, revision },
            WatchResponse::Rejected { revision, reason } => WatchResponse::Rejected { revision, reason },
            WatchResponse::Events { id, revision, events, fragment } => {
                WatchResponse::Events { id, revision, events: events_of(events), fragment }
            }
            WatchResponse::Progress { id, revision } => WatchResponse::Progress { id, revision },
            WatchResponse::Canceled { id, revision } => WatchResponse::Canceled { id, revision },
            WatchResponse::Compacted { id, compact_revision } => {
                WatchResponse::Compacted { id, compact_revision }
            }
            WatchResponse::NoLeader => WatchResponse::NoLeader,
        }
    }
}

impl WatchResponse<EventRange> {
    /// The bytes that this response counts against its stream's flow-control limit, which approximate its
    /// size on the wire. `batches` must be from the same `WatchEffects`. The sender reports exactly this
    /// amount in `WatchInput::Drained` once the transport has accepted the response.
    pub fn size_bytes(&self, batches: &[EventBatch]) -> usize {
        match self {
            WatchResponse::Events { events, .. } => {
                RESPONSE_BYTES + events.of(batches).iter().map(Event::size_bytes).sum::<usize>()
            }
            _ => RESPONSE_BYTES,
        }
    }
}

impl EventRange {
    /// Resolves the range to its events. `batches` must be from the same `WatchEffects` as the response.
    pub fn of(self, batches: &[EventBatch]) -> &[Event] {
        &batches[self.batch].events[self.first..self.end]
    }
}
