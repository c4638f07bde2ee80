//! Checks that a user can do exactly what its roles permit.
//!
//! A call is authorized against the auth state at some point between its request and its response. For a
//! local read, that is the possibly stale state of its member. The call may succeed if one of those states
//! allows it, and may be rejected if one does not. `auth_history` derives the states from the log, and the
//! reference model decides what they allow. A lease gives access to its attached keys, so the permissions for
//! a lease request also depend on the revision that the call observed.

use super::auth_history::AuthStates;
use super::conversion;
use super::promise::Promise;
use super::real_time::{is_linearizable, writes};
use super::reference_history::ReferenceHistory;
use super::serialization::Places;
use crate::history::{Operation, Outcome, StreamLog};
use crate::watch_response::WatchResponse;
use crate::workload::{Load, guests};
use detcd_engine::request::{AuthRequest, Request, RequestError};
use detcd_engine::watch::{WatchInput, WatchRefusal};
use detcd_proptests::reference::auth::{Auth, World};
use detcd_proptests::reference::{KeyRange, Op, Put, Txn, Write};
use std::ops::RangeInclusive;
use std::time::Duration;

/// A permission that a call requires.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Need {
    Read(KeyRange),
    Write(KeyRange),
    /// Be an existing user, with any permissions.
    BeSomebody,
    Administer,
    /// Read the keys of a lease.
    ReadLease(i64),
    /// Write the keys of a lease.
    WriteLease(i64),
}

/// Checks that every success and rejection agrees with an auth state that the call may have observed.
///
/// # Errors
/// Returns the violated invariant and the offending call.
pub fn check(
    operations: &[Operation],
    streams: &[StreamLog],
    load: &Load,
    states: &AuthStates,
    reference: &ReferenceHistory,
    places: &Places,
) -> Result<(), String> {
    let judge = Judge { load, states, reference, places, world: guests::world() };
    operations.iter().try_for_each(|operation| judge.check_operation(operation))?;
    streams.iter().try_for_each(|stream| judge.check_stream(stream))
}

struct Judge<'a> {
    load: &'a Load,
    states: &'a AuthStates,
    reference: &'a ReferenceHistory,
    places: &'a Places,
    world: World,
}

impl Judge<'_> {
    fn check_operation(&self, operation: &Operation) -> Result<(), String> {
        let Some(answered) = operation.answered else { return Ok(()) };
        let user = self.load.user_of(operation.client);
        let (since, until) = (operation.invoked.at, answered.at);
        let met = match &operation.request {
            Request::LeaseKeepAlive(_) | Request::LeaseTimeToLive(_) => self.states.at_any(since, until),
            request if is_linearizable(request) => self.states.between(since, until),
            _ => self.states.at(operation.member, since, until),
        };
        let revisions = self.revision_met(operation).map_or(met.revisions.clone(), |met| met..=met);
        let needs = self.needs_at(revisions, &needs(&operation.request));
        let was_allowed = |state| needs.iter().any(|needs| self.allows(state, user, needs));
        let was_refused = |state| needs.iter().any(|needs| !self.allows(state, user, needs));
        let is_right = match &operation.outcome {
            Outcome::Done(_) => met.states().any(was_allowed),
            Outcome::Refused(RequestError::PermissionDenied) => met.states().any(was_refused),
            // The login failed, so the user must have been deleted. Logins are linearizable.
            Outcome::Refused(RequestError::AuthFailed) => {
                let is_gone =
                    |state: &Auth| state.is_enabled() && user.is_some_and(|user| !state.has_user(user));
                self.states.between(since, until).states().any(is_gone)
            }
            Outcome::Refused(
                RequestError::UserEmpty | RequestError::InvalidAuthToken | RequestError::AuthOldRevision,
            ) => self.states.between(Duration::ZERO, until).states().any(Auth::is_enabled),
            Outcome::Refused(_) | Outcome::NotDone | Outcome::Unknown => true,
        };
        if is_right { Ok(()) } else { Err(self.broken(operation.client, operation)) }
    }

    /// Returns the revision that a request was evaluated against, if its response reveals it.
    fn revision_met(&self, operation: &Operation) -> Option<i64> {
        let reply = operation.reply().filter(|_| is_linearizable(&operation.request))?;
        let is_new = match &operation.request {
            Request::LeaseRevoke(lease) => self.places.ends.get(&lease.0) == Some(&reply.revision),
            _ => writes(&reply.response),
        };
        Some(reply.revision - i64::from(is_new))
    }

    /// Expands the lease permissions in `needs` to the attached keys, once for each of `revisions`.
    fn needs_at(&self, revisions: RangeInclusive<i64>, needs: &[Need]) -> Vec<Vec<Need>> {
        if !needs.iter().any(|need| matches!(need, Need::ReadLease(_) | Need::WriteLease(_))) {
            return vec![needs.to_vec()];
        }
        let at = |revision| {
            let keys = |lease: &i64| self.reference.keys_of(*lease, revision).into_iter().map(KeyRange::one);
            let needs = needs.iter().flat_map(|need| match need {
                Need::ReadLease(lease) => keys(lease).map(Need::Read).collect(),
                Need::WriteLease(lease) => keys(lease).map(Need::Write).collect(),
                need => vec![need.clone()],
            });
            needs.collect()
        };
        let mut all: Vec<Vec<Need>> = revisions.map(at).collect();
        all.dedup();
        all
    }

    fn allows(&self, state: &Auth, user: Option<&str>, needs: &[Need]) -> bool {
        let refusal = |is_write, keys: &KeyRange| {
            let user = user.map(|user| (user, state.revision()));
            state.refusal(&self.world, user, is_write, keys)
        };
        state.may_administer(user)
            || needs.iter().all(|need| match need {
                Need::Read(keys) => refusal(false, keys).is_none(),
                Need::Write(keys) => refusal(true, keys).is_none(),
                Need::BeSomebody => user.is_some_and(|user| state.has_user(user)),
                Need::Administer => false,
                Need::ReadLease(_) | Need::WriteLease(_) => unreachable!("these were replaced by their keys"),
            })
    }

    /// Checks a watch stream. Watchers are authorized against their member's local state.
    fn check_stream(&self, stream: &StreamLog) -> Result<(), String> {
        let user = self.load.user_of(stream.client);
        let asked = stream.asked.iter().filter_map(|(asked, input)| match input {
            WatchInput::Create(create) => Some((asked, create)),
            _ => None,
        });
        let answers = stream.received.iter().filter(|(_, response)| {
            matches!(response, WatchResponse::Created { .. } | WatchResponse::Rejected { .. })
        });
        for ((asked, create), (answered, response)) in asked.zip(answers) {
            let needs = [Need::Read(conversion::key_range(&create.range))];
            let was = |is_so: &dyn Fn(&Auth) -> bool| {
                self.states.at(stream.member, asked.at, answered.at).states().any(is_so)
            };
            let is_right = match response {
                WatchResponse::Created { .. } => was(&|state| self.allows(state, user, &needs)),
                WatchResponse::Rejected { reason, .. } => match reason {
                    WatchRefusal::PermissionDenied => was(&|state| !self.allows(state, user, &needs)),
                    WatchRefusal::InvalidAuthToken
                    | WatchRefusal::AuthOldRevision
                    | WatchRefusal::UserEmpty => was(&Auth::is_enabled),
                    WatchRefusal::EmptyRange | WatchRefusal::DuplicateId | WatchRefusal::Compacted => true,
                },
                _ => true,
            };
            if !is_right {
                return Err(self.broken(stream.client, (create, response)));
            }
        }
        Ok(())
    }

    fn broken(&self, client: usize, what: impl std::fmt::Debug) -> String {
        let user = self.load.user_of(client).unwrap_or("nobody");
        Promise::Permissions.broken(format!("{user} did not have the right, or had it: {what:?}"))
    }
}

/// Returns the permissions that a request requires.
fn needs(request: &Request) -> Vec<Need> {
    match request {
        Request::LeaseGrant(_) => vec![Need::BeSomebody],
        Request::LeaseRevoke(lease) | Request::LeaseKeepAlive(lease) => {
            vec![Need::BeSomebody, Need::WriteLease(lease.0)]
        }
        Request::LeaseTimeToLive(asked) if asked.keys => vec![Need::BeSomebody, Need::ReadLease(asked.id.0)],
        Request::LeaseTimeToLive(_) => vec![Need::BeSomebody],
        Request::Range(range) => vec![Need::Read(conversion::key_range(&range.range))],
        Request::Auth(AuthRequest::Change(_)) => vec![Need::Administer],
        request => conversion::write(request).map(|write| needs_of_write(&write)).unwrap_or_default(),
    }
}

fn needs_of_write(write: &Write) -> Vec<Need> {
    match write {
        Write::Put(put) => needs_of_put(put),
        Write::DeleteRange(delete) => with_prev(delete.keys.clone(), delete.prev_kv),
        Write::Txn(txn) => needs_of_txn(txn),
        Write::Compact(_) | Write::LeaseGrant(..) | Write::LeaseRevoke(_) => Vec::new(),
    }
}

/// Returns the permissions for a put. Attaching a key to a lease requires write permission for all keys of
/// that lease.
fn needs_of_put(put: &Put) -> Vec<Need> {
    let lease = put.lease.filter(|lease| *lease != 0).map(Need::WriteLease);
    with_prev(KeyRange::one(put.key.clone()), put.prev_kv).into_iter().chain(lease).collect()
}

/// Returns the permissions for writing `keys`. With `prev_kv`, they include read permission.
fn with_prev(keys: KeyRange, prev_kv: bool) -> Vec<Need> {
    let read = prev_kv.then(|| Need::Read(keys.clone()));
    [Need::Write(keys)].into_iter().chain(read).collect()
}

/// Returns the permissions for a transaction: those of its compares and of both branches.
fn needs_of_txn(txn: &Txn) -> Vec<Need> {
    let compares = txn.compares.iter().map(|compare| Need::Read(compare.keys.clone()));
    let ops = txn.success.iter().chain(&txn.failure).flat_map(|op| match op {
        Op::Range(range) => vec![Need::Read(range.keys.clone())],
        Op::Put(put) => needs_of_put(put),
        Op::DeleteRange(delete) => with_prev(delete.keys.clone(), delete.prev_kv),
        Op::Txn(nested) => needs_of_txn(nested),
    });
    compares.chain(ops).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::fixtures::{self, done};
    use crate::history::KeyValue;
    use crate::workload::Role;
    use detcd_engine::request::{Access, AuthChange, LeaseId, Permission, Response};
    use std::collections::BTreeMap;

    /// Builds auth states in which `ann` may write `a` from second 10 to second 20.
    fn states() -> AuthStates {
        let text = |text: &str| text.to_owned();
        let add = |name| AuthChange::UserAdd { name: text(name), password: None };
        let grant = |user, role| AuthChange::UserGrantRole { user: text(user), role: text(role) };
        let permission = Some(Permission { access: Access::Write, key: "a".into(), range_end: "".into() });
        let changes = [
            (1, add("root")),
            (1, add("ann")),
            (1, AuthChange::RoleAdd(text("one"))),
            (1, grant("root", "root")),
            (1, grant("ann", "one")),
            (1, AuthChange::Enable),
            (10, AuthChange::RoleGrantPermission { role: text("one"), permission }),
            (
                20,
                AuthChange::RoleRevokePermission { role: text("one"), key: "a".into(), range_end: "".into() },
            ),
        ];
        let mut states = AuthStates::default();
        for (index, (at, change)) in (1..).zip(changes) {
            states.apply(index, Duration::from_secs(at), change);
        }
        states
    }

    fn put(client: usize, seconds: (u64, u64), outcome: Option<RequestError>) -> Operation {
        let times = (seconds.0 * 1000, seconds.1 * 1000);
        let put = done(times, fixtures::put("a", "1"), 2, Response::Put(None));
        let outcome = outcome.map_or(put.outcome.clone(), Outcome::Refused);
        Operation { client, outcome, ..put }
    }

    #[test]
    fn permission_applies_only_while_granted() {
        let load = Load { clients: vec![Role::Guests, Role::Users], ..Load::draw(crate::random::Seed(1)) };
        let states = states();
        let refused = Some(RequestError::PermissionDenied);
        for (client, seconds, outcome, is_right) in [
            (0, (11, 12), None, true),
            (0, (11, 12), refused, false),
            (0, (5, 6), None, false),
            (0, (5, 6), refused, true),
            (0, (21, 22), None, false),
            (0, (5, 11), None, true),
            (0, (5, 11), refused, true),
            (0, (19, 21), refused, true),
            (0, (11, 12), Some(RequestError::AuthFailed), false),
            (1, (5, 6), None, true),
            (1, (5, 6), refused, false),
        ] {
            let operations = [put(client, seconds, outcome)];
            let found =
                check(&operations, &[], &load, &states, &ReferenceHistory::default(), &Places::default());
            let expected = if is_right { None } else { Some(Promise::Permissions) };
            let broken = found.err().and_then(|text| Promise::of(&text));
            assert_eq!(broken, expected, "client {client}, {seconds:?} s: {outcome:?}");
        }
    }

    /// Revision 2 attaches `b` to a lease, and revision 3 revokes the lease.
    #[test]
    fn lease_revoke_requires_write_permission_for_its_keys() {
        let load = Load { clients: vec![Role::Guests, Role::Users], ..Load::draw(crate::random::Seed(1)) };
        let attached = KeyValue { lease: 7, ..fixtures::fresh("b", "1", 2) };
        let reference = fixtures::reference_history(vec![
            vec![fixtures::event(attached)],
            vec![fixtures::event(fixtures::key_value("b", "", (0, 3), 0))],
        ]);
        let places = Places { ends: BTreeMap::from([(7, 3)]), ..Places::default() };
        let (asked, answer) = (Request::LeaseRevoke(LeaseId(7)), Response::LeaseRevoke);
        for (client, revision, is_right) in [(0, 3, false), (0, 1, true), (1, 3, true)] {
            let revoked = done((11_000, 12_000), asked.clone(), revision, answer.clone());
            let revoked = Operation { client, ..revoked };
            let found = check(&[revoked], &[], &load, &states(), &reference, &places);
            assert_eq!(found.is_ok(), is_right, "client {client}, revision {revision}: {found:?}");
        }
    }

    #[test]
    fn prev_kv_in_nested_txn_requires_read_permission() {
        let txn = |text: &[(&'static str, bool)]| {
            let ops = text.iter().map(|(key, prev_kv)| {
                Op::Put(Put { key: (*key).into(), value: None, lease: None, prev_kv: *prev_kv })
            });
            Txn { compares: Vec::new(), success: Vec::new(), failure: ops.collect() }
        };
        let nested = Txn { success: vec![Op::Txn(txn(&[("a", true)]))], ..txn(&[("b", false)]) };
        let (a, b) = (KeyRange::one("a"), KeyRange::one("b"));
        assert_eq!(needs_of_txn(&nested), [Need::Write(a.clone()), Need::Read(a), Need::Write(b)]);
    }
}
