//! Finds a second history in a leader's snapshot. It has no log to compare, so its state must be one that this member's can lead to.

use crate::engine::Engine;
use crate::ids::MemberId;
use crate::key_range::KeyRange;
use crate::mvcc::{RecordRef, Store};
use crate::state::State;
use bytes::Bytes;

/// The comparison runs on the main loop, so it covers only the snapshot's first keys and this member's newest changes.
const COMPARED_KEYS_MAX: usize = 100_000;
const COMPARED_CHANGES_MAX: usize = 1024;

impl Engine {
    pub(in crate::engine) fn compare_snapshot(&mut self, from: MemberId, later: &State) {
        let (own, revision) = (&self.state, self.state.mvcc.revision());
        let lacks_command = |member: &&MemberId| {
            !later.removed().contains(member) && later.window.latest(**member) < own.window.latest(**member)
        };
        let missing = if !may_continue(&own.mvcc, &later.mvcc) {
            format!("this member's revision {revision}")
        } else if let Some(member) = own.members().keys().find(lacks_command) {
            format!("a write through member {member} that this member has applied")
        } else {
            return;
        };
        self.begin_conflict(&format!("the snapshot from leader {from} lacks {missing}"));
    }
}

/// False only if no sequence of writes and compactions turns `own` into `later`.
fn may_continue(own: &Store, later: &Store) -> bool {
    let revision = own.revision();
    // I19
    if later.revision() < revision {
        return false;
    }
    if own.compacted_revision().max(later.compacted_revision()) < revision {
        let last_change = |store: &Store| store.history_from(revision).next().map(RecordRef::hash);
        return last_change(own).is_none_or(|hash| Some(hash) == last_change(later));
    }
    // A compaction keeps the live version of each key, which says when the key was created and last changed.
    let agrees = |theirs: RecordRef| {
        theirs.create_revision() > revision
            || own.get(theirs.key()).is_some_and(|ours| match theirs.mod_revision() > revision {
                true => ours.create_revision() == theirs.create_revision(),
                false => ours.hash() == theirs.hash(),
            })
    };
    let changes_of = |at| own.history_from(at).take_while(move |change| change.mod_revision() == at);
    let newest =
        (1..=revision).rev().take(COMPARED_CHANGES_MAX).flat_map(changes_of).take(COMPARED_CHANGES_MAX);
    newest.filter_map(|change| later.get(change.key())).all(agrees)
        && later.current().live(&KeyRange::From(Bytes::new())).take(COMPARED_KEYS_MAX).all(agrees)
}
