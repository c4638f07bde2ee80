//! Evaluates compares that are too costly for apply. The leader then proposes the transaction with their
//! results.
//!
//! The work is done in slices, outside the main loop. Writes continue meanwhile, so the result for an older
//! view must be brought up to date, which requires rechecking only the keys that have changed since.

use super::compare::{
    COMPARE_LOOKS, COMPARE_LOOKS_MAX, Path, holds_for, holds_if_absent, looks, looks_per_key, ordering,
};
use super::decided::{decided, needs_swap};
use crate::key_range::KeyRange;
use crate::mvcc::{Missing, Need, Provided, RecordRef, View};
use crate::request::{Compare, Txn, TxnOp};
use bytes::Bytes;

/// The work limit of one slice, in key visits. A slice takes a few milliseconds.
const SLICE_LOOKS: u64 = 100_000;
/// The maximum size of the values loaded between two slices.
const SLICE_VALUE_BYTES: usize = 4 * 1024 * 1024;
/// The memory overhead per loaded value.
const VALUE_OVERHEAD_BYTES: usize = 256;

/// Whether the compares could exceed `COMPARE_LOOKS_MAX` at apply. Without a view, any range compare could.
pub(crate) fn is_costly(txn: &Txn, view: Option<&View>) -> bool {
    looks_max(txn, view) > tunable!(AppliedCompareLooks, COMPARE_LOOKS_MAX)
}

fn looks_max(txn: &Txn, view: Option<&View>) -> u64 {
    let of_compare = |compare: &Compare| {
        let keys = match (&compare.range, view) {
            (KeyRange::One(_), _) => 1,
            // Allow for the range growing before the transaction is applied.
            (range, Some(view)) => 2 * view.live_count(range) + 64,
            (_, None) => u64::MAX,
        };
        keys.saturating_mul(looks_per_key(compare, usize::MAX)).saturating_add(COMPARE_LOOKS)
    };
    let nested = nested(&txn.success).chain(nested(&txn.failure)).map(|txn| looks_max(txn, view));
    txn.compares.iter().map(of_compare).chain(nested).fold(0, u64::saturating_add)
}

fn nested(ops: &[TxnOp]) -> impl Iterator<Item = &Txn> {
    ops.iter().filter_map(|op| if let TxnOp::Txn(txn) = op { Some(txn) } else { None })
}

/// The incremental evaluation of one transaction's compares.
#[derive(Debug)]
pub struct Evaluation {
    txn: Txn,
    view: View,
    progress: Progress,
    /// The result for `view`.
    path: Option<Path>,
}

/// The progress within one transaction. The lists grow as the evaluation advances.
#[derive(Debug, Default)]
struct Progress {
    compares: Vec<Checked>,
    /// The progress of the nested transactions, in the failure branch and in the success branch.
    nested: [Vec<Progress>; 2],
}

/// The progress of one compare: at `revision`, it held for all keys before `stop`.
#[derive(Debug)]
struct Checked {
    revision: i64,
    stop: Stop,
}

#[derive(Debug)]
enum Stop {
    Unchecked(Bytes),
    Failed(Bytes),
    End,
}

impl Stop {
    fn key(&self) -> Option<&Bytes> {
        match self {
            Stop::Unchecked(key) | Stop::Failed(key) => Some(key),
            Stop::End => None,
        }
    }

    fn is_after(&self, key: &[u8]) -> bool {
        self.key().is_none_or(|stop| key < &stop[..])
    }
}

impl Checked {
    fn nothing(compare: &Compare, view: &View) -> Checked {
        Checked {
            revision: view.revision(),
            stop: Stop::Unchecked(Bytes::copy_from_slice(compare.range.start())),
        }
    }
}

impl Evaluation {
    pub(crate) fn new(txn: Txn, view: View) -> Evaluation {
        Evaluation { txn, view, progress: Progress::default(), path: None }
    }

    /// Evaluates one slice. Returns the values that must be provided before the next.
    pub fn advance(&mut self) -> Option<Missing> {
        let looks_left = tunable!(CompareSliceLooks, SLICE_LOOKS);
        let mut slice = Slice { view: &self.view, looks_left, missing: Vec::new(), missing_bytes: 0 };
        self.path = slice.path(&self.txn, &mut self.progress).filter(|_| slice.missing.is_empty());
        self.view.values.missing(slice.missing)
    }

    /// Provides the values for the next slice, and drops those of the previous one.
    pub fn provide(&mut self, provided: Provided) {
        self.view.values.trim_provided(0);
        self.view.provide(provided);
    }

    pub(crate) fn is_done(&self) -> bool {
        self.path.is_some()
    }

    /// Switches to a later view of the same store, and evaluates one more slice. If that finishes the
    /// evaluation, returns a transaction with cheap compares that has the same effect on this view (see
    /// `decided`).
    pub(crate) fn decide_at(&mut self, view: &View, may_swap: bool) -> Option<Txn> {
        assert!(view.revision() >= self.view.revision(), "{view:?} is older than {:?}", self.view);
        if view.revision() > self.view.revision() {
            self.view = view.clone();
            self.advance();
        }
        Some(decided(&self.txn, self.path.as_ref()?, may_swap))
    }

    /// Whether the evaluation is done, and apply would reject its result without swapped branches.
    pub(crate) fn needs_swap(&self) -> bool {
        self.path.as_ref().is_some_and(needs_swap)
    }

    /// The transaction as the client sent it.
    pub(crate) fn txn(&self) -> &Txn {
        &self.txn
    }
}

/// One slice of an evaluation. Its methods return `None` when its budget runs out, and assume that a compare
/// holds for a value that is not loaded.
struct Slice<'a> {
    view: &'a View,
    looks_left: u64,
    missing: Vec<Need>,
    missing_bytes: usize,
}

impl Slice<'_> {
    fn is_exhausted(&self) -> bool {
        self.looks_left == 0 || self.missing_bytes >= SLICE_VALUE_BYTES
    }

    fn path(&mut self, txn: &Txn, progress: &mut Progress) -> Option<Path> {
        let mut succeeded = true;
        for (at, compare) in txn.compares.iter().enumerate() {
            if at == progress.compares.len() {
                progress.compares.push(Checked::nothing(compare, self.view));
            }
            if !self.holds(compare, &mut progress.compares[at])? {
                succeeded = false;
                break;
            }
        }
        let (progress, mut paths) = (&mut progress.nested[usize::from(succeeded)], Vec::new());
        for (at, txn) in nested(if succeeded { &txn.success } else { &txn.failure }).enumerate() {
            if at == progress.len() {
                progress.push(Progress::default());
            }
            paths.push(self.path(txn, &mut progress[at])?);
        }
        Some(Path { succeeded, nested: paths })
    }

    fn holds(&mut self, compare: &Compare, checked: &mut Checked) -> Option<bool> {
        if checked.revision < self.view.revision() {
            if self.is_exhausted() {
                return None;
            }
            self.check_changes(compare, checked);
        }
        if let Stop::Unchecked(start) = &checked.stop {
            checked.stop = self.scan(compare, start.clone());
        }
        match checked.stop {
            Stop::Unchecked(_) => (!self.is_exhausted()).then_some(true),
            Stop::Failed(_) => Some(false),
            Stop::End => {
                Some(self.view.live(&compare.range).next().is_some() || holds_if_absent(self.view, compare))
            }
        }
    }

    /// Compares one record. Returns `None` if its value is not loaded.
    fn check(&mut self, compare: &Compare, record: &RecordRef) -> Option<bool> {
        self.looks_left = self.looks_left.saturating_sub(looks(compare, record));
        let ordering = ordering(self.view, compare, Some(record)).map_err(|(stub, bytes_max)| {
            self.missing_bytes += VALUE_OVERHEAD_BYTES + stub.value_bytes().min(bytes_max);
            self.missing.push((stub, bytes_max));
        });
        Some(holds_for(compare, ordering.ok()?))
    }

    fn scan(&mut self, compare: &Compare, start: Bytes) -> Stop {
        let rest = match &compare.range {
            KeyRange::One(_) => KeyRange::One(start),
            KeyRange::Span { end, .. } => KeyRange::Span { start, end: end.clone() },
            KeyRange::From(_) => KeyRange::From(start),
        };
        let (view, mut first_missing) = (self.view, None);
        for record in view.live(&rest) {
            let key = || Bytes::copy_from_slice(record.key());
            if self.is_exhausted() {
                return first_missing.unwrap_or_else(|| Stop::Unchecked(key()));
            }
            match self.check(compare, &record) {
                Some(true) => {}
                Some(false) => return first_missing.unwrap_or_else(|| Stop::Failed(key())),
                None => _ = first_missing.get_or_insert_with(|| Stop::Unchecked(key())),
            }
        }
        first_missing.unwrap_or(Stop::End)
    }

    /// Brings `checked` up to the view's revision. Its time is bounded by the number of changes since.
    fn check_changes(&mut self, compare: &Compare, checked: &mut Checked) {
        let (view, since) = (self.view, checked.revision);
        let (changes, keys) = (view.changes_since(since), view.live_count(&compare.range));
        let is_changed = |record: &RecordRef| record.mod_revision() > since;
        let changed: Vec<RecordRef> = if keys <= changes.max(1) {
            view.live(&compare.range).filter(is_changed).collect()
        } else if since >= view.compacted_revision() {
            let in_range = view.history_from(since + 1).filter(|change| compare.range.contains(change.key()));
            in_range.filter_map(|change| view.get(change.key())).collect()
        } else {
            return *checked = Checked::nothing(compare, view);
        };
        self.looks_left = self.looks_left.saturating_sub(COMPARE_LOOKS + changes.min(keys));
        checked.revision = view.revision();
        if let Stop::Failed(key) = &checked.stop
            && view.get(key).is_none_or(|record| is_changed(&record))
        {
            checked.stop = Stop::Unchecked(key.clone());
        }
        for record in changed {
            if checked.stop.is_after(record.key()) && self.check(compare, &record) != Some(true) {
                probe!("compared_key_changed");
                checked.stop = Stop::Unchecked(Bytes::copy_from_slice(record.key()));
            }
        }
    }
}
