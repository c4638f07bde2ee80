//! Finds the values that WAL entries need when they are applied before an engine exists.

use crate::command::{Proposal, decode_entry};
use crate::mvcc::Missing;
use crate::raft::LogEntry;
use crate::state::State;

/// Decodes an entry's proposals. Returns none if decoding fails; the error is reported when the entry is
/// applied.
fn proposals(entry: &LogEntry) -> Vec<Proposal> {
    decode_entry(entry.data.clone()).unwrap_or_default()
}

/// Values that must be provided before the next entry is applied. Call it until it returns `None`.
pub fn missing_for_entry(state: &State, entry: &LogEntry) -> Option<Missing> {
    let proposals = proposals(entry);
    if !proposals.iter().any(|proposal| state.may_miss_values(&proposal.command)) {
        return None;
    }
    // The values that a command needs depend on the commands before it.
    let mut trial = state.clone();
    trial.begin_entry(entry.index, entry.term, None);
    (0..proposals.len()).find_map(|at| {
        let missing = trial.missing_values(&proposals[at..]);
        if missing.is_none() {
            trial.apply(&proposals[at]);
        }
        missing
    })
}
