//! Invariants of the Lock and Election services.
//!
//! The holder of a lock or an election at a revision is the oldest key under its prefix. There is one at
//! most, and holders follow each other in the order of their create revisions. Mutual exclusion and the
//! fencing order therefore hold if every response names the holder at its revision.

use super::promise::Promise;
use super::reference_history::ReferenceHistory;
use crate::history::{KeyValue, ServiceResult};
use crate::workload::fencing::Kind;
use detcd_proptests::reference::KeyRange;

/// Checks every response of the services against the store's history.
pub(crate) fn check(results: &[(usize, ServiceResult)], reference: &ReferenceHistory) -> Result<(), String> {
    let Some((client, result)) = results.iter().find(|(_, result)| !is_consistent(result, reference)) else {
        return Ok(());
    };
    let (promise, kind) = match result {
        ServiceResult::Locked { .. } | ServiceResult::Unlocked { .. } => (Promise::LockHolder, Kind::Lock),
        _ => (Promise::ElectionLeader, Kind::Election),
    };
    let mut holders: Vec<_> = (1..=reference.head())
        .map(|revision| (revision, holder(kind, revision, reference).map(|holder| holder.key)))
        .collect();
    holders.dedup_by(|later, earlier| later.1 == earlier.1);
    Err(promise
        .broken(format!("client {client} received {result:?}; the holders by revision are {holders:?}")))
}

fn holder(kind: Kind, revision: i64, reference: &ReferenceHistory) -> Option<KeyValue> {
    reference.at(&KeyRange::prefix(kind.prefix()), revision).min_by_key(|kv| kv.create_revision).cloned()
}

fn is_consistent(result: &ServiceResult, reference: &ReferenceHistory) -> bool {
    let leader_at = |revision| holder(Kind::Election, revision, reference);
    match result {
        ServiceResult::Locked { key, revision } => {
            holder(Kind::Lock, *revision, reference).is_some_and(|holder| holder.key == *key)
        }
        ServiceResult::Unlocked { key, revision } => reference.get(key, *revision).is_none(),
        ServiceResult::Elected { key, fence, by_revision } => (*fence..=*by_revision)
            .rev()
            .filter_map(leader_at)
            .any(|leader| leader.key == *key && leader.create_revision == *fence),
        ServiceResult::Proclaimed { fence, value, revision } => leader_at(*revision).is_some_and(|leader| {
            (leader.create_revision, leader.mod_revision, &leader.value) == (*fence, *revision, value)
        }),
        ServiceResult::Resigned { key, fence, revision } => {
            reference.get(key, *revision).is_none_or(|kv| kv.create_revision != *fence)
        }
        ServiceResult::Leader { leader, revision, floor } => {
            revision >= floor && leader_at(*revision).as_ref() == Some(leader)
        }
        ServiceResult::Observed(leaders) => {
            // A value from a read must be current at the header's revision, and one from a watch event at the
            // event's revision.
            let did_lead = |(revision, kv): &(i64, KeyValue)| {
                [*revision, kv.mod_revision].into_iter().any(|at| leader_at(at).as_ref() == Some(kv))
            };
            leaders.iter().all(did_lead)
                && leaders.is_sorted_by_key(|(_, kv)| (kv.create_revision, kv.mod_revision))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::fixtures::{event, fresh, key_value, reference_history};
    use ServiceResult::{Elected, Leader, Locked, Observed, Proclaimed, Resigned, Unlocked};

    /// `first` joins at revision 2 and `second` at 3. `first` changes its value at 4 and leaves at 5.
    fn queue(first: &'static str, second: &'static str) -> ReferenceHistory {
        let changes = [
            fresh(first, "1", 2),
            fresh(second, "2", 3),
            key_value(first, "3", (2, 4), 2),
            key_value(first, "", (0, 5), 0),
        ];
        reference_history(changes.map(|kv| vec![event(kv)]).into())
    }

    fn assert_verdicts(reference: &ReferenceHistory, promise: Promise, cases: Vec<(ServiceResult, bool)>) {
        for (result, is_valid) in cases {
            let violated = check(&[(0, result.clone())], reference).err().and_then(|text| Promise::of(&text));
            assert_eq!(violated, (!is_valid).then_some(promise), "{result:?}");
        }
    }

    #[test]
    fn only_the_oldest_key_holds_the_lock() {
        let (a, b) = ("lock/a", "lock/b");
        let cases = vec![
            (Locked { key: a.into(), revision: 3 }, true),
            (Locked { key: b.into(), revision: 4 }, false),
            (Locked { key: b.into(), revision: 5 }, true),
            (Locked { key: a.into(), revision: 5 }, false),
            (Unlocked { key: a.into(), revision: 5 }, true),
            (Unlocked { key: a.into(), revision: 4 }, false),
        ];
        assert_verdicts(&queue(a, b), Promise::LockHolder, cases);
    }

    #[test]
    fn only_the_oldest_key_leads() {
        let (a, b) = ("election/a", "election/b");
        let (first, changed, second) = (fresh(a, "1", 2), key_value(a, "3", (2, 4), 2), fresh(b, "2", 3));
        let cases = vec![
            (Elected { key: a.into(), fence: 2, by_revision: 5 }, true),
            (Elected { key: b.into(), fence: 3, by_revision: 5 }, true),
            (Elected { key: b.into(), fence: 3, by_revision: 4 }, false),
            (Elected { key: b.into(), fence: 2, by_revision: 5 }, false),
            (Proclaimed { fence: 2, value: "3".into(), revision: 4 }, true),
            (Proclaimed { fence: 3, value: "2".into(), revision: 3 }, false),
            (Resigned { key: a.into(), fence: 2, revision: 5 }, true),
            (Resigned { key: a.into(), fence: 2, revision: 4 }, false),
            (Leader { leader: first.clone(), revision: 3, floor: 3 }, true),
            (Leader { leader: first.clone(), revision: 3, floor: 4 }, false),
            (Leader { leader: first.clone(), revision: 4, floor: 4 }, false),
            (Observed(vec![(2, first.clone()), (5, changed.clone()), (5, second.clone())]), true),
            (Observed(vec![(4, changed), (2, first)]), false),
            (Observed(vec![(4, second)]), false),
        ];
        assert_verdicts(&queue(a, b), Promise::ElectionLeader, cases);
    }
}
