//! Tracks applied commands, so that a command that was forwarded twice is applied once.
//!
//! A follower resends a command if it sees no result, so the log can contain duplicates. A command's ID
//! consists of the originating member, its boot and an increasing number. For each member, a sliding window
//! that ends at the highest number seen records the applied numbers of the current boot. Numbers below the
//! window count as applied: such a late command is dropped, and its client has long since timed out with an
//! unknown outcome.

use crate::codec::{DecodeError, Decoder, Encode};
use crate::ids::{CommandId, MemberId};
use std::collections::BTreeMap;

/// How many command numbers are tracked per member, in an 8 KiB bitmap. At 20,000 commands per second through
/// one member, this covers three seconds; a forward is retried after one election timeout.
const WINDOW: u64 = 65_536;
const WINDOW_BYTES: usize = (WINDOW / 8) as usize;

/// The windows of all members. They are replicated state, because all members must drop the same commands.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct DedupWindow {
    by_member: BTreeMap<MemberId, MemberWindow>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct MemberWindow {
    boot: u32,
    /// The highest number seen.
    highest: u64,
    /// Bit `number % WINDOW` is set for each applied number in `highest - WINDOW + 1 ..= highest`. Stored in
    /// encoded form, because it is most of the input to the state hash, which tests compute after every
    /// entry.
    applied: Box<[u8; WINDOW_BYTES]>,
}

impl DedupWindow {
    /// Returns whether the command should be applied, and if so, marks it as applied. Number 0 denotes an
    /// internal command, which is idempotent and always admitted.
    pub(crate) fn admit(&mut self, id: CommandId) -> bool {
        if id.number == 0 {
            return true;
        }
        let window = self.by_member.entry(id.member).or_insert_with(|| MemberWindow::new(id.boot));
        if id.boot < window.boot {
            probe!("late_command_of_earlier_boot");
            return false;
        }
        if id.boot > window.boot {
            probe!("new_boot_of_a_member_seen");
            *window = MemberWindow::new(id.boot);
        }
        let is_new = window.admit(id.number);
        // I13: whether or not the command was new, it is never admitted again.
        assert!(window.was_applied(id.number), "command {id:?} was admitted and is forgotten");
        is_new
    }

    /// Whether the command was already applied, or is too old to be applied.
    pub(crate) fn was_applied(&self, id: CommandId) -> bool {
        let Some(window) = self.by_member.get(&id.member).filter(|_| id.number > 0) else {
            return false;
        };
        id.boot < window.boot || id.boot == window.boot && window.was_applied(id.number)
    }

    /// The boot and the number of the member's latest applied command.
    pub(crate) fn latest(&self, member: MemberId) -> (u32, u64) {
        self.by_member.get(&member).map_or((0, 0), |window| (window.boot, window.highest))
    }

    /// Drops the window of a removed member, whose commands are ignored anyway.
    pub(crate) fn forget(&mut self, member: MemberId) {
        self.by_member.remove(&member);
    }

    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        out.put_u32_field(u32::try_from(self.by_member.len()).expect("a cluster has a few members"));
        for (member, window) in &self.by_member {
            out.put_u64_field(member.0);
            out.put_u32_field(window.boot);
            out.put_u64_field(window.highest);
            out.extend_from_slice(&*window.applied);
        }
    }

    pub(crate) fn decode(from: &mut Decoder) -> Result<DedupWindow, DecodeError> {
        let count = from.count("dedup windows", 20 + WINDOW_BYTES)?;
        let mut by_member = BTreeMap::new();
        for _ in 0..count {
            let member = MemberId(from.u64("window member")?);
            let mut window = MemberWindow::new(from.u32("window boot")?);
            window.highest = from.u64("window highest number")?;
            *window.applied = from.array("window bits")?;
            by_member.insert(member, window);
        }
        Ok(DedupWindow { by_member })
    }
}

impl MemberWindow {
    fn new(boot: u32) -> MemberWindow {
        MemberWindow { boot, highest: 0, applied: Box::new([0; WINDOW_BYTES]) }
    }

    fn admit(&mut self, number: u64) -> bool {
        if self.was_applied(number) {
            return false;
        }
        if number > self.highest {
            self.advance_to(number);
        }
        let (byte, bit) = position(number);
        self.applied[byte] |= bit;
        true
    }

    fn was_applied(&self, number: u64) -> bool {
        let (byte, bit) = position(number);
        number <= self.highest && (self.highest - number >= WINDOW || self.applied[byte] & bit != 0)
    }

    /// Slides the window to end at `number`, clearing the bits of the numbers that leave it.
    fn advance_to(&mut self, number: u64) {
        if number - self.highest >= WINDOW {
            self.applied.fill(0);
        } else {
            for passed in self.highest + 1..=number {
                let (byte, bit) = position(passed);
                self.applied[byte] &= !bit;
            }
        }
        self.highest = number;
    }
}

fn position(number: u64) -> (usize, u8) {
    let place = number % WINDOW;
    (usize::try_from(place / 8).expect("below WINDOW_BYTES"), 1 << (place % 8))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cow_tree::random::Random;
    use std::collections::BTreeSet;

    fn id(boot: u32, number: u64) -> CommandId {
        CommandId { member: MemberId(1), boot, number }
    }

    #[test]
    fn duplicates_are_admitted_once_in_any_order() {
        let mut window = DedupWindow::default();
        for number in [3, 1, 2, 70_000, 69_999, 4_465] {
            assert!(!window.was_applied(id(1, number)), "{number} is not applied");
            assert!(window.admit(id(1, number)), "{number} is new");
            assert!(window.was_applied(id(1, number)), "{number} is applied");
            assert!(!window.admit(id(1, number)), "{number} is repeated");
        }
    }

    /// Compares the window with a set of all numbers seen.
    #[test]
    fn reordered_numbers_are_admitted_once() {
        let (mut random, mut window) = (Random(1), DedupWindow::default());
        let (mut seen, mut highest) = (BTreeSet::new(), 0_u64);
        for _ in 0..20_000 {
            let number = match random.below(8) {
                0 => highest.saturating_sub(random.below(WINDOW + 200)),
                1 => highest.saturating_sub(WINDOW - 3 + random.below(6)),
                2 => highest + random.below(300),
                _ => (highest + random.below(5)).saturating_sub(1),
            };
            let is_new = number == 0 || number + WINDOW > highest && seen.insert(number);
            assert_eq!(window.admit(id(1, number)), is_new, "{number} after {highest}");
            highest = highest.max(number);
        }
    }

    #[test]
    fn internal_commands_are_never_deduplicated() {
        let mut window = DedupWindow::default();
        for number in [1, 3 * WINDOW] {
            assert!(window.admit(id(1, number)));
            assert!(window.admit(id(1, 0)));
            assert!(!window.was_applied(id(1, 0)));
        }
    }

    #[test]
    fn forget_drops_member_window() {
        let mut window = DedupWindow::default();
        assert!(window.admit(id(1, 5)));
        window.forget(MemberId(1));
        assert_eq!(window, DedupWindow::default());
    }

    #[test]
    fn numbers_below_window_count_as_applied() {
        let mut window = DedupWindow::default();
        assert!(window.admit(id(1, WINDOW + 10)));
        assert!(window.was_applied(id(1, 10)));
        assert!(!window.admit(id(1, 10)));
        assert!(!window.was_applied(id(1, 11)));
        assert!(window.admit(id(1, 11)));
    }

    #[test]
    fn new_boot_resets_window_and_rejects_old_commands() {
        let mut window = DedupWindow::default();
        assert!(window.admit(id(1, 5)));
        assert!(!window.was_applied(id(2, 5)));
        assert!(window.admit(id(2, 5)));
        assert!(window.was_applied(id(1, 6)));
        assert!(!window.admit(id(1, 6)));
    }

    #[test]
    fn large_jump_clears_window() {
        let mut window = DedupWindow::default();
        assert!(window.admit(id(1, 1)));
        assert!(window.admit(id(1, 1 + 3 * WINDOW)));
        assert!(!window.admit(id(1, 1)));
        assert!(window.admit(id(1, 3 * WINDOW)));
    }

    #[test]
    fn window_works_near_u64_max() {
        let mut window = DedupWindow::default();
        assert!(window.admit(id(1, u64::MAX)));
        assert!(window.admit(id(1, u64::MAX - 1)));
        assert!(!window.admit(id(1, u64::MAX - WINDOW)));
    }

    #[test]
    fn decode_rejects_count_exceeding_input() {
        let mut window = DedupWindow::default();
        window.admit(id(1, 1));
        let mut out = Vec::new();
        window.encode(&mut out);
        out.pop();
        assert_eq!(
            DedupWindow::decode(&mut Decoder::new(out.into())).expect_err("cut").what,
            "dedup windows"
        );
    }

    #[test]
    fn encoding_round_trips() {
        let mut window = DedupWindow::default();
        for number in [1, 2, 64, 65_535, 65_536, 100_000] {
            window.admit(id(3, number));
        }
        let mut out = Vec::new();
        window.encode(&mut out);
        assert_eq!(DedupWindow::decode(&mut Decoder::new(out.into())), Ok(window));
    }
}
