//! The inputs of a watch stream.

use crate::ids::WatchId;
use crate::key_range::KeyRange;

/// An input for a watch stream. A stream exists from `Open` to `Close`.
#[derive(Clone, Debug, PartialEq)]
pub enum WatchInput {
    /// Opens the stream.
    Open {
        /// End the stream when there has been no leader for three election timeouts.
        require_leader: bool,
    },
    /// Creates a watcher on the stream.
    Create(WatchCreate),
    /// Cancels a watcher. An unknown ID is ignored, as in etcd.
    Cancel(WatchId),
    /// Requests a progress notification for the whole stream. As in etcd, it is sent only if all watchers are
    /// synced.
    Progress,
    /// Reports that the client has consumed responses, which frees flow-control capacity.
    Drained {
        /// The size of those responses, as counted by `WatchResponse::size_bytes`.
        bytes: usize,
    },
    /// Closes the stream.
    Close,
}

/// etcd's `WatchCreateRequest`, with a parsed range.
#[derive(Clone, Debug, PartialEq)]
pub struct WatchCreate {
    /// The ID chosen by the client, or `None` to assign the next free one.
    pub id: Option<WatchId>,
    /// The keys to watch.
    pub range: KeyRange,
    /// The first revision to send, or 0 for the next change. A negative revision is rejected.
    pub start_revision: i64,
    /// Send periodic progress notifications while there are no events.
    pub progress_notify: bool,
    /// Filter out puts.
    pub no_put: bool,
    /// Filter out deletes.
    pub no_delete: bool,
    /// Include the previous version of the key in each event.
    pub prev_kv: bool,
    /// Allow one revision's events to be split across several responses.
    pub fragment: bool,
}

impl WatchCreate {
    /// A watch of all future changes to `range`, with default options.
    pub fn of(range: KeyRange) -> WatchCreate {
        WatchCreate {
            id: None,
            range,
            start_revision: 0,
            progress_notify: false,
            no_put: false,
            no_delete: false,
            prev_kv: false,
            fragment: false,
        }
    }
}
