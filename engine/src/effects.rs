//! The effects that [`Engine::take_effects`](crate::engine::Engine::take_effects) returns for its caller to
//! carry out.
//!
//! The fields of [`Effects`] may be carried out in any order and concurrently. There are two ordering rules:
//! the one in [`Persist`], and the one in [`SnapshotVerdict::Installed`]. If a write or a sync of the log
//! fails, the process must exit and recover from its disk; no input reports that failure.

use crate::ids::{MemberId, PersistId, RequestId};
use crate::membership::Member;
use crate::mvcc::{Listing, ListingBytes, Missing, View};
use crate::peer_message::PeerMessage;
use crate::raft::LogRecord;
use crate::release::TooNew;
use crate::request::{
    CompareOperand, RangeRequest, Reply, RequestError, Response, SortTarget, Txn, TxnOp, TxnResponse,
};
use crate::snapshot::{Checkpoint, OutgoingSnapshot};
use crate::state::TokenChange;
use crate::time::Time;
use crate::txn::{self, Unfinished};

// Re-exported because release b3f1ceb defined it in this module.
pub use crate::watch::WatchEffects;

/// The effects of one loop iteration.
#[derive(Debug, Default, PartialEq)]
pub struct Effects {
    /// Messages to send immediately.
    pub send: Vec<PeerMessage>,
    /// Records to append to the WAL.
    pub persist: Option<Persist>,
    /// Replies to clients.
    pub replies: Vec<(RequestId, Result<Reply, RequestError>)>,
    /// Reads to evaluate and reply to. Their views are immutable, so any thread can evaluate them at any
    /// time.
    pub reads: Vec<Read>,
    /// Responses for watch streams, in order within each stream.
    pub watch: WatchEffects,
    /// A state to write to disk in the background. Report completion with `Input::CheckpointWritten`. At most
    /// one is outstanding.
    pub checkpoint: Option<Checkpoint>,
    /// Snapshots to send in the background to members that lag behind the log. Report the result of each with
    /// `Input::SnapshotSent`.
    pub send_snapshots: Vec<OutgoingSnapshot>,
    /// One verdict for each `Input::SnapshotReceived`, in order.
    pub received: Vec<SnapshotVerdict>,
    /// The senders of rejected messages, with the reasons. Log them with a rate limit.
    pub refused: Vec<(MemberId, String)>,
    /// Set if this member has lost acknowledged entries and can never catch up. The process must exit.
    pub log_lost: Option<LogLost>,
    /// Set if this member's state differs from the cluster's. The process must exit.
    pub diverged: Option<Diverged>,
    /// Set if the cluster requires a newer release. The process must exit.
    pub too_new: Option<TooNew>,
    /// The new membership, if it changed. The transport needs its peer URLs.
    pub members: Option<Vec<Member>>,
    /// This member was removed from the cluster. The process must exit, and never start from this directory
    /// again.
    pub is_removed: bool,
    /// Compactions whose physical work began or ended, in order.
    pub compactions: Vec<CompactionStep>,
    /// Changes to the set of simple tokens, in order.
    pub tokens: Vec<TokenChange>,
    /// Set if a snapshot from the leader replaced the state.
    pub installed: Option<Installed>,
    /// Index and state hash after each entry applied and each snapshot installed, in order; empty unless
    /// `Config::reports_hashes`.
    pub applied: Vec<(u64, u128)>,
    /// `Input::TransferLeadership` has finished or had nothing to do, so the member may stop.
    pub transfer_finished: bool,
    /// Send `Input::Wake` no later than this.
    pub wake_at: Option<Time>,
}

/// This member lacks entries that it acknowledged, which Raft (§5.3) assumes to be durable. The leader never
/// resends them, so the member cannot catch up, and its votes could elect a leader that lacks committed
/// entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "acknowledged entries are missing from this member's WAL: leader {leader} expects entry {acknowledged}, but \
     the WAL {}; the data directory is an older copy, or the disk silently lost the end of \
     the WAL",
    crate::raft::describe_loss(*acknowledged, *last_index)
)]
pub struct LogLost {
    /// The leader whose heartbeat revealed the loss.
    pub leader: MemberId,
    /// The last index that the leader recorded as acknowledged.
    pub acknowledged: u64,
    /// The last index in this member's log.
    pub last_index: u64,
}

/// This member's state differs from that of a majority of the voters, so it would serve wrong data. The cause
/// is its memory, its disk or a bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "this member's state has diverged from the cluster: its hash at entry {index} is {own:032x}, but {have} of \
     {voters} voters have {majority:032x}"
)]
pub struct Diverged {
    /// The index at which the hashes were compared.
    pub index: u64,
    /// This member's hash.
    pub own: u128,
    /// The majority's hash.
    pub majority: u128,
    /// The number of voters that reported `majority`.
    pub have: usize,
    /// The number of voters.
    pub voters: usize,
}

/// The progress of a compaction, which takes effect at once and then removes old versions in slices.
#[derive(Clone, Debug, PartialEq)]
pub enum CompactionStep {
    /// The compaction has taken effect.
    Begun {
        /// The compacted revision.
        revision: i64,
        /// The store before the compaction. Holding it keeps the compacted versions in memory.
        before: View,
    },
    /// The old versions below this revision have been removed.
    Finished(i64),
}

/// A snapshot that replaced the state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Installed {
    /// The last entry in the snapshot.
    pub index: u64,
    /// That entry's term.
    pub term: u64,
    /// The last entry in the replaced state.
    pub applied_before: u64,
}

/// The engine's decision on a received snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SnapshotVerdict {
    /// The snapshot replaces the state, and `persist` in the same effects records this. The file must be
    /// durably renamed to its final name before that write: a member cannot start from a record without its
    /// file, but ignores a file without a record.
    Installed,
    /// The local state is at least as new. Delete the file.
    NotNeeded,
    /// The snapshot was rejected, for the reason in `Effects::refused`. Delete the file.
    Refused,
}

/// Append these records, sync them, send `then_send`, and then report `Input::Persisted(id)`.
///
/// Persists are appended in order of `id`; several may share one fsync. `then_send` must not leave this
/// member before the records are durable (I4): it holds the votes and acknowledgements that peers will count
/// (Raft §5.1).
#[derive(Debug, PartialEq)]
pub struct Persist {
    /// Increases by one with each write.
    pub id: PersistId,
    /// Written as one batch. A crash may leave any prefix of them.
    pub records: Vec<LogRecord>,
    /// To be sent once the records are durable.
    pub then_send: Vec<PeerMessage>,
}

/// One read, ready to be evaluated.
#[derive(Debug, PartialEq)]
pub struct Read {
    /// The request to reply to.
    pub id: RequestId,
    /// The store to read.
    pub view: View,
    /// The range or transaction.
    pub query: ReadQuery,
    /// Raft's term, for the response header.
    pub term: u64,
}

impl Read {
    /// Whether evaluating the read may need stored values. If false, `missing_values` returns `None`. This
    /// check does not access the store.
    #[doc(hidden)]
    pub fn may_read_values(&self) -> bool {
        let sorts = |range: &RangeRequest| range.target == SortTarget::Value;
        match &self.query {
            ReadQuery::Range(range) => sorts(range),
            ReadQuery::Txn(txn) => {
                let mut ops = txn.success.iter().chain(&txn.failure);
                txn.compares.iter().any(|compare| matches!(compare.operand, CompareOperand::Value(_)))
                    || ops.any(|op| matches!(op, TxnOp::Range(range) if sorts(range)))
            }
            ReadQuery::Rest(_) => true,
        }
    }

    /// The values that must be provided to the view before `evaluate`. Call it until it returns `None`.
    #[doc(hidden)]
    pub fn missing_values(&self) -> Option<Missing> {
        self.view.values().missing(match &self.query {
            ReadQuery::Range(range) => self.view.missing_for_range(range),
            ReadQuery::Txn(txn) => txn::missing_for_read(&self.view, txn),
            ReadQuery::Rest(rest) => rest.missing(&self.view),
        })
    }

    /// The memory needed for the records that `evaluate` returns. If `scans` is true, ranges in key order are
    /// scanned later and are not counted.
    #[doc(hidden)]
    pub fn listing_bytes(&self, scans: bool) -> ListingBytes {
        let of_range = |range| self.view.listing_bytes(range, scans);
        match &self.query {
            ReadQuery::Range(range) => of_range(range),
            ReadQuery::Txn(txn) => {
                let ops = txn.success.iter().chain(&txn.failure);
                ops.filter_map(|op| if let TxnOp::Range(range) = op { Some(of_range(range)) } else { None })
                    .sum()
            }
            ReadQuery::Rest(rest) => {
                rest.ranges().into_iter().map(|range| self.view.later_listing_bytes(range, scans)).sum()
            }
        }
    }

    /// Like `evaluate` for a transaction, but leaves ranges in key order to be scanned.
    #[doc(hidden)]
    pub fn list_txn(self) -> Result<TxnResponse<Listing>, RequestError> {
        match self.query {
            ReadQuery::Range(_) => unreachable!("only a Txn has the response of one"),
            ReadQuery::Txn(txn) => txn::list(&self.view, &txn),
            ReadQuery::Rest(rest) => Ok(rest.list(&self.view)),
        }
    }

    /// Evaluates the read. The time that this takes is not bounded.
    ///
    /// # Errors
    /// etcd's errors for the request, such as a compacted revision.
    pub fn evaluate(self) -> Result<Reply, RequestError> {
        let Read { view, query, term, .. } = self;
        let response = match query {
            ReadQuery::Range(range) => Response::Range(view.range(&range)?),
            ReadQuery::Txn(txn) => Response::Txn(txn::evaluate(&view, &txn)?),
            ReadQuery::Rest(rest) => Response::Txn(rest.finish(&view)),
        };
        Ok(Reply { revision: view.revision(), term, response })
    }
}

/// A query that can be evaluated against a view.
#[derive(Clone, Debug, PartialEq)]
pub enum ReadQuery {
    /// A Range.
    Range(RangeRequest),
    /// A read-only transaction.
    Txn(Txn),
    /// The large ranges of a writing transaction. `Read::view` is the store after that transaction.
    Rest(Unfinished),
}
