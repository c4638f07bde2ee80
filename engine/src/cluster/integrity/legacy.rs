//! Compares a snapshot with a state whose history ends in an epoch without an ID, as during an upgrade from a
//! release before 0.1.2. It finds most forks, but not all.

use crate::ids::MemberId;
use crate::key_range::KeyRange;
use crate::mvcc::{RecordRef, Store};
use crate::state::State;
use bytes::Bytes;

/// The maximum number of keys to compare. The comparison runs on the main loop, so it covers only the
/// snapshot's first keys and this member's newest changes.
const COMPARED_KEYS_MAX: usize = 100_000;
const COMPARED_CHANGES_MAX: usize = 1024;

/// Whether further entries could have turned `own` into `later`. It may return true for a fork, but never
/// false for a real continuation. The revision of `later` must not be lower than that of `own`.
pub(super) fn may_continue(own: &State, later: &State) -> bool {
    let lacks_command = |member: &MemberId| {
        !later.removed().contains(member) && later.window.latest(*member) < own.window.latest(*member)
    };
    may_continue_store(&own.mvcc, &later.mvcc) && !own.members().keys().any(lacks_command)
}

fn may_continue_store(own: &Store, later: &Store) -> bool {
    let revision = own.revision();
    if own.compacted_revision().max(later.compacted_revision()) < revision {
        let last_change = |store: &Store| store.history_from(revision).next().map(RecordRef::hash);
        return last_change(own).is_none_or(|hash| Some(hash) == last_change(later));
    }
    // A compaction keeps the live version of each key, which records when the key was created and last
    // modified.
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
