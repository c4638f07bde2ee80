//! Leaf and inner nodes, and the operations on a single node.

use super::search::partition_point;
use super::{Item, Summary};
use std::sync::Arc;

/// The maximum number of items in a leaf.
pub(super) fn leaf_max() -> usize {
    tunable!(TreeLeafItems, 32)
}

/// The maximum number of children of an inner node.
pub(super) fn inner_max() -> usize {
    tunable!(TreeInnerChildren, 64)
}

/// A node, which is never empty.
#[derive(Clone)]
pub(super) enum Node<T: Item> {
    /// Items, in key order.
    Leaf(Vec<T>),
    /// Children, in key order. Boxed to keep leaves small, because most nodes are leaves.
    Inner(Box<Inner<T>>),
}

/// The children of an inner node, with their separators and summaries.
#[derive(Clone)]
pub(super) struct Inner<T: Item> {
    /// `separators[i]` is above every key under `children[i]` and not above any under `children[i + 1]`.
    pub(super) separators: Vec<T::Separator>,
    /// Has one more element than `separators`.
    pub(super) children: Vec<Arc<Node<T>>>,
    /// The summary of each child's subtree.
    pub(super) summaries: Vec<T::Summary>,
}

impl<T: Item> Inner<T> {
    /// The position of the only child that may hold `key`.
    pub(super) fn child_of(&self, key: T::Key<'_>) -> usize {
        partition_point(&self.separators, T::TOUCH_SEPARATOR, |separator| {
            T::compare_separator(separator, key).is_le()
        })
    }
}

impl<T: Item> Node<T> {
    /// The number of items or children.
    pub(super) fn len(&self) -> usize {
        match self {
            Node::Leaf(items) => items.len(),
            Node::Inner(inner) => inner.children.len(),
        }
    }

    /// The maximum number of items or children.
    pub(super) fn capacity(&self) -> usize {
        match self {
            Node::Leaf(_) => leaf_max(),
            Node::Inner(_) => inner_max(),
        }
    }

    /// The summary of this subtree.
    pub(super) fn summary(&self) -> T::Summary {
        let mut sum = T::Summary::default();
        match self {
            Node::Leaf(items) => items.iter().for_each(|item| sum.add(item.summary())),
            Node::Inner(inner) => inner.summaries.iter().for_each(|part| sum.add(*part)),
        }
        sum
    }

    /// The item with the largest key.
    pub(super) fn last(&self) -> &T {
        let mut node = self;
        loop {
            match node {
                Node::Leaf(items) => return items.last().expect("no node is empty"),
                Node::Inner(inner) => node = inner.children.last().expect("no node is empty"),
            }
        }
    }
}

/// Inserts into one of a node's vectors without reserving more than a full node needs. `Vec::insert` would
/// double the capacity of a cloned vector beyond that.
pub(super) fn insert_at<E>(elements: &mut Vec<E>, at: usize, element: E, max: usize) {
    let length = elements.len();
    assert!(length < max, "a node of {length} is full at {max}");
    if length == elements.capacity() {
        elements.reserve_exact((length / 2).max(2).min(max - length));
    }
    elements.insert(at, element);
}
