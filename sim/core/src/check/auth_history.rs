//! Records every auth state (users, roles and credentials) and when each member applied it.
//!
//! The reference model computes the states from the applied entries, independently of the members' own state.

use super::conversion;
use super::credential_model::Credentials;
use detcd_engine::command::{Caller, Command, Proposal, decode_entry};
use detcd_engine::effects::Effects;
use detcd_engine::engine::Status;
use detcd_engine::gate::{Gate, Phase};
use detcd_engine::ids::{CommandId, MemberId};
use detcd_engine::membership::Member;
use detcd_engine::probe;
use detcd_engine::raft::{LogEntry, LogRecord};
use detcd_engine::request::{AuthChange, MembershipChange};
use detcd_proptests::reference::auth::Auth;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// The auth history recorded so far. Clones share state.
#[derive(Clone, Debug, Default)]
pub struct AuthHistory(Arc<Mutex<Inner>>);

#[derive(Debug, Default)]
struct Inner {
    /// The auth, membership and alarm proposals in each member's log, by member index and then log index.
    logs: BTreeMap<usize, BTreeMap<u64, Vec<Proposal>>>,
    /// The newest index that any member applied.
    applied: u64,
    /// The IDs of applied commands, so that a duplicate is applied only once.
    done: BTreeSet<CommandId>,
    /// Removed members, whose proposals are ignored.
    removed: BTreeSet<MemberId>,
    /// The cutover gate. Auth changes are rejected while it is closed.
    gate: Gate,
    states: AuthStates,
}

/// All auth states, in log order.
#[derive(Clone, Debug)]
pub struct AuthStates {
    /// The first element is the state of an empty log.
    states: Vec<AuthState>,
    /// Each member's applied state over time. It can go back after a restart.
    had: BTreeMap<usize, Vec<Had>>,
    /// The highest revision of any member over time.
    newest: Vec<(Duration, i64)>,
}

/// A member's applied state from time `since` on.
#[derive(Clone, Copy, Debug)]
struct Had {
    since: Duration,
    /// The number of auth states that the member has applied.
    states: usize,
    revision: i64,
}

/// The auth states and store revisions that a call may have observed.
#[derive(Debug)]
pub(super) struct Met<'a> {
    states: &'a [AuthState],
    pub(super) revisions: RangeInclusive<i64>,
}

impl Met<'_> {
    pub(super) fn states(&self) -> impl Iterator<Item = &Auth> {
        self.states.iter().map(|state| &state.auth)
    }

    pub(super) fn credentials(&self) -> impl Iterator<Item = &Credentials> {
        self.states.iter().map(|state| &state.credentials)
    }
}

/// One state of users and roles.
#[derive(Clone, Debug, Default)]
struct AuthState {
    /// The index of the entry that produced this state.
    index: u64,
    /// The simulated time at which a member first applied it.
    since: Duration,
    auth: Auth,
    credentials: Credentials,
}

impl AuthHistory {
    /// Records the effects and the resulting status of one loop iteration of member `place`.
    pub fn turn(&self, place: usize, effects: &Effects, status: &Status) {
        let mut inner = self.0.lock().expect("no panic while it is held");
        let records = effects.persist.iter().flat_map(|persist| &persist.records);
        for record in records {
            if let LogRecord::Append { entries, .. } = record {
                inner.append(place, entries);
            }
        }
        for (index, _) in &effects.applied {
            inner.apply(place, *index, effects.members.as_deref());
        }
        inner.states.record_applied(place, status.applied, status.revision, crate::clock::simulated_now());
    }

    /// Returns a copy of all states recorded so far.
    pub fn states(&self) -> AuthStates {
        self.with_states(AuthStates::clone)
    }

    pub(crate) fn with_states<T>(&self, read: impl FnOnce(&AuthStates) -> T) -> T {
        read(&self.0.lock().expect("no panic while it is held").states)
    }
}

impl Default for AuthStates {
    fn default() -> AuthStates {
        AuthStates { states: vec![AuthState::default()], had: BTreeMap::new(), newest: Vec::new() }
    }
}

impl AuthStates {
    /// Returns the latest auth state.
    pub(crate) fn last(&self) -> &Auth {
        &self.states.last().expect("there is a first one").auth
    }

    /// The passwords that a user has had, newest first.
    pub(crate) fn passwords_of(&self, user: &str) -> Vec<String> {
        let mut passwords =
            Vec::from_iter(self.states.iter().rev().filter_map(|state| state.credentials.password_of(user)));
        passwords.dedup();
        passwords.into_iter().map(str::to_owned).collect()
    }

    /// Returns the time at which a member first exceeded `revision`.
    pub(crate) fn first_after(&self, revision: i64) -> Option<Duration> {
        self.newest.iter().find(|(_, newest)| *newest > revision).map(|(at, _)| *at)
    }

    /// Adds a state, unless the reference rejects the change.
    pub(super) fn apply(&mut self, index: u64, since: Duration, change: AuthChange) {
        let mut next =
            AuthState { index, since, ..self.states.last().expect("there is a first one").clone() };
        next.credentials.apply(index, &change);
        if next.auth.change(&conversion::auth_change(change)).is_some() {
            self.states.push(next);
        }
    }

    fn record_applied(&mut self, place: usize, applied: u64, revision: i64, now: Duration) {
        let states = self.states.partition_point(|state| state.index <= applied);
        let had = self.had.entry(place).or_default();
        if had.last().is_none_or(|before| (before.states, before.revision) != (states, revision)) {
            had.push(Had { since: now, states, revision });
        }
        if self.newest.last().is_none_or(|(_, before)| *before < revision) {
            self.newest.push((now, revision));
        }
    }

    /// Returns the states that a linearizable call between `since` and `until` may have observed.
    pub(super) fn between(&self, since: Duration, until: Duration) -> Met<'_> {
        let first = self.states.partition_point(|state| state.since < since).saturating_sub(1);
        let last = self.states.partition_point(|state| state.since <= until);
        let oldest = self.newest.partition_point(|(at, _)| *at < since).checked_sub(1);
        let oldest = oldest.map_or(1, |before| self.newest[before].1);
        Met { states: &self.states[first..last], revisions: oldest..=self.newest_until(until) }
    }

    /// Like `between`, for a call that reads the possibly stale state of member `place`.
    pub(super) fn at(&self, place: usize, since: Duration, until: Duration) -> Met<'_> {
        self.met(self.applied_by(place, since, until).iter())
    }

    /// Like `at`, for a call that is authorized by any member that believes it is the leader.
    pub(super) fn at_any(&self, since: Duration, until: Duration) -> Met<'_> {
        self.met(self.had.keys().flat_map(|place| self.applied_by(*place, since, until)))
    }

    /// Returns the applied states of member `place` between `since` and `until`.
    fn applied_by(&self, place: usize, since: Duration, until: Duration) -> &[Had] {
        let had = self.had.get(&place).map_or(&[][..], |had| had);
        let first = had.partition_point(|had| had.since < since).saturating_sub(1);
        let last = had.partition_point(|had| had.since <= until);
        &had[first..last]
    }

    /// Returns the smallest range of states and revisions that covers the applied states in `had`.
    fn met<'a>(&'a self, had: impl Iterator<Item = &'a Had> + Clone) -> Met<'a> {
        let states = had.clone().map(|had| had.states);
        let states = states.clone().min().zip(states.max());
        let revisions = had.map(|had| had.revision);
        let revisions = revisions.clone().min().zip(revisions.max());
        Met {
            states: states.map_or(&[], |(least, most)| &self.states[least - 1..most]),
            revisions: revisions.map_or(1..=1, |(oldest, newest)| oldest..=newest),
        }
    }

    fn newest_until(&self, until: Duration) -> i64 {
        let count = self.newest.partition_point(|(at, _)| *at <= until);
        count.checked_sub(1).map_or(1, |last| self.newest[last].1)
    }
}

impl Inner {
    /// Appends `entries`, first truncating the log at the index of the first one.
    fn append(&mut self, place: usize, entries: &[LogEntry]) {
        let Some(first) = entries.first() else { return };
        let log = self.logs.entry(place).or_default();
        log.split_off(&first.index);
        for entry in entries {
            let changes = changes_in(entry);
            if !changes.is_empty() {
                log.insert(entry.index, changes);
            }
        }
    }

    /// Applies the entries up to `index`. The first member to apply an index has the entry in its log,
    /// because a snapshot only covers entries that another member has applied. `members` is the membership
    /// after the loop iteration, if it changed. It shows whether a removal succeeded, since IDs are never
    /// reused.
    fn apply(&mut self, place: usize, index: u64, members: Option<&[Member]>) {
        if index <= self.applied {
            return;
        }
        // After a streamed replay, a restarted member reports only its last index. It may be the first member
        // to apply the preceding entries, so process those too.
        let unseen = std::mem::replace(&mut self.applied, index) + 1..=index;
        let entries: Vec<_> = self.logs.entry(place).or_default().extract_if(unseen, |_, _| true).collect();
        for (index, proposals) in entries {
            self.apply_entry(index, proposals, members);
        }
    }

    fn apply_entry(&mut self, index: u64, proposals: Vec<Proposal>, members: Option<&[Member]>) {
        for Proposal { id, caller, command } in proposals {
            if self.removed.contains(&id.member) {
                continue;
            }
            let auth = self.states.last();
            let may_administer = match &caller {
                Caller::Member => true,
                Caller::Anonymous => auth.may_administer(None),
                Caller::User(identity) => auth.may_administer(Some(&identity.name)),
            };
            let change = match command {
                Command::Auth(change) => change,
                Command::Membership(MembershipChange::Remove(member), ..) => {
                    let is_gone = |members: &[Member]| members.iter().all(|is| is.id != member);
                    self.removed.extend(members.is_some_and(is_gone).then_some(member));
                    continue;
                }
                Command::AlarmActivate(alarm) => {
                    let is_next = |gate: &Gate| gate.attempt == self.gate.attempt + 1;
                    let wanted = Gate::of_alarm(alarm).filter(is_next);
                    probe!("gate_change_not_permitted", wanted.is_some() && !may_administer);
                    self.gate =
                        wanted.filter(|_| self.done.insert(id) && may_administer).unwrap_or(self.gate);
                    continue;
                }
                _ => continue,
            };
            if self.done.insert(id) && may_administer && self.gate.phase != Phase::Closed {
                self.states.apply(index, crate::clock::simulated_now(), change);
            }
        }
    }
}

fn changes_in(entry: &LogEntry) -> Vec<Proposal> {
    if entry.data.is_empty() {
        return Vec::new();
    }
    let mut proposals =
        decode_entry(entry.data.clone()).expect("what a member puts into its log can be read");
    proposals.retain(|proposal| {
        matches!(proposal.command, Command::Auth(_) | Command::Membership(..) | Command::AlarmActivate(_))
    });
    proposals
}
