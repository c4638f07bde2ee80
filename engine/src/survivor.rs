//! Turns the surviving member of a cluster into a single-member cluster, at an operator's request after a
//! permanent loss of quorum. The new state is computed from the member's data directory before the member
//! starts.
//!
//! **The whole log is applied**, including entries that are not known to be committed. The commit index is
//! persisted later than the entries, if at all, so some of those may have been acknowledged. Others were
//! never acknowledged, or were overwritten by a later leader of the lost majority. Such a write may take
//! effect although its client got no response, just as when a response is lost. No entry is skipped, because
//! the acknowledged result of a later command depends on the earlier ones. An uncommitted removal of this
//! member is reverted at the end.
//!
//! **The other members are removed permanently.** Their messages are rejected, and a member that returns is
//! notified of its removal and exits.
//!
//! **No counter value is reused.** The majority may have advanced further than this member, and clients
//! remember revisions and, in their tokens, log indexes and auth revisions. All three are advanced by
//! `SKIPPED`, and the store is compacted at the new revision. As a result, watches must restart, caching
//! clients relist, and users log in again.

use crate::codec::DecodeError;
use crate::engine::{Recovered, apply_offline};
use crate::ids::MemberId;
use crate::key_range::KeyRange;
use crate::membership::Member;
use crate::release::{Release, TooNew};
use crate::replacement::final_urls;
use crate::state::State;
use bytes::Bytes;
use std::collections::BTreeMap;

/// The revision bump that etcd recommends for a restored snapshot. It exceeds a week of writes at 1,500 per
/// second, and the surviving member is unlikely to lag by more.
pub const SKIPPED: u32 = 1_000_000_000;

/// Why a member cannot continue as a single-member cluster.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unfit {
    /// The member has no data.
    #[error(
        "the member is still joining a cluster and has no data yet, or it is a witness and never has any"
    )]
    Joining,
    /// A committed entry removed the member.
    #[error("the member was removed from its cluster and may lack later writes")]
    Removed,
    /// An entry was written by a later release.
    #[error("cannot read WAL entry {index}: {cause}; start the release of detcd that wrote it")]
    Entry {
        /// The entry's index.
        index: u64,
        /// The decoding error.
        cause: DecodeError,
    },
    /// The log, including its uncommitted entries, requires a later release.
    #[error(transparent)]
    TooNew(#[from] TooNew),
    /// A counter would overflow, which does not happen in practice.
    #[error("its revision, log index or term is too large to continue from")]
    Exhausted,
}

/// Returns the state of a cluster with only this member, as if one more entry had produced it. Returns `None`
/// if this is already the only member and can start normally.
///
/// # Errors
/// The member has no state that a cluster could continue from.
pub fn alone(me: MemberId, this: Release, recovered: &Recovered) -> Result<Option<State>, Unfit> {
    let replayed = Replayed::of(me, recovered)?;
    if replayed.is_alone {
        return Ok(None);
    }
    let Replayed { mut state, mine, term, .. } = replayed;
    remove_other_members(&mut state, mine);
    state.check_version(me, this)?;
    skip_ahead(&mut state, term, SKIPPED.into()).ok_or(Unfit::Exhausted)?;
    Ok(Some(state))
}

/// Like [`alone`], but adds a learner to replace each removed member, and advances the revision by
/// [`revision_jump`]. It does so even for the only member, whose directory may be an older copy.
///
/// # Errors
/// See `alone`.
#[doc(hidden)]
pub fn with_places(me: MemberId, this: Release, recovered: &Recovered, unix_ms: u64) -> Result<State, Unfit> {
    let Replayed { state: before, mine, term, .. } = Replayed::of(me, recovered)?;
    let mut state = before.clone();
    remove_other_members(&mut state, mine);
    state.check_version(me, this)?;
    reserve_slots(&mut state, &before, unix_ms);
    let jump = revision_jump(state.mvcc.revision(), unix_ms);
    skip_ahead(&mut state, term, jump).ok_or(Unfit::Exhausted)?;
    Ok(state)
}

/// Returns the amount by which a recovery at `unix_ms` advances `known`, the highest known revision.
///
/// A fixed jump would reuse the revisions of an earlier recovery that left no trace. Instead, the revision
/// jumps to a time-based counter that advances faster than a cluster can write. The counter stays below
/// 10^14, which Lua's JSON encoder prints exactly, until 2057.
#[doc(hidden)]
pub fn revision_jump(known: i64, unix_ms: u64) -> u64 {
    const START_OF_2026_MS: u64 = 1_767_225_600_000;
    const REVISIONS_PER_MS: u64 = 100;
    let counter = unix_ms.saturating_sub(START_OF_2026_MS).saturating_mul(REVISIONS_PER_MS);
    // Fall back to the fixed jump if the clock is behind or the cluster is ahead of the counter.
    counter.checked_sub(known.cast_unsigned()).filter(|jump| *jump > 0).unwrap_or(SKIPPED.into())
}

/// The result of applying a member's whole log, including its uncommitted entries.
struct Replayed {
    state: State,
    /// The member's own entry, even if an uncommitted entry has removed it from `state`.
    mine: Member,
    /// The highest term that the member has reached.
    term: u64,
    /// Whether the member needs no other vote. A possibly uncommitted membership change does not make it the
    /// only voter, because the previous voters would have to commit it.
    is_alone: bool,
}

impl Replayed {
    fn of(me: MemberId, Recovered { state, log, .. }: &Recovered) -> Result<Replayed, Unfit> {
        if state.is_joining() || me.is_witness() {
            return Err(Unfit::Joining);
        }
        let mut state = state.clone();
        let mut mine = state.members().get(&me).cloned();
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
        let term = log.hard_state.term.max(state.applied.1);
        Ok(Replayed { state, mine: mine.ok_or(Unfit::Removed)?, term, is_alone })
    }
}

/// Begins a [replacement](crate::replacement) of each member that was removed since `before`. The lost
/// members can then join without a client's credentials, and no quorum depends on one until it has caught up.
fn reserve_slots(state: &mut State, before: &State, unix_ms: u64) {
    for old in before.members().values() {
        let peer_urls = final_urls(old);
        let is_taken = state.members.values().flat_map(final_urls).any(|url| peer_urls.contains(&url));
        // Skip a member that was already being replaced, because its replacement gets the slot.
        if state.removed.contains(&old.id) && !is_taken && before.replacements().of_old(old.id).is_none() {
            let id = state.replacements().id_after_recovery(old, unix_ms);
            state.members.insert(id, Member::new(id, peer_urls, true));
        }
    }
}

/// Returns the state of a cluster with only this member, with `lost_keys` deleted. As with [`alone`], the
/// history is compacted and the revision skips ahead. `state` must include the whole log, and `term` is the
/// highest term that the member may have reached.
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
    // Reset this member's dedup window, because its boot count may be lost. This is safe because no earlier
    // command can still arrive.
    state.window.forget(me);
    remove_other_members(&mut state, mine);
    state.check_version(me, Release::THIS)?;
    let term = term.max(state.applied.1);
    skip_ahead(&mut state, term, SKIPPED.into()).ok_or(Unfit::Exhausted)?;
    Ok(state)
}

/// Returns `state` with the keys and leases of `backup`. The backup's users and roles are also used if its
/// auth revision is higher.
#[doc(hidden)]
pub fn with_backup(state: &State, backup: &State) -> State {
    let State { mvcc, leases, flushed_leases, auth, .. } = backup.clone();
    let auth = if auth.revision() > state.auth.revision() { auth } else { state.auth.clone() };
    State { mvcc, leases, flushed_leases, auth, ..state.clone() }
}

fn is_only_voter(state: &State, me: MemberId) -> bool {
    state.members().len() == 1 && state.members().get(&me).is_some_and(|me| !me.is_learner)
}

/// Removes all other members, as if by commands. A surviving learner is promoted, because there would be no
/// voter otherwise. The member's release is cleared so that it publishes it again, which determines the
/// cluster version.
fn remove_other_members(state: &mut State, mine: Member) {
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

fn skip_ahead(state: &mut State, term: u64, revisions: u64) -> Option<()> {
    state.mvcc.skip_revisions(revisions)?;
    state.auth.skip_revisions(SKIPPED)?;
    state.applied = (state.applied.0.checked_add(u64::from(SKIPPED))?, term.checked_add(1)?);
    let hash = state.hash();
    state.history.recover_at(state.applied, hash);
    Some(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::membership::{InitialCluster, MembershipChange};

    #[test]
    fn later_recovery_exceeds_earlier_revisions() {
        let after = |known: i64, unix_ms| known + revision_jump(known, unix_ms).cast_signed();
        let first = after(500, 1_800_000_000_000);
        assert_eq!(first, 3_277_440_000_000, "the counter of earlier releases");
        assert_eq!([7, first + 99].map(|known| after(known, 1_800_000_000_001)), [first + 100; 2]);
        assert_eq!([0, 1_800_000_000_000].map(|unix_ms| after(first, unix_ms)), [first + 1_000_000_000; 2]);
    }

    #[test]
    fn lost_members_get_one_slot_with_their_role() {
        let member = |id, host: &str, is_learner| (id, Member::new(id, vec![host.to_owned()], is_learner));
        let members = BTreeMap::from([
            member(MemberId(1), "survivor", false),
            member(MemberId(2), "replaced", false),
            member(MemberId(3), "learner", true),
            member(MemberId(4).to_witness(), "witness", false),
        ]);
        let mut before = State::first(&InitialCluster { members, id: crate::ids::ClusterId(1) });
        let old = &before.members[&MemberId(2)];
        let MembershipChange::Add { id, peer_urls, .. } =
            before.replacements().begin(old, old.peer_urls.clone())
        else {
            panic!("a replacement begins with a learner")
        };
        before.members.insert(id, Member::new(id, peer_urls, true));
        let mut state = before.clone();
        remove_other_members(&mut state, before.members[&MemberId(1)].clone());
        reserve_slots(&mut state, &before, 0);
        let places = state.replacements().unfinished().into_iter();
        let mut places = Vec::from_iter(places.map(|place| {
            (state.members[&place.new].peer_urls[0].as_str(), place.is_promoted, place.new.is_witness())
        }));
        places.sort_unstable();
        assert_eq!(places, [("learner", false, false), ("replaced", true, false), ("witness", true, true)]);
    }
}
