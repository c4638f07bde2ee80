//! The FIFO queue of waiters for a lock or leadership: keys under a prefix, ordered by create revision. The
//! layout is etcd's (docs/etcd-notes.md#locks-and-elections), so client-side and server-side recipes share
//! one queue.
//!
//! Each waiter waits only for its predecessor's deletion, so a deletion wakes one waiter. It also checks its
//! own key, which can expire with its lease before it reaches the front.

use super::{ask, refused};
use crate::handle::MemberHandle;
use bytes::Bytes;
use detcd_engine::key_range::KeyRange;
use detcd_engine::request::{
    Compare, CompareOperand, CompareResult, DeleteRangeRequest, LeaseId, PutLease, PutRequest, PutValue,
    RangeRequest, RecordRef, Reply, RequestError, SortOrder, SortTarget, Txn, TxnOp, TxnOpResponse,
    TxnResponse,
};
use detcd_engine::tunable;
use detcd_engine::txn::check;
use detcd_engine::watch::{WatchCreate, WatchInput, WatchResponse};

/// The keys of one lock or election.
#[derive(Debug)]
pub(super) struct Queue {
    prefix: Vec<u8>,
}

/// One claim in a queue.
#[derive(Debug)]
pub(super) struct QueueEntry {
    pub(super) key: Bytes,
    /// The key's create revision. A key that was deleted and created again is a different claim.
    pub(super) create_revision: i64,
}

/// A claim that was created or already existed. A lease has at most one in each queue.
#[derive(Debug)]
pub(super) struct Joined {
    pub(super) place: QueueEntry,
    pub(super) value: Bytes,
    /// Whether this call created the claim.
    pub(super) is_new: bool,
    /// Whether the claim is at the front of the queue.
    pub(super) is_first: bool,
}

impl Queue {
    pub(super) fn of(name: &[u8]) -> Queue {
        Queue { prefix: [name, b"/"].concat() }
    }

    /// Every key that begins with the prefix.
    pub(super) fn range(&self) -> KeyRange {
        let mut end = self.prefix.clone();
        // Increment the prefix's trailing slash.
        *end.last_mut().expect("a prefix has a slash") += 1;
        KeyRange::Span { start: self.prefix.clone().into(), end: end.into() }
    }

    fn key(&self, lease: LeaseId) -> Bytes {
        let sign = if lease.0 < 0 { "-" } else { "" };
        [self.prefix.as_slice(), format!("{sign}{:x}", lease.0.unsigned_abs()).as_bytes()].concat().into()
    }

    /// The request for the first key in the queue.
    pub(super) fn first(&self) -> RangeRequest {
        let (order, target) = (SortOrder::Ascend, SortTarget::Create);
        RangeRequest { order, target, limit: 1, ..RangeRequest::of(self.range()) }
    }

    /// The request for the key just ahead of `place`.
    fn before(&self, place: &QueueEntry) -> RangeRequest {
        let (order, target) = (SortOrder::Descend, SortTarget::Create);
        let max_create_revision = place.create_revision - 1;
        assert!(max_create_revision > 0, "nothing is created at revision 1, and 0 bounds nothing");
        RangeRequest { order, target, limit: 1, max_create_revision, ..RangeRequest::of(self.range()) }
    }

    /// Appends a claim for `lease` to the queue, unless the lease already has one.
    pub(super) async fn join(
        &self,
        member: &MemberHandle,
        lease: LeaseId,
        value: Bytes,
    ) -> Result<Reply<Joined>, RequestError> {
        let key = self.key(lease);
        let reads = [RangeRequest::of(KeyRange::One(key.clone())), self.first()].map(TxnOp::Range);
        let txn = Txn {
            compares: vec![is_created_at(&key, 0)],
            success: [put(&key, value, lease)].into_iter().chain(reads.clone()).collect(),
            failure: reads.into(),
        };
        let Reply { revision, term, response } = transact(member, txn).await?;
        let is_new = response.succeeded;
        let [own, first] = found(response).map(|record| record.expect("the key exists or was put"));
        let place = QueueEntry { key, create_revision: own.create_revision() };
        let is_first = first.create_revision() == place.create_revision;
        let value = Bytes::copy_from_slice(own.value());
        Ok(Reply { revision, term, response: Joined { place, value, is_new, is_first } })
    }

    /// Waits until `place` is first in the queue. Returns `None` if its key has been deleted. One read checks
    /// both, so a claim that no longer exists is never granted.
    pub(super) async fn wait_until_first(
        &self,
        member: &MemberHandle,
        place: &QueueEntry,
    ) -> Result<Option<Reply<()>>, RequestError> {
        loop {
            let own = RangeRequest::of(KeyRange::One(place.key.clone()));
            let reads = [own, self.before(place)].map(TxnOp::Range).into();
            let read = Txn { compares: Vec::new(), success: reads, failure: Vec::new() };
            let Reply { revision, term, response } = transact(member, read).await?;
            let [own, before] = found(response);
            if own.is_none_or(|own| own.create_revision() != place.create_revision) {
                return Ok(None);
            }
            let Some(before) = before else { return Ok(Some(Reply { revision, term, response: () })) };
            let before = Bytes::copy_from_slice(before.key());
            // On real threads, the key can be deleted before the watch exists. The simulator needs a pause.
            let pause_ms: u64 = tunable!(WaiterPreemptionMs, 0);
            if pause_ms > 0 {
                member.clock.sleep_until(member.clock.now().plus_ms(pause_ms)).await;
            }
            wait_for_deletion(member, [place.key.clone(), before], revision + 1).await?;
        }
    }
}

impl QueueEntry {
    /// Updates the claim's value. Returns `None` if its key has been deleted.
    pub(super) async fn put(
        &self,
        member: &MemberHandle,
        value: Bytes,
        lease: LeaseId,
    ) -> Result<Option<Reply<()>>, RequestError> {
        let Reply { revision, term, response } =
            self.apply_if_present(member, put(&self.key, value, lease)).await?;
        Ok(response.succeeded.then_some(Reply { revision, term, response: () }))
    }

    /// Withdraws the claim. Does nothing if its key has already been deleted.
    pub(super) async fn leave(&self, member: &MemberHandle) -> Result<Reply<()>, RequestError> {
        let delete = DeleteRangeRequest { range: KeyRange::One(self.key.clone()), prev_kv: false };
        let Reply { revision, term, .. } = self.apply_if_present(member, TxnOp::DeleteRange(delete)).await?;
        Ok(Reply { revision, term, response: () })
    }

    async fn apply_if_present(
        &self,
        member: &MemberHandle,
        op: TxnOp,
    ) -> Result<Reply<TxnResponse>, RequestError> {
        if self.key.is_empty() {
            return Err(RequestError::EmptyKey);
        }
        let compares = vec![is_created_at(&self.key, self.create_revision)];
        transact(member, Txn { compares, success: vec![op], failure: Vec::new() }).await
    }
}

fn is_created_at(key: &Bytes, revision: i64) -> Compare {
    Compare {
        range: KeyRange::One(key.clone()),
        result: CompareResult::Equal,
        operand: CompareOperand::Create(revision),
    }
}

fn put(key: &Bytes, value: Bytes, lease: LeaseId) -> TxnOp {
    let (value, lease) = (PutValue::Set(value), PutLease::Set(lease));
    TxnOp::Put(PutRequest { key: key.clone(), value, lease, prev_kv: false })
}

async fn transact(member: &MemberHandle, txn: Txn) -> Result<Reply<TxnResponse>, RequestError> {
    ask(member, check(txn, usize::MAX)?).await
}

/// The first key of each of a transaction's two ranges.
fn found(response: TxnResponse) -> [Option<RecordRef>; 2] {
    let ranges = response.responses.into_iter().filter_map(|response| match response {
        TxnOpResponse::Range { response, .. } => Some(response.kvs.into_iter().next()),
        _ => None,
    });
    let ranges: Vec<Option<RecordRef>> = ranges.collect();
    ranges.try_into().expect("both branches have two ranges")
}

/// Waits until one of these keys is deleted at `revision` or later. Also returns if the history in which that
/// may have happened has been compacted.
async fn wait_for_deletion(
    member: &MemberHandle,
    keys: [Bytes; 2],
    revision: i64,
) -> Result<(), RequestError> {
    let mut watch = member.open_watch(false);
    for key in keys {
        watch.send(WatchInput::Create(WatchCreate {
            id: None,
            range: KeyRange::One(key),
            start_revision: revision,
            progress_notify: false,
            no_put: true,
            no_delete: false,
            prev_kv: false,
            fragment: false,
        }));
    }
    loop {
        match watch.recv().await {
            Some(WatchResponse::Events { .. } | WatchResponse::Compacted { .. }) => return Ok(()),
            Some(WatchResponse::Rejected { reason, .. }) => return Err(refused(reason)),
            Some(_) => {}
            None => return Err(RequestError::Stopped),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_names_match_etcd() {
        let queue = Queue::of(b"name");
        assert_eq!(queue.key(LeaseId(0x7f1)), "name/7f1");
        assert_eq!(queue.key(LeaseId(-1)), "name/-1");
        assert_eq!(queue.key(LeaseId(i64::MIN)), "name/-8000000000000000");
        let range = KeyRange::Span { start: Bytes::from_static(b"name/"), end: Bytes::from_static(b"name0") };
        assert_eq!(queue.range(), range);
        assert_eq!(Queue::of(b"").range().start(), b"/");
    }
}
