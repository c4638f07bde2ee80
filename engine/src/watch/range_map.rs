//! Finds the watchers whose range contains a key.
//!
//! Single-key watchers are in a map. Span watchers are in an interval tree: a search tree ordered by start
//! key, in which each node stores the maximum end in its subtree, so that a search skips subtrees that end
//! before the key. Watchers of the same span share a node.
//!
//! The tree is a treap. Each node gets a seeded random priority, and heap order on the priorities keeps the
//! depth logarithmic for any insertion order, even an adversarial one. Its split and merge are also much
//! simpler than rebalancing by rotations.
//!
//! A lookup costs O(log spans + matches log spans), and an insertion or removal O(log spans).

use crate::key_range::KeyRange;
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};

/// A watcher's index in the hub.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Slot(pub(super) u32);

/// The end of a span. The variant order makes `Never` sort after every key.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum End {
    Before(Bytes),
    Never,
}

impl End {
    fn is_after(&self, key: &[u8]) -> bool {
        match self {
            End::Before(end) => key < end.as_ref(),
            End::Never => true,
        }
    }
}

type Link = Option<Box<Node>>;

#[derive(Debug)]
struct Node {
    start: Bytes,
    end: End,
    slots: BTreeSet<Slot>,
    priority: u64,
    /// The maximum end in this subtree.
    end_max: End,
    left: Link,
    right: Link,
}

/// A map from key ranges to their watchers.
#[derive(Debug)]
pub(super) struct RangeMap {
    keys: BTreeMap<Bytes, BTreeSet<Slot>>,
    spans: Link,
    priorities: u64,
}

impl RangeMap {
    pub(super) fn new(seed: u64) -> RangeMap {
        RangeMap { keys: BTreeMap::new(), spans: None, priorities: seed }
    }

    /// Adds a watcher. The range must not be empty.
    pub(super) fn insert(&mut self, range: &KeyRange, slot: Slot) {
        assert!(!range.is_empty(), "a watcher of the empty range {range:?}");
        let is_new = match span(range) {
            Err(key) => self.keys.entry(key.clone()).or_default().insert(slot),
            Ok((start, end)) => {
                let priority = next_random(&mut self.priorities);
                let (below, same, above) = split_around(self.spans.take(), start, &end);
                let mut node = same.unwrap_or_else(|| Node::new(start.clone(), end, priority));
                let is_new = node.slots.insert(slot);
                self.spans = merge(merge(below, Some(node)), above);
                is_new
            }
        };
        assert!(is_new, "watcher {slot:?} added twice to {range:?}");
    }

    /// Removes a watcher.
    pub(super) fn remove(&mut self, range: &KeyRange, slot: Slot) {
        let was_there = match span(range) {
            Err(key) => {
                let slots = self.keys.get_mut(key);
                let (was_there, is_last) =
                    slots.map_or((false, false), |slots| (slots.remove(&slot), slots.is_empty()));
                if is_last {
                    self.keys.remove(key);
                }
                was_there
            }
            Ok((start, end)) => {
                let (below, mut same, above) = split_around(self.spans.take(), start, &end);
                let was_there = same.as_mut().is_some_and(|node| node.slots.remove(&slot));
                let kept = same.filter(|node| !node.slots.is_empty());
                self.spans = merge(merge(below, kept), above);
                was_there
            }
        };
        assert!(was_there, "watcher {slot:?} of {range:?} is not there to be removed");
    }

    /// Calls `found` with each watcher whose range contains `key`.
    pub(super) fn for_each(&self, key: &[u8], found: &mut impl FnMut(Slot)) {
        self.keys.get(key).into_iter().flatten().copied().for_each(&mut *found);
        visit(self.spans.as_deref(), key, found);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.keys.is_empty() && self.spans.is_none()
    }
}

/// Returns a span's start and end, or `Err` with the key of a single-key range.
fn span(range: &KeyRange) -> Result<(&Bytes, End), &Bytes> {
    match range {
        KeyRange::One(key) => Err(key),
        KeyRange::Span { start, end } => Ok((start, End::Before(end.clone()))),
        KeyRange::From(start) => Ok((start, End::Never)),
    }
}

impl Node {
    fn new(start: Bytes, end: End, priority: u64) -> Box<Node> {
        let end_max = end.clone();
        Box::new(Node { start, end, slots: BTreeSet::new(), priority, end_max, left: None, right: None })
    }

    fn measure(&mut self) {
        let below = [&self.left, &self.right].into_iter().flatten().map(|node| &node.end_max);
        self.end_max = below.chain([&self.end]).max().expect("the chain includes the node's end").clone();
    }
}

fn visit(node: Option<&Node>, key: &[u8], found: &mut impl FnMut(Slot)) {
    let Some(node) = node.filter(|node| node.end_max.is_after(key)) else { return };
    visit(node.left.as_deref(), key, found);
    if node.start.as_ref() <= key {
        if node.end.is_after(key) {
            node.slots.iter().copied().for_each(&mut *found);
        }
        visit(node.right.as_deref(), key, found);
    }
}

/// Splits a tree into the nodes before a span, the span's own node (without children), and the nodes after
/// it.
fn split_around(tree: Link, start: &Bytes, end: &End) -> (Link, Option<Box<Node>>, Link) {
    let Some(mut node) = tree else { return (None, None, None) };
    match (start, end).cmp(&(&node.start, &node.end)) {
        std::cmp::Ordering::Equal => {
            let (left, right) = (node.left.take(), node.right.take());
            node.measure();
            (left, Some(node), right)
        }
        std::cmp::Ordering::Less => {
            let (below, same, above) = split_around(node.left.take(), start, end);
            node.left = above;
            node.measure();
            (below, same, Some(node))
        }
        std::cmp::Ordering::Greater => {
            let (below, same, above) = split_around(node.right.take(), start, end);
            node.right = below;
            node.measure();
            (Some(node), same, above)
        }
    }
}

/// Joins two trees. All nodes of `below` must sort before those of `above`.
fn merge(below: Link, above: Link) -> Link {
    match (below, above) {
        (tree, None) | (None, tree) => tree,
        (Some(mut below), Some(mut above)) => Some(if below.priority >= above.priority {
            below.right = merge(below.right.take(), Some(above));
            below.measure();
            below
        } else {
            above.left = merge(Some(below), above.left.take());
            above.measure();
            above
        }),
    }
}

/// SplitMix64 (Steele, Lea and Flood 2014), a deterministic pseudo-random number generator.
pub(super) fn next_random(state: &mut u64) -> u64 {
    *state = state.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let mixed = (*state ^ (*state >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ (mixed >> 31)
}
