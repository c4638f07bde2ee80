//! Validation that needs no store: list sizes at every nesting level, and keys written twice on one path.

use crate::command::TXN_DEPTH_MAX;
use crate::key_range::KeyRange;
use crate::request::{RequestError, Txn, TxnOp};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Excluded, Included, Unbounded};

/// Validates a transaction like etcd's `checkTxnRequest` and `checkIntervals`, and returns it.
///
/// Each of its three lists may have `ops_max` elements. The limit of a nested transaction is its parent's
/// limit minus the length of the parent's longest list.
///
/// # Errors
/// `TooManyOps` if a limit is exceeded. `DuplicateKey` if one path puts a key twice, or puts a key inside a
/// bounded range that it deletes. Deleting a key twice is allowed. Both branches of a nested transaction may
/// put the same key, because only one of them runs.
pub fn check(txn: Txn, ops_max: usize) -> Result<Txn, RequestError> {
    check_sizes(&txn, ops_max, 0)?;
    for branch in [&txn.success, &txn.failure] {
        if may_overlap(branch) {
            writes_of(branch)?;
        }
    }
    Ok(txn)
}

/// A fast pre-check for overlapping writes. Returns false if the branch deletes nothing and puts distinct
/// keys. One sort is cheaper than merging the keys of every nesting level.
fn may_overlap(branch: &[TxnOp]) -> bool {
    let mut keys = Vec::new();
    if !collect_puts(branch, &mut keys) {
        return true;
    }
    keys.sort_unstable();
    keys.windows(2).any(|pair| pair[0] == pair[1])
}

/// Collects the keys of all puts, including nested ones. Stops and returns false at the first delete.
fn collect_puts<'a>(ops: &'a [TxnOp], keys: &mut Vec<&'a [u8]>) -> bool {
    ops.iter().all(|op| match op {
        TxnOp::Put(put) => {
            keys.push(&put.key);
            true
        }
        TxnOp::Txn(nested) => collect_puts(&nested.success, keys) && collect_puts(&nested.failure, keys),
        TxnOp::Range(_) => true,
        TxnOp::DeleteRange(_) => false,
    })
}

fn check_sizes(txn: &Txn, ops_max: usize, depth: usize) -> Result<(), RequestError> {
    let longest = txn.compares.len().max(txn.success.len()).max(txn.failure.len());
    if longest > ops_max || depth > TXN_DEPTH_MAX {
        return Err(RequestError::TooManyOps);
    }
    for op in txn.success.iter().chain(&txn.failure) {
        if let TxnOp::Txn(nested) = op {
            check_sizes(nested, ops_max - longest, depth + 1)?;
        }
    }
    Ok(())
}

/// The keys that a branch may write, over all paths through its nested transactions.
#[derive(Default)]
struct Writes {
    puts: BTreeSet<Bytes>,
    deletes: Spans,
}

fn writes_of(ops: &[TxnOp]) -> Result<Writes, RequestError> {
    let mut all = Writes::default();
    // Collect this level's deletes first, so that the puts of its nested transactions are checked against
    // them.
    for op in ops {
        if let TxnOp::DeleteRange(delete) = op {
            all.deletes.add(&delete.range);
        }
    }
    for op in ops {
        if let TxnOp::Txn(nested) = op {
            all.add_nested(nested)?;
        }
    }
    for op in ops {
        if let TxnOp::Put(put) = op {
            all.add_put(put.key.clone())?;
        }
    }
    Ok(all)
}

impl Writes {
    fn add_nested(&mut self, nested: &Txn) -> Result<(), RequestError> {
        let success = writes_of(&nested.success)?;
        let failure = writes_of(&nested.failure)?;
        // Only one branch runs, so a key in both counts as one put.
        let puts = union(success.puts, failure.puts);
        if self.deletes.contains_any(&puts) {
            return Err(RequestError::DuplicateKey);
        }
        let apart = self.puts.len() + puts.len();
        self.puts = union(std::mem::take(&mut self.puts), puts);
        if self.puts.len() < apart {
            return Err(RequestError::DuplicateKey);
        }
        self.deletes.add_all(success.deletes);
        self.deletes.add_all(failure.deletes);
        Ok(())
    }

    fn add_put(&mut self, key: Bytes) -> Result<(), RequestError> {
        let is_alone = !self.deletes.contains(&key) && self.puts.insert(key);
        if is_alone { Ok(()) } else { Err(RequestError::DuplicateKey) }
    }
}

/// Merges the smaller set into the larger. A key moves only when its set doubles, however deep the nesting
/// is.
fn union(one: BTreeSet<Bytes>, other: BTreeSet<Bytes>) -> BTreeSet<Bytes> {
    let (mut more, fewer) = if one.len() < other.len() { (other, one) } else { (one, other) };
    more.extend(fewer);
    more
}

/// Disjoint half-open key intervals.
#[derive(Default)]
struct Spans {
    by_start: BTreeMap<Bytes, Bytes>,
}

impl Spans {
    fn add(&mut self, range: &KeyRange) {
        match range {
            KeyRange::One(key) => {
                let mut end = key.to_vec();
                end.push(0);
                self.add_span(key.clone(), Bytes::from(end));
            }
            KeyRange::Span { start, end } if start < end => self.add_span(start.clone(), end.clone()),
            KeyRange::Span { .. } => {}
            // etcd's check treats the zero byte that means "no end" as an ordinary key, which sorts first. An
            // open-ended delete therefore conflicts with no put.
            KeyRange::From(_) => {}
        }
    }

    /// Merges the smaller set into the larger, like `union`.
    fn add_all(&mut self, mut other: Spans) {
        if self.by_start.len() < other.by_start.len() {
            std::mem::swap(self, &mut other);
        }
        for (start, end) in other.by_start {
            self.add_span(start, end);
        }
    }

    /// Adds a span and merges it with those that it overlaps or touches, so that `contains` has only one
    /// candidate.
    fn add_span(&mut self, mut start: Bytes, mut end: Bytes) {
        while let Some((first, last)) = self.touching(&start, &end) {
            self.by_start.remove(&first);
            start = start.min(first);
            end = end.max(last);
        }
        self.by_start.insert(start, end);
    }

    fn touching(&self, start: &Bytes, end: &Bytes) -> Option<(Bytes, Bytes)> {
        let (first, last) = self.by_start.range(..=end.clone()).next_back()?;
        (start <= last).then(|| (first.clone(), last.clone()))
    }

    fn contains(&self, key: &Bytes) -> bool {
        let candidate = self.by_start.range::<Bytes, _>((Unbounded, Included(key))).next_back();
        candidate.is_some_and(|(_, end)| key < end)
    }

    /// Whether any of the keys is in any span. Iterates over the smaller of the two sets.
    fn contains_any(&self, keys: &BTreeSet<Bytes>) -> bool {
        if keys.len() < self.by_start.len() {
            return keys.iter().any(|key| self.contains(key));
        }
        self.by_start
            .iter()
            .any(|(start, end)| keys.range::<Bytes, _>((Included(start), Excluded(end))).next().is_some())
    }
}
