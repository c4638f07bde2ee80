//! Tree modifications. Shared nodes are copied on the way down, and summaries and node sizes are fixed on the
//! way up.

use super::node::{Inner, Node, inner_max, insert_at, leaf_max};
use super::search::find;
use super::{CowTree, Item, Summary};
use std::sync::Arc;

/// The outcome of inserting into a node.
enum Inserted<T: Item> {
    /// The key existed. Holds the previous item.
    Replaced(T),
    /// The item was added without a split.
    Fit,
    /// The node was full and was split. Holds the separator and the new right sibling.
    Split(T::Separator, Arc<Node<T>>),
}

impl<T: Item> CowTree<T> {
    /// Inserts an item, and returns the previous item with the same key, if any.
    pub(crate) fn insert(&mut self, item: T) -> Option<T> {
        let Some(root) = &mut self.root else {
            self.root = Some(Arc::new(Node::Leaf(vec![item])));
            return None;
        };
        let added = item.summary();
        match insert_into(root, item, added, true) {
            Inserted::Replaced(old) => Some(old),
            Inserted::Fit => None,
            Inserted::Split(separator, right) => {
                let children = vec![root.clone(), right];
                let summaries = children.iter().map(|child| child.summary()).collect();
                *root = Arc::new(Node::Inner(Box::new(Inner {
                    separators: vec![separator],
                    children,
                    summaries,
                })));
                None
            }
        }
    }

    /// Modifies an item in place. `change` must not alter its key. Returns `None` if there is no such item.
    pub(crate) fn modify<R>(&mut self, key: T::Key<'_>, change: impl FnOnce(&mut T) -> R) -> Option<R> {
        let root = self.root.as_mut()?;
        modify_in(root, key, change).map(|(result, _, _)| result)
    }

    /// Like `modify` for each of `keys`, but visits each node once. Panics unless the keys are sorted and all
    /// exist.
    pub(crate) fn modify_each(&mut self, keys: &[T::Key<'_>], mut change: impl FnMut(&mut T)) {
        if !keys.is_empty() {
            modify_each_in(self.root.as_mut().expect("the keys exist"), keys, &mut change);
        }
    }

    /// Removes and returns the item with the given key.
    pub(crate) fn remove(&mut self, key: T::Key<'_>) -> Option<T> {
        // Look the key up first, so that a missing key does not copy a path.
        self.get(key)?;
        let root = self.root.as_mut()?;
        let (removed, _) = remove_from(root, key);
        while let Node::Inner(inner) = &**root
            && inner.children.len() == 1
        {
            let only = inner.children[0].clone();
            *root = only;
        }
        if root.len() == 0 {
            self.root = None;
        }
        Some(removed)
    }
}

/// Inserts an item under `node`. `last` is whether it is the rightmost node of its level. An append to such a
/// node does not split it in half, because ascending inserts would otherwise leave every node half empty.
fn insert_into<T: Item>(node: &mut Arc<Node<T>>, item: T, added: T::Summary, last: bool) -> Inserted<T> {
    match Arc::make_mut(node) {
        Node::Leaf(items) => insert_into_leaf(items, item, last),
        Node::Inner(inner) => {
            let is_appended = |separator: &T::Separator| T::compare_separator(separator, item.key()).is_le();
            let at = match last && inner.separators.last().is_none_or(is_appended) {
                true => inner.separators.len(),
                false => inner.child_of(item.key()),
            };
            let last = last && at + 1 == inner.children.len();
            let inserted = insert_into(&mut inner.children[at], item, added, last);
            inner.summaries[at].add(added);
            match inserted {
                Inserted::Replaced(old) => {
                    inner.summaries[at].subtract(old.summary());
                    Inserted::Replaced(old)
                }
                Inserted::Fit => Inserted::Fit,
                Inserted::Split(separator, child) => {
                    let moved = child.summary();
                    inner.summaries[at].subtract(moved);
                    insert_child(inner, at + 1, separator, child, moved, last)
                }
            }
        }
    }
}

fn insert_into_leaf<T: Item>(items: &mut Vec<T>, item: T, last: bool) -> Inserted<T> {
    // Fast path for appends, which are the only inserts into the history and the write buffer.
    let found = match last && items.last().is_none_or(|other| other.compare(item.key()).is_lt()) {
        true => Err(items.len()),
        false => find(items, item.key()),
    };
    let at = match found {
        Ok(at) => return Inserted::Replaced(std::mem::replace(&mut items[at], item)),
        Err(at) => at,
    };
    if items.len() < leaf_max() {
        insert_at(items, at, item, leaf_max());
        return Inserted::Fit;
    }
    let right = if last && at == leaf_max() {
        vec![item]
    } else {
        let mut right = items.split_off(leaf_max() / 2);
        match at.checked_sub(leaf_max() / 2) {
            Some(at) if at > 0 => insert_at(&mut right, at, item, leaf_max()),
            _ => insert_at(items, at, item, leaf_max()),
        }
        items.shrink_to(leaf_max() * 3 / 4);
        right
    };
    let separator = T::separator(items.last().expect("the left half has items"), &right[0]);
    Inserted::Split(separator, Arc::new(Node::Leaf(right)))
}

/// Inserts `child` at position `at` (never 0), and splits `inner` if it is full.
fn insert_child<T: Item>(
    inner: &mut Inner<T>,
    at: usize,
    separator: T::Separator,
    child: Arc<Node<T>>,
    summary: T::Summary,
    last: bool,
) -> Inserted<T> {
    let insert = |inner: &mut Inner<T>, at: usize| {
        insert_at(&mut inner.separators, at - 1, separator.clone(), inner_max());
        insert_at(&mut inner.children, at, child.clone(), inner_max());
        insert_at(&mut inner.summaries, at, summary, inner_max());
    };
    if inner.children.len() < inner_max() {
        insert(inner, at);
        return Inserted::Fit;
    }
    let keep = if last && at == inner_max() { inner_max() - 1 } else { inner_max() / 2 };
    let mut right = Inner {
        separators: inner.separators.split_off(keep),
        children: inner.children.split_off(keep),
        summaries: inner.summaries.split_off(keep),
    };
    let between =
        inner.separators.pop().expect("a full node has a separator before every child but the first");
    if at > keep {
        insert(&mut right, at - keep);
    } else {
        insert(inner, at);
    }
    Inserted::Split(between, Arc::new(Node::Inner(Box::new(right))))
}

/// Applies `change` to the item with `key`. Returns its result, and the item's summary before and after.
fn modify_in<T: Item, R>(
    node: &mut Arc<Node<T>>,
    key: T::Key<'_>,
    change: impl FnOnce(&mut T) -> R,
) -> Option<(R, T::Summary, T::Summary)> {
    match Arc::make_mut(node) {
        Node::Leaf(items) => {
            let at = find(items, key).ok()?;
            let before = items[at].summary();
            let result = change(&mut items[at]);
            assert!(items[at].compare(key).is_eq(), "a change in place must keep the key");
            Some((result, before, items[at].summary()))
        }
        Node::Inner(inner) => {
            let at = inner.child_of(key);
            let changed = modify_in(&mut inner.children[at], key, change)?;
            inner.summaries[at].add(changed.2);
            inner.summaries[at].subtract(changed.1);
            Some(changed)
        }
    }
}

/// Applies `change` to the items with `keys`. Returns their total summary before and after.
fn modify_each_in<T: Item>(
    node: &mut Arc<Node<T>>,
    mut keys: &[T::Key<'_>],
    change: &mut impl FnMut(&mut T),
) -> (T::Summary, T::Summary) {
    let (mut before, mut after) = <(T::Summary, T::Summary)>::default();
    // Prefetch all items, so that their cache misses overlap. Skip this for a single key, because a binary
    // search reads fewer items.
    if keys.len() > 1 {
        std::hint::black_box(node.summary());
    }
    match Arc::make_mut(node) {
        Node::Leaf(items) => {
            let mut at = 0;
            for key in keys {
                if items[at].compare(*key).is_ne() {
                    at += items[at..].binary_search_by(|item| item.compare(*key)).expect("the keys exist");
                }
                before.add(items[at].summary());
                change(&mut items[at]);
                assert!(items[at].compare(*key).is_eq(), "a change in place must keep the key");
                after.add(items[at].summary());
                at += 1;
            }
        }
        Node::Inner(inner) => {
            while let Some(first) = keys.first() {
                let at = inner.child_of(*first);
                let count = inner.separators.get(at).map_or(keys.len(), |end| {
                    keys.partition_point(|key| T::compare_separator(end, *key).is_gt())
                });
                let (of_child, rest) = keys.split_at(count.max(1));
                let (old, new) = modify_each_in(&mut inner.children[at], of_child, change);
                inner.summaries[at].add(new);
                inner.summaries[at].subtract(old);
                before.add(old);
                after.add(new);
                keys = rest;
            }
        }
    }
    (before, after)
}

/// Removes an item that must exist, and returns it with its summary. May leave `node` empty or underfull, in
/// which case the parent rebalances it.
fn remove_from<T: Item>(node: &mut Arc<Node<T>>, key: T::Key<'_>) -> (T, T::Summary) {
    match Arc::make_mut(node) {
        Node::Leaf(items) => {
            let at = find(items, key).expect("the key was just found");
            let removed = items.remove(at);
            let summary = removed.summary();
            (removed, summary)
        }
        Node::Inner(inner) => {
            let at = inner.child_of(key);
            let (removed, summary) = remove_from(&mut inner.children[at], key);
            inner.summaries[at].subtract(summary);
            rebalance(inner, at);
            (removed, summary)
        }
    }
}

/// Removes child `at` if it is empty, or merges it with a sibling if the result has room to spare. The spare
/// room prevents alternating splits and merges, which would make every write expensive.
fn rebalance<T: Item>(inner: &mut Inner<T>, at: usize) {
    let size = inner.children[at].len();
    if size == 0 {
        inner.children.remove(at);
        inner.summaries.remove(at);
        if !inner.separators.is_empty() {
            inner.separators.remove(at.saturating_sub(1));
        }
        return;
    }
    let max = inner.children[at].capacity();
    if size > max / 4 {
        return;
    }
    let fits = |left: usize| match (inner.children.get(left), inner.children.get(left + 1)) {
        (Some(left), Some(right)) => left.len() + right.len() <= max * 3 / 4,
        _ => false,
    };
    let left = match at.checked_sub(1) {
        Some(before) if fits(before) => before,
        _ if fits(at) => at,
        _ => return,
    };
    let right = inner.children.remove(left + 1);
    let moved = inner.summaries.remove(left + 1);
    let separator = inner.separators.remove(left);
    inner.summaries[left].add(moved);
    let right = Arc::unwrap_or_clone(right);
    match (Arc::make_mut(&mut inner.children[left]), right) {
        (Node::Leaf(items), Node::Leaf(right)) => items.extend(right),
        (Node::Inner(left), Node::Inner(right)) => {
            left.separators.push(separator);
            left.separators.extend(right.separators);
            left.children.extend(right.children);
            left.summaries.extend(right.summaries);
        }
        _ => unreachable!("all leaves are equally deep"),
    }
}
