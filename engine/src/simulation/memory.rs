//! Simulated memory corruption: one bit flips in a superseded value, which commands no longer read but
//! readers of history do.

use std::cell::RefCell;
use std::collections::BTreeMap;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Memory {
    /// A bit will flip at this position, in millionths of the superseded values.
    Due(u32),
    Damaged,
}

thread_local! {
    /// The corruption state of each member, by member ID.
    static MEMBERS: RefCell<BTreeMap<u64, Memory>> = const { RefCell::new(BTreeMap::new()) };
}

/// Flips a bit in the member's memory as soon as it holds a superseded value. At most one per process: a
/// second flip of the same bit would repair it.
pub fn damage(member: u64, at_per_million: u32) {
    crate::probe!("memory_corruption_requested_twice", is_damaged(member));
    MEMBERS.with_borrow_mut(|members| _ = members.entry(member).or_insert(Memory::Due(at_per_million)));
}

/// Whether a bit has flipped.
pub fn is_damaged(member: u64) -> bool {
    MEMBERS.with_borrow(|members| members.get(&member) == Some(&Memory::Damaged))
}

/// Forgets past and pending corruption, for example because the member restarted.
pub fn renew(member: u64) {
    MEMBERS.with_borrow_mut(|members| _ = members.remove(&member));
}

/// Calls `flip` with the position if a flip is due. `flip` returns whether it found a value to corrupt.
pub(crate) fn flip_if_due(member: u64, flip: impl FnOnce(u32) -> bool) {
    if let Some(Memory::Due(at_per_million)) = MEMBERS.with_borrow(|members| members.get(&member).copied())
        && flip(at_per_million)
    {
        MEMBERS.with_borrow_mut(|members| _ = members.insert(member, Memory::Damaged));
    }
}
