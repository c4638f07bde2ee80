//! Bulk-loads a tree from sorted items. Each node is built once and filled to capacity.

use super::node::{Inner, Node, inner_max, leaf_max};
use super::{CowTree, Item};
use std::cmp::Ordering;
use std::sync::Arc;

/// Builds a tree from sorted items. Holds the finished leaves and the items of the current leaf.
pub(crate) struct Builder<T: Item> {
    leaves: Vec<Part<T>>,
    items: Vec<T>,
}

/// A node that has no parent yet.
struct Part<T: Item> {
    node: Arc<Node<T>>,
    summary: T::Summary,
    /// The separator from the previous node, or `None` for the first.
    separator: Option<T::Separator>,
}

impl<T: Item> Default for Builder<T> {
    fn default() -> Self {
        Builder { leaves: Vec::new(), items: Vec::new() }
    }
}

impl<T: Item> Builder<T> {
    /// Adds an item. Panics unless its key is greater than the previous one.
    pub(crate) fn push(&mut self, item: T) {
        let last = self.items.last().or_else(|| self.leaves.last().map(|leaf| leaf.node.last()));
        let is_next = last.is_none_or(|last| last.compare(item.key()) == Ordering::Less);
        assert!(is_next, "a tree is built from items in the order of their keys");
        if self.items.len() == leaf_max() {
            self.end_leaf();
        }
        self.items.push(item);
    }

    fn end_leaf(&mut self) {
        let items = std::mem::take(&mut self.items);
        let Some(first) = items.first() else { return };
        let separator = self.leaves.last().map(|before| T::separator(before.node.last(), first));
        self.leaves.push(Part::new(Node::Leaf(items), separator));
    }

    /// Returns the finished tree.
    pub(crate) fn finish(mut self) -> CowTree<T> {
        self.items.shrink_to_fit();
        self.end_leaf();
        let mut level = self.leaves;
        while level.len() > 1 {
            level = parents(level);
        }
        CowTree { root: level.pop().map(|part| part.node) }
    }
}

impl<T: Item> Part<T> {
    fn new(node: Node<T>, separator: Option<T::Separator>) -> Part<T> {
        Part { summary: node.summary(), node: Arc::new(node), separator }
    }
}

fn parents<T: Item>(children: Vec<Part<T>>) -> Vec<Part<T>> {
    let mut children = children.into_iter();
    let mut parents = Vec::new();
    while let Some(first) = children.next() {
        let mut inner =
            Inner { separators: Vec::new(), children: vec![first.node], summaries: vec![first.summary] };
        while inner.children.len() < inner_max()
            && let Some(Part { node, summary, separator }) = children.next()
        {
            inner.separators.push(separator.expect("only the first node lacks a separator"));
            inner.children.push(node);
            inner.summaries.push(summary);
        }
        parents.push(Part::new(Node::Inner(Box::new(inner)), first.separator));
    }
    parents
}
