//! Scans of the key index for `ctl du` and `ctl history`. They run in slices on the reader threads, read no
//! values, and take memory in proportion to the size of the response.

pub(crate) mod history;
#[cfg(test)]
mod tests;
pub(crate) mod usage;

use crate::readers::KEYS_PER_STEP;
use detcd_engine::mvcc::{RecordRef, View};

/// Visits the next slice of versions from `next_key` on, by key and then oldest first. The second argument of
/// `visit` is whether the version is its key's newest. Returns whether the range has ended.
fn visit_slice(
    view: &View,
    next_key: &mut Vec<u8>,
    is_in_range: impl Fn(&[u8]) -> bool,
    mut visit: impl FnMut(&RecordRef, bool),
) -> bool {
    let mut records = view.versions_from(next_key).take_while(|record| is_in_range(record.key())).peekable();
    let mut visited = 0;
    while let Some(record) = records.next() {
        let is_newest = records.peek().is_none_or(|next| next.key() != record.key());
        visit(&record, is_newest);
        visited += 1;
        if is_newest && visited >= KEYS_PER_STEP {
            *next_key = [record.key(), b"\0"].concat();
            return false;
        }
    }
    true
}

/// Returns the prefix by which `key` is grouped. It ends at the `depth`th slash after the first `start`
/// bytes, or is the whole key if there are fewer slashes. A leading slash does not count, so `/a/b` and `a/b`
/// are both two levels deep.
pub(crate) fn group_of(key: &[u8], start: usize, depth: u32) -> &[u8] {
    let start = if key[..start].ends_with(b"/") { start } else { start + 1 };
    let mut slashes = (start..key.len()).filter(|at| key[*at] == b'/');
    let end = depth.checked_sub(1).and_then(|skipped| slashes.nth(skipped as usize));
    end.map_or(key, |end| &key[..=end])
}
