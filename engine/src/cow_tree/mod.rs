//! A copy-on-write B+ tree, for data that is read while it is being written.
//!
//! Cloning a tree increments one reference count. A write modifies unshared nodes in place, and copies the
//! shared nodes on the path from the root to its leaf. A clone therefore never changes, and a tree without
//! clones copies nothing. Nodes are plain sorted vectors:
//!
//! ```text
//!            inner   separators  [  f  |  p  ]          a child left of a separator holds only keys below it
//!                    children   [ * | * | * ]
//!                    summaries  [ 3 | 2 | 4 ]           what the items under a child add up to
//!                      /        |        \
//!      leaf [a b d]      leaf [f k]     leaf [p q x z]
//! ```
//!
//! A *summary* is a sum over items of any quantity that supports addition and subtraction, such as the number
//! of live keys or the bytes that a compaction would discard. The summary of all items below a key takes one
//! descent from the root.
//!
//! Larger nodes make reads faster and copies slower. With 32 items and 64 children, the copy after a clone
//! costs about as much as the put itself. The tree is only a few levels deep, which bounds all recursion,
//! including that of dropping it.

mod build;
mod edit;
mod iter;
mod node;
#[cfg(test)]
pub(crate) mod random;
mod search;
#[cfg(test)]
mod tests;

pub(crate) use build::Builder;
pub(crate) use iter::Iter;
use node::Node;
use std::cmp::Ordering;
use std::sync::Arc;

/// A keyed item of a tree. It must be cheap to clone, because copying a leaf clones its items.
pub(crate) trait Item: Clone {
    /// The key by which items are ordered. Keys are unique.
    type Key<'a>: Copy
    where
        Self: 'a;
    /// The value that an inner node stores between two adjacent children.
    type Separator: Clone;
    /// The aggregate that the tree maintains over its items.
    type Summary: Summary;

    /// Prefetches a key that is behind a pointer, by reading and returning any part of it. See `search`.
    const TOUCH: Option<fn(&Self) -> usize> = None;
    /// Like `TOUCH`, for a separator.
    const TOUCH_SEPARATOR: Option<fn(&Self::Separator) -> usize> = None;

    /// This item's key.
    fn key(&self) -> Self::Key<'_>;
    /// Compares this item's key with `key`.
    fn compare(&self, key: Self::Key<'_>) -> Ordering;
    /// Returns a separator greater than `left` and at most `right`, preferably a short one.
    fn separator(left: &Self, right: &Self) -> Self::Separator;
    /// Compares a separator with `key`.
    fn compare_separator(separator: &Self::Separator, key: Self::Key<'_>) -> Ordering;
    /// This item's contribution to the summaries. It must depend only on the item.
    fn summary(&self) -> Self::Summary;
}

/// A sum over items. `subtract` must be the inverse of `add`.
pub(crate) trait Summary: Copy + Default {
    /// Adds `other`.
    fn add(&mut self, other: Self);
    /// Subtracts `other`.
    fn subtract(&mut self, other: Self);
}

impl Summary for () {
    fn add(&mut self, (): ()) {}
    fn subtract(&mut self, (): ()) {}
}

impl Summary for u64 {
    fn add(&mut self, other: u64) {
        *self += other;
    }
    fn subtract(&mut self, other: u64) {
        *self -= other;
    }
}

/// A pointer-sized tree. A clone shares all nodes until either copy is modified.
pub(crate) struct CowTree<T: Item> {
    root: Option<Arc<Node<T>>>,
}

impl<T: Item> Clone for CowTree<T> {
    fn clone(&self) -> Self {
        CowTree { root: self.root.clone() }
    }
}

impl<T: Item> Default for CowTree<T> {
    fn default() -> Self {
        CowTree { root: None }
    }
}

impl<T: Item> CowTree<T> {
    /// Whether the tree has no items.
    pub(crate) fn is_empty(&self) -> bool {
        self.root.is_none()
    }

    /// The item with the given key.
    pub(crate) fn get(&self, key: T::Key<'_>) -> Option<&T> {
        let mut node = self.root.as_deref()?;
        loop {
            match node {
                Node::Inner(inner) => node = &inner.children[inner.child_of(key)],
                Node::Leaf(items) => {
                    return search::find(items, key).ok().map(|at| &items[at]);
                }
            }
        }
    }

    /// The item with the smallest key.
    pub(crate) fn first(&self) -> Option<&T> {
        self.iter().next()
    }

    /// The item with the largest key.
    pub(crate) fn last(&self) -> Option<&T> {
        self.root.as_deref().map(Node::last)
    }

    /// The item with the largest key below `key`.
    pub(crate) fn last_before(&self, key: T::Key<'_>) -> Option<&T> {
        self.last_where(key, Ordering::is_lt)
    }

    /// The item with the largest key that is not above `key`.
    pub(crate) fn last_up_to(&self, key: T::Key<'_>) -> Option<&T> {
        self.last_where(key, Ordering::is_le)
    }

    fn last_where(&self, key: T::Key<'_>, is_low: impl Fn(Ordering) -> bool) -> Option<&T> {
        let mut node = self.root.as_deref()?;
        // The nearest subtree entirely below `key`. It holds the result if the leaf for `key` has no matching
        // item.
        let mut left: Option<&Node<T>> = None;
        loop {
            match node {
                Node::Inner(inner) => {
                    let at = inner.child_of(key);
                    if at > 0 {
                        left = Some(&inner.children[at - 1]);
                    }
                    node = &inner.children[at];
                }
                Node::Leaf(items) => {
                    let below = search::count_low(items, key, is_low);
                    return match below {
                        0 => left.map(Node::last),
                        _ => Some(&items[below - 1]),
                    };
                }
            }
        }
    }

    /// All items, smallest key first.
    pub(crate) fn iter(&self) -> Iter<'_, T> {
        Iter::from_start(self.root.as_deref())
    }

    /// The items with keys at or above `key`, smallest first.
    pub(crate) fn iter_from(&self, key: T::Key<'_>) -> Iter<'_, T> {
        Iter::from_key(self.root.as_deref(), key)
    }

    /// The summary of all items.
    pub(crate) fn summary(&self) -> T::Summary {
        self.root.as_deref().map(Node::summary).unwrap_or_default()
    }

    /// The summary of the items below `key`.
    pub(crate) fn summary_before(&self, key: T::Key<'_>) -> T::Summary {
        let mut sum = T::Summary::default();
        let Some(mut node) = self.root.as_deref() else { return sum };
        loop {
            match node {
                Node::Inner(inner) => {
                    let at = inner.child_of(key);
                    inner.summaries[..at].iter().for_each(|part| sum.add(*part));
                    node = &inner.children[at];
                }
                Node::Leaf(items) => {
                    let below = items.iter().take_while(|item| item.compare(key) == Ordering::Less);
                    below.for_each(|item| sum.add(item.summary()));
                    return sum;
                }
            }
        }
    }
}
