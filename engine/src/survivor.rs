//! The one member that is left of a cluster, as a cluster of its own: what an operator asks for who has lost the quorum for
//! good. It is decided from what the member's data directory holds, before the member starts.
//!
//! **All of its log counts**, also the entries that it does not know to be committed. How much is committed is written to a
//! disk later than the entries, if at all, so that an acknowledged one may be among them. Others were never acknowledged, or
//! were replaced by a later leader of the lost majority: such a write may appear although its client was told nothing, as
//! after any answer that got lost. No entry is left out in between: what a later command came to, and was acknowledged for,
//! followed from those before it. That this member itself was removed is taken back at the end, unless it is committed.
//!
//! **The others are removed for ever**: what they say counts no more, and one that comes back is told so and ends.
//!
//! **Nothing comes again with another meaning.** The majority went on further than the survivor knows, and clients
//! remember: revisions, and in their tokens log indexes and revisions of users and roles. All three are moved on by
//! `SKIPPED`, and the store is compacted where it stands then. So watches are told to begin anew, clients that keep what they
//! read list it again, and users log in again.

use crate::codec::DecodeError;
use crate::engine::{Recovered, apply_offline};
use crate::ids::MemberId;
use crate::key_range::KeyRange;
use crate::membership::Member;
use crate::release::{Release, TooNew};
use crate::state::State;
use bytes::Bytes;
use std::collections::BTreeMap;

/// What etcd advises for a snapshot that is restored: more than a cluster writes in a week, at 1,500 writes a second. A
/// member that is further behind than that is no survivor that anybody chooses.
pub const SKIPPED: u32 = 1_000_000_000;

/// Why a member cannot be all that is left of its cluster.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unfit {
    /// It has no data.
    #[error(
        "the member is still joining a cluster and has no data yet, or it is a witness and never has any"
    )]
    Joining,
    /// By an entry that is committed.
    #[error("the member was removed from its cluster and may lack later writes")]
    Removed,
    /// Written by a later release.
    #[error("cannot read WAL entry {index}: {cause}; start the release of detcd that wrote it")]
    Entry {
        /// Its index.
        index: u64,
        /// What is wrong with it.
        cause: DecodeError,
    },
    /// By what its log holds, committed or not.
    #[error(transparent)]
    TooNew(#[from] TooNew),
    /// No member ever counted so far.
    #[error("its revision, log index or term is too large to continue from")]
    Exhausted,
}

/// The state of a cluster of this member alone, as if one more entry had made it; `None` where it is the only member already
/// and can start as ever.
///
/// # Errors
/// The member has no state that a cluster could go on from.
pub fn alone(me: MemberId, this: Release, recovered: &Recovered) -> Result<Option<State>, Unfit> {
    let Recovered { state, log, .. } = recovered;
    if state.is_joining() || me.is_witness() {
        return Err(Unfit::Joining);
    }
    let mut state = state.clone();
    let mut mine = state.members().get(&me).cloned();
    // A change of members that may not be committed does not make it the only one: those before the change would vote on it.
    let mut is_alone = is_only_voter(&state, me);
    for entry in &log.entries {
        let is_committed = entry.index <= log.hard_state.commit;
        apply_offline(&mut state, entry).map_err(|cause| Unfit::Entry { index: entry.index, cause })?;
        is_alone = (is_alone || is_committed) && is_only_voter(&state, me);
        let found = state.members().get(&me).cloned();
        if is_committed || found.is_some() {
            mine = found;
        }
    }
    let mine = mine.ok_or(Unfit::Removed)?;
    if is_alone {
        return Ok(None);
    }
    let term = log.hard_state.term.max(state.applied.1);
    leave_only(&mut state, mine);
    state.check_version(me, this)?;
    move_on(&mut state, term).ok_or(Unfit::Exhausted)?;
    Ok(Some(state))
}

/// The state of a cluster of this member alone, without `lost_keys`. As with [`alone`], the history is compacted and the
/// revision skips ahead. `state` includes the whole log, and `term` is the highest that the member may have reached.
///
/// # Errors
/// The member has no state that a cluster could continue from.
#[doc(hidden)]
pub fn salvaged(me: MemberId, mut state: State, term: u64, lost_keys: &[Bytes]) -> Result<State, Unfit> {
    if state.is_joining() || me.is_witness() {
        return Err(Unfit::Joining);
    }
    let mine = state.members().get(&me).cloned().ok_or(Unfit::Removed)?;
    let mut write = state.mvcc.write();
    for deleted in lost_keys.iter().flat_map(|key| write.delete_range(&KeyRange::One(key.clone()))) {
        state.leases.detach_key(deleted.lease(), deleted.key());
    }
    write.finish();
    // The boot count may be lost, and no earlier command can still arrive.
    state.window.forget(me);
    leave_only(&mut state, mine);
    state.check_version(me, Release::THIS)?;
    let term = term.max(state.applied.1);
    move_on(&mut state, term).ok_or(Unfit::Exhausted)?;
    Ok(state)
}

fn is_only_voter(state: &State, me: MemberId) -> bool {
    state.members().len() == 1 && state.members().get(&me).is_some_and(|me| !me.is_learner)
}

/// As if each of the others had been removed by a command. A learner that is left alone votes, or nobody would. The member
/// says its release anew, which settles the cluster's version.
fn leave_only(state: &mut State, mine: Member) {
    let me = mine.id;
    state.removed.remove(&me);
    let all = std::mem::replace(
        &mut state.members,
        BTreeMap::from([(me, Member { is_learner: false, release: None, ..mine })]),
    );
    for id in all.into_keys().filter(|id| *id != me) {
        state.removed.insert(id);
        state.window.forget(id);
    }
}

fn move_on(state: &mut State, term: u64) -> Option<()> {
    state.mvcc.skip_revisions(SKIPPED)?;
    state.auth.skip_revisions(SKIPPED)?;
    state.applied = (state.applied.0.checked_add(u64::from(SKIPPED))?, term.checked_add(1)?);
    Some(())
}
