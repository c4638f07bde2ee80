//! `--auth-lockout`: limits password guessing by locking a user out after failed logins.
//!
//! Three failures are free. Each further failure doubles the lockout, from one second up to the maximum, and
//! even the correct password is rejected during it. The count resets after a successful login, or after the
//! maximum lockout passes without another failure. Each member counts separately, and a restart resets the
//! counts.

use detcd_engine::time::Time;
use std::collections::BTreeMap;

/// The number of consecutive failures allowed without a lockout, to tolerate typos.
const TOLERATED_FAILURES: u32 = 3;
/// The duration of the first lockout.
const FIRST_LOCKOUT_MS: u64 = 1_000;

/// Tracks failed logins of existing users. Attempts for unknown users are not recorded.
#[derive(Debug, Default)]
pub(super) struct Lockout {
    /// The maximum lockout. 0 disables lockouts.
    longest_ms: u64,
    by_user: BTreeMap<String, Failures>,
}

#[derive(Debug)]
struct Failures {
    consecutive: u32,
    locked_until: Time,
}

impl Lockout {
    pub(super) fn new(longest_ms: u64) -> Lockout {
        Lockout { longest_ms, by_user: BTreeMap::new() }
    }

    /// Whether the user is locked out at `now`.
    pub(super) fn is_locked(&self, now: Time, user: &str) -> bool {
        self.by_user.get(user).is_some_and(|failures| now < failures.locked_until)
    }

    /// Records the result of a password check.
    pub(super) fn record_attempt(&mut self, now: Time, user: &str, is_right: bool) {
        let longest_ms = self.longest_ms;
        self.by_user.retain(|name, failures| {
            now < failures.locked_until.plus_ms(longest_ms) && !(is_right && name == user)
        });
        if is_right || longest_ms == 0 {
            return;
        }
        let failures =
            self.by_user.entry(user.to_owned()).or_insert(Failures { consecutive: 0, locked_until: now });
        failures.consecutive = failures.consecutive.saturating_add(1);
        if let Some(further) = failures.consecutive.checked_sub(TOLERATED_FAILURES + 1) {
            let lock_ms = FIRST_LOCKOUT_MS.saturating_mul(1 << further.min(32)).min(longest_ms);
            failures.locked_until = now.plus_ms(lock_ms);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The lockout duration after each of `count` failed logins, each attempted as early as possible.
    fn locks(longest_ms: u64, count: usize) -> Vec<u64> {
        let (mut lockout, mut now_ms) = (Lockout::new(longest_ms), 0);
        let mut lock = || {
            lockout.record_attempt(Time::from_ms(now_ms), "alice", false);
            let began_ms = now_ms;
            while lockout.is_locked(Time::from_ms(now_ms), "alice") {
                now_ms += 1;
            }
            assert!(!lockout.is_locked(Time::from_ms(began_ms), "bob"));
            now_ms - began_ms
        };
        (0..count).map(|_| lock()).collect()
    }

    #[test]
    fn lockout_doubles_up_to_maximum() {
        assert_eq!(locks(5_000, 8), [0, 0, 0, 1_000, 2_000, 4_000, 5_000, 5_000]);
        assert_eq!(locks(0, 5), [0; 5]);
    }

    #[test]
    fn successful_login_or_timeout_resets_failures() {
        let at = Time::from_ms;
        for forgiven_at_ms in [5_000, 1_000] {
            let mut lockout = Lockout::new(4_000);
            (0..4).for_each(|_| lockout.record_attempt(at(0), "alice", false));
            assert!(lockout.is_locked(at(999), "alice") && !lockout.is_locked(at(1_000), "alice"));
            if forgiven_at_ms == 1_000 {
                lockout.record_attempt(at(forgiven_at_ms), "alice", true);
            }
            (0..3).for_each(|_| lockout.record_attempt(at(forgiven_at_ms), "alice", false));
            assert!(!lockout.is_locked(at(forgiven_at_ms), "alice"), "the count was reset");
        }
    }

    #[test]
    fn lockout_is_capped_and_unaffected_by_other_users() {
        let at = Time::from_ms;
        let mut lockout = Lockout::new(4_000);
        (0..100).for_each(|_| lockout.record_attempt(at(0), "alice", false));
        lockout.record_attempt(at(0), "bob", true);
        assert!(lockout.is_locked(at(3_999), "alice") && !lockout.is_locked(at(4_000), "alice"));
    }
}
