//! I34: no member replaces committed data that it has found on its disk, unless the replacement descends from
//! it.
//!
//! This check is never waived. It follows the state hashes, and does not use the histories that the members
//! compare.

use super::Promise;
use crate::disk::VolumeId;
use detcd_engine::ids::Incarnation;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

/// An applied index and the state hash at that index.
type Node = (u64, u128);

/// The ancestry of all observed states. Clones share state.
#[derive(Clone, Debug, Default)]
pub(crate) struct Lineage(Arc<Mutex<Inner>>);

#[derive(Debug, Default)]
struct Inner {
    /// The hash of each state's predecessor. A fork makes this a tree.
    parents: BTreeMap<Node, u128>,
    /// The newest state that a process has recovered from each data directory.
    found: BTreeMap<(VolumeId, Incarnation), Node>,
    /// The last state that a process reached in each data directory.
    left: BTreeMap<(VolumeId, Incarnation), Node>,
}

/// Tracks the states of one process.
#[derive(Debug)]
pub(crate) struct Descent {
    lineage: Lineage,
    directory: (VolumeId, Incarnation),
    /// The commit index on the process's disk at startup.
    committed_at_start: u64,
    last: Option<Node>,
    /// The state that earlier processes found on the disk. Cleared once this process reaches its index.
    inherited: Option<Node>,
}

impl Lineage {
    /// Starts tracking a process. A directory with corrupt files inherits no state, because the fault may
    /// have destroyed it.
    pub(crate) fn follow(
        &self,
        directory: (VolumeId, Incarnation),
        has_corrupt_files: bool,
        committed_at_start: u64,
    ) -> Descent {
        let mut inner = self.0.lock().expect("no panic while it is held");
        let inherited = inner.found.get(&directory).copied().filter(|_| !has_corrupt_files);
        // A process replays its log before it is observed, so derive its initial state from the last state of
        // the previous process.
        let left = inner
            .left
            .get(&directory)
            .filter(|(index, _)| *index >= committed_at_start && !has_corrupt_files);
        if let Some(hash) = left.and_then(|left| inner.ancestor(*left, committed_at_start)) {
            inner.found.insert(directory, (committed_at_start, hash));
        }
        Descent { lineage: self.clone(), directory, committed_at_start, last: None, inherited }
    }
}

impl Inner {
    /// Returns the hash of a state's ancestor at `wanted_index`, or `None` if an entry in between was never
    /// observed being applied.
    fn ancestor(&self, (mut index, mut hash): Node, wanted_index: u64) -> Option<u128> {
        while index > wanted_index {
            (index, hash) = (index - 1, *self.parents.get(&(index, hash))?);
        }
        Some(hash)
    }
}

impl Descent {
    /// Records that the process has reached `node`. `is_installed` is true if the state came from a snapshot.
    pub(crate) fn reaches(&mut self, node: Node, is_installed: bool) -> Result<(), String> {
        let mut inner = self.lineage.0.lock().expect("no panic while it is held");
        let replaced = self.last.replace(node);
        inner.left.insert(self.directory, node);
        if let Some((_, parent)) = replaced.filter(|(index, _)| index + 1 == node.0 && !is_installed) {
            inner.parents.insert(node, parent);
        }
        let inherited = self.inherited.take_if(|(index, _)| *index <= node.0);
        for (index, hash) in inherited.into_iter().chain(replaced.filter(|_| is_installed)) {
            if inner.ancestor(node, index).is_some_and(|ancestor| ancestor != hash) {
                let how =
                    format!("its state at {} does not continue the one that its disk had at {index}", node.0);
                return Err(Promise::NothingOverwritten.broken(how));
            }
        }
        if node.0 <= self.committed_at_start && self.inherited.is_none() {
            inner.found.insert(self.directory, node);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn directory_may_only_continue_its_own_branch() {
        let lineage = Lineage::default();
        let run = |incarnation, committed_at_start, nodes: &[Node]| {
            let mut process =
                lineage.follow((VolumeId::default(), Incarnation(incarnation)), false, committed_at_start);
            nodes.iter().try_for_each(|node| process.reaches(*node, false)).map_err(|how| Promise::of(&how))
        };
        assert_eq!(run(1, 2, &[(1, 10), (2, 20), (3, 30)]), Ok(()));
        assert_eq!(run(2, 1, &[(1, 10), (2, 21), (3, 31)]), Ok(()));
        assert_eq!(run(1, 3, &[(3, 31)]), Err(Some(Promise::NothingOverwritten)));
        assert_eq!(run(1, 3, &[(3, 30)]), Ok(()));
        // Replayed entries count as recovered state even if the process applies nothing else.
        assert_eq!(run(3, 0, &[(1, 10), (2, 20)]), Ok(()));
        assert_eq!(run(3, 2, &[]), Ok(()));
        assert_eq!(run(3, 3, &[(3, 31)]), Err(Some(Promise::NothingOverwritten)));
    }
}
