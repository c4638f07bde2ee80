//! What a revert reports about each key.

use super::diff::Step;
use crate::ctl::report::{Report, cell, lease, text};
use bytes::Bytes;
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// The remaining TTL of each lease in the plan, in seconds. `None` if it is gone.
pub(super) type Leases = BTreeMap<i64, Option<i64>>;

/// Those that need attention come first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Outcome {
    Conflict,
    LeaseGone,
    Planned,
    Reverted,
    AlreadyReverted,
}

impl Outcome {
    /// The name in JSON, and the text in a table.
    fn names(self) -> (&'static str, &'static str) {
        match self {
            Outcome::Conflict => ("conflict", "skipped: written since the preview"),
            Outcome::LeaseGone => ("lease_gone", "skipped: lease is gone"),
            Outcome::Planned => ("planned", "planned"),
            Outcome::Reverted => ("reverted", "reverted"),
            Outcome::AlreadyReverted => ("already_reverted", "already reverted"),
        }
    }
}

pub(super) struct Row {
    key: Bytes,
    action: &'static str,
    lease: i64,
    current_lease: i64,
    /// Shortened, because all rows are held in memory.
    value: Option<String>,
    current_value: Option<String>,
    pub(super) outcome: Outcome,
}

impl Row {
    pub(super) fn new(step: &Step, outcome: Outcome) -> Row {
        Row {
            key: step.key.clone(),
            action: step.action(),
            lease: step.lease,
            current_lease: step.current.as_ref().map_or(0, |kv| kv.lease()),
            value: step.value.as_deref().map(cell),
            current_value: step.current.as_ref().map(|kv| cell(kv.value())),
            outcome,
        }
    }

    pub(super) fn as_json(&self, leases: &Leases) -> Value {
        json!({
            "key": text(&self.key),
            "action": self.action,
            "status": self.outcome.names().0,
            "value": self.value,
            "lease": lease(self.lease),
            "lease_ttl": ttl_secs(leases, self.lease),
            "current_value": self.current_value,
            "current_lease": lease(self.current_lease),
            "current_lease_ttl": ttl_secs(leases, self.current_lease),
        })
    }
}

fn ttl_secs(leases: &Leases, id: i64) -> Option<i64> {
    leases.get(&id).copied().flatten()
}

/// Adds the first rows, the counts of all, and in a preview the keys that have a live lease.
pub(super) fn tabulate(report: &mut Report, rows: &[Row], leases: &Leases, limit: usize) {
    let cells = |row: &Row| {
        let [from, to] = [&row.current_value, &row.value].map(|value| value.clone().unwrap_or_default());
        vec![row.action.into(), cell(&row.key), lease(row.lease), row.outcome.names().1.into(), from, to]
    };
    report.table(
        &["action", "key", "lease", "status", "from value", "to value"],
        rows.iter().take(limit).map(cells),
    );
    let live = |row: &Row| {
        let current = match row.action {
            "delete" => "deletes a key that its client still holds",
            _ => "changes a key that its client still holds",
        };
        let effects = [(row.current_lease, current), (row.lease, "the restored key expires with the lease")];
        effects.into_iter().find_map(|(id, effect)| {
            Some(vec![lease(id), format!("{}s", ttl_secs(leases, id)?), cell(&row.key), effect.to_owned()])
        })
    };
    let live = rows.iter().filter(|row| row.outcome == Outcome::Planned).filter_map(live);
    report.table(&["live lease", "ttl", "key", "effect"], live.clone().take(limit));
    if rows.len() > limit {
        report.note(format!("{} more keys are not shown; raise --limit to see them.", rows.len() - limit));
    }
    let mut counts = BTreeMap::new();
    rows.iter().for_each(|row| *counts.entry((row.outcome, row.action)).or_insert(0) += 1);
    for ((outcome, action), count) in &counts {
        report.note(format!("{count} to {action}: {}", outcome.names().1));
    }
    if let count @ 1.. = live.count() {
        report.note(format!("{count} with a live lease, such as a lock or a registration"));
    }
}
