//! The replicated state. Only `apply` changes it.

mod apply;
mod authorize;
mod deletion;
mod membership;
mod memory_damage;
mod release;
mod values;
mod witness;

use crate::auth::Auth;
use crate::codec::Encode;
use crate::command::{put_alarm, put_urls};
use crate::dedup_window::DedupWindow;
use crate::gate::{Gate, Phase};
use crate::history::{EpochId, History};
use crate::ids::{ClusterId, CommandId, MemberId};
use crate::lease::{LeaseView, Lessor};
use crate::membership::{InitialCluster, Member};
use crate::mvcc::{Store, Total, View};
use crate::release::{Release, put_release};
use crate::replacement::Replacements;
use crate::request::Alarm;
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use twox_hash::XxHash3_128;

pub use apply::TokenChange;
pub(crate) use apply::{Applied, Effect, LeaseChange, Outcome, grows};
pub(crate) use deletion::Progress;
pub use memory_damage::MemoryDamage;
#[doc(hidden)]
pub use values::FilesUpdate;

/// The largest TTL, in seconds (etcd's `MaxLeaseTTL`).
pub const LEASE_TTL_SECS_MAX: i64 = 9_000_000_000;

/// The log index of every cluster's initial state, as if a single entry of term 1 had created it.
pub const FIRST_INDEX: u64 = crate::history::FIRST_INDEX;

/// The replicated state of a member.
#[derive(Clone, Debug)]
pub struct State {
    pub(crate) cluster: ClusterId,
    pub(crate) mvcc: Store,
    pub(crate) leases: Lessor,
    /// The leases that the store's index runs describe. Not replicated.
    pub(crate) flushed_leases: LeaseView,
    pub(crate) alarms: BTreeSet<Alarm>,
    /// The members whose NOSPACE alarm is known to have been raised automatically, not by an operator. The
    /// set is derived from the log, but is not part of the state hash.
    pub(crate) own_alarms: BTreeSet<MemberId>,
    pub(crate) gate: Gate,
    pub(crate) members: BTreeMap<MemberId, Member>,
    /// Removed members. Their IDs are never reused, and their commands and messages are ignored.
    pub(crate) removed: BTreeSet<MemberId>,
    /// The cluster version, and the target of a pending downgrade.
    pub(crate) version: Release,
    pub(crate) downgrade: Option<Release>,
    pub(crate) auth: Auth,
    pub(crate) window: DedupWindow,
    /// Index and term of the last entry applied.
    pub(crate) applied: (u64, u64),
    /// The history of the log up to the last applied entry. Not part of the state hash.
    pub(crate) history: History,
}

/// A cheap, immutable copy of the state, so that snapshots can be written while writes continue.
#[derive(Clone, Debug)]
pub struct StateView {
    pub(crate) cluster: ClusterId,
    pub(crate) mvcc: View,
    pub(crate) leases: LeaseView,
    pub(crate) flushed_leases: LeaseView,
    pub(crate) alarms: BTreeSet<Alarm>,
    pub(crate) own_alarms: BTreeSet<MemberId>,
    pub(crate) gate: Gate,
    pub(crate) members: BTreeMap<MemberId, Member>,
    pub(crate) removed: BTreeSet<MemberId>,
    pub(crate) version: Release,
    pub(crate) downgrade: Option<Release>,
    pub(crate) auth: Auth,
    pub(crate) window: DedupWindow,
    pub(crate) applied: (u64, u64),
    pub(crate) history: History,
    pub(crate) hash: u128,
    pub(crate) store_hash: u128,
    pub(crate) kept: Total,
}

/// The index and term of a restored state. Elections begin at term 2, so no log has such an entry.
const RESTORED: (u64, u64) = (FIRST_INDEX + 1, 1);

impl StateView {
    #[doc(hidden)]
    pub fn removed(&self) -> &BTreeSet<MemberId> {
        &self.removed
    }

    /// Whether the cluster is unused: no key was written, auth is unchanged, there are no leases, and the
    /// state is not a freshly restored one.
    #[doc(hidden)]
    pub fn is_unused(&self) -> bool {
        self.mvcc.revision() == 1
            && self.applied != RESTORED
            && self.leases.is_empty()
            && self.auth.revision() == Auth::default().revision()
    }

    #[doc(hidden)]
    pub fn history(&self) -> &History {
        &self.history
    }

    /// The store.
    pub fn store(&self) -> &View {
        &self.mvcc
    }

    /// The store's incrementally maintained hash.
    pub fn store_hash(&self) -> u128 {
        self.store_hash
    }

    /// The store hash at a readable revision, and the *live hash*: the store hash after a compaction at that
    /// revision, which is independent of earlier compactions. The cost is proportional to the number of later
    /// changes.
    #[doc(hidden)]
    pub fn hashes_at(&self, revision: i64) -> Option<(u128, u128)> {
        self.mvcc.hashes_at(self.kept, revision)
    }

    /// The members, by id.
    pub fn members(&self) -> &BTreeMap<MemberId, Member> {
        &self.members
    }

    #[doc(hidden)]
    pub fn replacements(&self) -> Replacements<'_> {
        Replacements { members: &self.members, removed: &self.removed }
    }

    /// See `State::is_joining`.
    pub fn is_joining(&self) -> bool {
        self.applied.0 == 0
    }
}

/// Compares the state hashes, which include the applied index.
impl PartialEq for StateView {
    fn eq(&self, other: &StateView) -> bool {
        self.hash == other.hash
    }
}

impl State {
    /// The state that every member of a new cluster starts from.
    pub fn first(cluster: &InitialCluster) -> State {
        State {
            cluster: cluster.id,
            mvcc: Store::new(),
            leases: Lessor::default(),
            flushed_leases: LeaseView::default(),
            alarms: BTreeSet::new(),
            own_alarms: BTreeSet::new(),
            gate: Gate::default(),
            members: cluster.members.clone(),
            removed: BTreeSet::new(),
            version: Release::FIRST,
            downgrade: None,
            auth: Auth::default(),
            window: DedupWindow::default(),
            applied: (FIRST_INDEX, 1),
            history: History::ending_at((FIRST_INDEX, 1)),
        }
    }

    /// The initial state of a member that joins a running cluster, which holds only the member list. The
    /// member grants votes, but considers itself neither a voter nor a learner until the leader's snapshot
    /// replaces this state.
    pub fn joining(cluster: &InitialCluster) -> State {
        State::first(cluster).moved_to((0, 0))
    }

    /// Sets the applied position, and resets the history to that position alone.
    pub(crate) fn moved_to(self, applied: (u64, u64)) -> State {
        State { applied, history: History::ending_at(applied), ..self }
    }

    /// Assigns a distinct log position to an initial state that is not empty, such as a restored one. Raft
    /// assumes that logs ending at the same position are equal, so a member that bootstrapped the same
    /// cluster from its flags would otherwise apply this member's entries to an empty state.
    #[doc(hidden)]
    #[must_use]
    pub fn with_own_position(self) -> State {
        let new = State::first(&InitialCluster { members: self.members.clone(), id: self.cluster });
        let is_restored = self.applied == new.applied && self.hash() != new.hash();
        let history = History::restored_at(RESTORED, self.hash());
        if is_restored { State { applied: RESTORED, history, ..self } } else { self }
    }

    /// Sets the gate of a restored state to `Phase::Shadow`, so that only a migration's replay may write.
    #[doc(hidden)]
    #[must_use]
    pub fn into_shadow(self) -> State {
        State { gate: self.gate.next(Phase::Shadow), ..self }
    }

    /// The cutover gate, or `None` while the member is joining.
    #[doc(hidden)]
    pub fn gate(&self) -> Option<Gate> {
        (!self.is_joining()).then_some(self.gate)
    }

    /// Whether the member has not received the cluster's state yet.
    pub fn is_joining(&self) -> bool {
        self.applied.0 == 0
    }

    /// Index and term of the last entry applied.
    pub fn applied(&self) -> (u64, u64) {
        self.applied
    }

    #[doc(hidden)]
    pub fn history(&self) -> &History {
        &self.history
    }

    /// Adopts the encoded history that was sent with this state's snapshot. Releases before 0.1.2 send none.
    #[doc(hidden)]
    pub fn adopt_history(&mut self, bytes: Bytes) {
        if let Some(history) = History::decode(bytes).ok().filter(|it| it.position() == self.applied) {
            self.history = history;
        }
    }

    /// Drops the fields that releases before 0.1.2 cannot read from a manifest.
    #[doc(hidden)]
    pub fn forget_history(&mut self) {
        self.history = History::ending_at(self.applied);
        self.own_alarms.clear();
    }

    /// The cluster's ID.
    pub fn cluster(&self) -> ClusterId {
        self.cluster
    }

    /// The members, by id.
    pub fn members(&self) -> &BTreeMap<MemberId, Member> {
        &self.members
    }

    /// The members that have been removed.
    pub fn removed(&self) -> &BTreeSet<MemberId> {
        &self.removed
    }

    pub(crate) fn replacements(&self) -> Replacements<'_> {
        Replacements { members: &self.members, removed: &self.removed }
    }

    /// Users, roles and permissions.
    pub fn auth(&self) -> &Auth {
        &self.auth
    }

    /// The store.
    pub fn store(&self) -> &Store {
        &self.mvcc
    }

    /// The state hash, which must be equal on all members at every applied index. It does not depend on the
    /// progress of physical compaction.
    pub fn hash(&self) -> u128 {
        let mut small = Vec::new();
        small.put_u64_field(self.cluster.0);
        small.put_u64_field(self.applied.0);
        small.put_u64_field(self.applied.1);
        put_alarms(&mut small, &self.alarms, self.gate);
        put_members(&mut small, &self.members);
        put_removed(&mut small, &self.removed);
        put_release(&mut small, Some(self.version));
        put_release(&mut small, self.downgrade);
        self.auth.put_summary(&mut small);
        small.extend_from_slice(&self.auth.sum().to_le_bytes());
        self.window.encode(&mut small);
        small.extend_from_slice(&self.mvcc.hash().to_le_bytes());
        small.put_u64_field(self.leases.grants());
        small.extend_from_slice(&self.leases.hash().to_le_bytes());
        XxHash3_128::oneshot(&small)
    }

    /// Returns a cheap, immutable copy.
    pub fn view(&self) -> StateView {
        StateView {
            cluster: self.cluster,
            mvcc: self.mvcc.view(),
            leases: self.leases.view(),
            flushed_leases: self.flushed_leases.clone(),
            alarms: self.alarms.clone(),
            own_alarms: self.own_alarms.clone(),
            gate: self.gate,
            members: self.members.clone(),
            removed: self.removed.clone(),
            version: self.version,
            downgrade: self.downgrade,
            auth: self.auth.clone(),
            window: self.window.clone(),
            applied: self.applied,
            history: self.history.clone(),
            hash: self.hash(),
            store_hash: self.mvcc.hash(),
            kept: self.mvcc.kept,
        }
    }

    /// The same state with a false log position, for the simulator's forged snapshots.
    #[cfg(feature = "simulation")]
    #[doc(hidden)]
    pub fn forged_at(self, index: u64, term: u64) -> State {
        self.moved_to((index, term))
    }

    /// Starts applying the entry at `index`. Its commands are applied next.
    pub(crate) fn begin_entry(&mut self, index: u64, term: u64, epoch: Option<EpochId>) {
        // I11
        assert_eq!(index, self.applied.0 + 1, "entry {index} applied after entry {}", self.applied.0);
        assert!(term >= self.applied.1, "entry {index} of term {term} applied after term {}", self.applied.1);
        self.applied = (index, term);
        self.history.push(term, epoch);
    }

    /// Whether this command was already applied, or is too old to be applied.
    pub(crate) fn was_applied(&self, id: CommandId) -> bool {
        self.removed.contains(&id.member) || self.window.was_applied(id)
    }
}

/// Encodes the alarms, followed by the gate unless it has never changed.
pub(crate) fn put_alarms(out: &mut Vec<u8>, alarms: &BTreeSet<Alarm>, gate: Gate) {
    let gate = (gate != Gate::default()).then(|| gate.to_alarm());
    out.put_u32_field(u32::try_from(alarms.len() + gate.iter().len()).expect("a few alarms"));
    for alarm in alarms.iter().chain(&gate) {
        put_alarm(out, *alarm);
    }
}

pub(crate) fn put_members(out: &mut Vec<u8>, members: &BTreeMap<MemberId, Member>) {
    out.put_u32_field(u32::try_from(members.len()).expect("a few members"));
    for member in members.values() {
        put_member(out, member);
        put_release(out, member.release);
    }
}

/// Encodes all fields except the release.
pub(crate) fn put_member(out: &mut Vec<u8>, member: &Member) {
    out.put_u64_field(member.id.0);
    out.put_bytes_field(member.name.as_bytes());
    put_urls(out, &member.peer_urls);
    put_urls(out, &member.client_urls);
    out.put_bool_field(member.is_learner);
    out.put_bool_field(member.incarnation.is_some());
    out.put_u64_field(member.incarnation.map_or(0, |incarnation| incarnation.0));
}

pub(crate) fn put_removed(out: &mut Vec<u8>, removed: &BTreeSet<MemberId>) {
    out.put_u32_field(u32::try_from(removed.len()).expect("far below 2^32 members"));
    for member in removed {
        out.put_u64_field(member.0);
    }
}
