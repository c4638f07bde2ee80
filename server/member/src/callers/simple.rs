//! Simple tokens: an unguessable random string and the log index at which it was issued. These are bearer
//! tokens. Each member expires a token a fixed time after its last use on that member, by its own clock. An
//! open stream counts as use, because its client cannot send another token on it.

use detcd_engine::request::Secret;
use detcd_engine::state::TokenChange;
use detcd_engine::time::Time;
use std::collections::BTreeMap;
use std::fmt;

/// The minimum interval between sweeps of expired tokens. Until swept, they only occupy memory.
const SWEEP_MS: u64 = 1_000;

/// The simple tokens that are known to this member.
pub(super) struct SimpleTokens {
    ttl_ms: u64,
    by_token: BTreeMap<Vec<u8>, Token>,
    sweep_at: Time,
}

struct Token {
    user: String,
    until: Time,
    streams: usize,
}

impl Token {
    fn is_valid(&self, now: Time) -> bool {
        self.streams > 0 || self.until > now
    }
}

impl fmt::Debug for SimpleTokens {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} simple tokens", self.by_token.len())
    }
}

impl SimpleTokens {
    pub(super) fn new(ttl_ms: u64) -> SimpleTokens {
        SimpleTokens { ttl_ms, by_token: BTreeMap::new(), sweep_at: Time::default() }
    }

    pub(super) fn change(&mut self, now: Time, change: TokenChange) {
        match change {
            TokenChange::Issued { user, token } => {
                if now >= self.sweep_at {
                    self.by_token.retain(|_, token| token.is_valid(now));
                    self.sweep_at = now.plus_ms(SWEEP_MS);
                }
                let until = now.plus_ms(self.ttl_ms);
                self.by_token.insert(token.expose().to_vec(), Token { user, until, streams: 0 });
            }
            TokenChange::OfUserVoid(user) => self.by_token.retain(|_, token| token.user != user),
            TokenChange::AllVoid => self.by_token.clear(),
        }
    }

    /// Returns the user of a valid token, and renews the token.
    pub(super) fn user_of(&mut self, now: Time, token: &Secret) -> Option<String> {
        self.renew(now, token).map(|found| found.user.clone())
    }

    /// Keeps a valid token from expiring until `release`. Returns whether it was valid.
    pub(super) fn hold(&mut self, now: Time, token: &Secret) -> bool {
        self.renew(now, token).map(|found| found.streams += 1).is_some()
    }

    pub(super) fn release(&mut self, now: Time, token: &Secret) {
        if let Some(found) = self.renew(now, token) {
            found.streams = found.streams.saturating_sub(1);
        }
    }

    fn renew(&mut self, now: Time, token: &Secret) -> Option<&mut Token> {
        let found = self.by_token.get_mut(token.expose().as_ref()).filter(|token| token.is_valid(now))?;
        found.until = now.plus_ms(self.ttl_ms);
        Some(found)
    }
}

/// Parses the log index from a token. Returns `None` if it is not a well-formed simple token.
pub(super) fn index_of(token: &Secret) -> Option<u64> {
    let text = std::str::from_utf8(token.expose()).ok()?;
    let (_, index) = text.split_once('.')?;
    index.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn issued(user: &str, token: &'static str) -> TokenChange {
        TokenChange::Issued { user: user.to_owned(), token: Secret::new(token) }
    }

    #[test]
    fn token_expires_after_last_use() {
        let mut tokens = SimpleTokens::new(1_000);
        let at = Time::from_ms;
        let secret = Secret::new("a.1");
        tokens.change(at(0), issued("alice", "a.1"));
        assert_eq!(tokens.user_of(at(999), &secret).as_deref(), Some("alice"));
        // Issuing a token triggers a sweep.
        tokens.change(at(1_000), issued("carol", "c.3"));
        assert_eq!(tokens.user_of(at(1_998), &secret).as_deref(), Some("alice"));
        assert_eq!(tokens.user_of(at(2_998), &secret), None);
        tokens.change(at(4_000), issued("bob", "b.2"));
        assert_eq!(format!("{tokens:?}"), "1 simple tokens");
    }

    #[test]
    fn held_token_expires_after_last_stream_but_can_be_revoked() {
        let (mut tokens, at) = (SimpleTokens::new(1_000), Time::from_ms);
        let [alice, bob, carol] = ["a.1", "b.2", "c.3"].map(Secret::new);
        for (user, token) in [("alice", "a.1"), ("bob", "b.2"), ("carol", "c.3")] {
            tokens.change(at(0), issued(user, token));
        }
        assert!([&alice, &alice, &bob].iter().all(|token| tokens.hold(at(999), token)));
        assert!(!tokens.hold(at(1_000), &carol), "it has expired");
        tokens.release(at(2_000), &alice);
        tokens.change(at(9_000), issued("dave", "d.4"));
        tokens.change(at(9_000), TokenChange::OfUserVoid("bob".to_owned()));
        assert_eq!([&alice, &bob].map(|token| tokens.user_of(at(9_000), token).is_some()), [true, false]);
        tokens.release(at(20_000), &alice);
        assert!(tokens.user_of(at(20_999), &alice).is_some());
        assert_eq!(tokens.user_of(at(21_999), &alice), None);
    }

    #[test]
    fn revoked_tokens_have_no_user() {
        let mut tokens = SimpleTokens::new(1_000);
        let at = Time::from_ms(0);
        for (user, token) in [("alice", "a.1"), ("alice", "b.2"), ("bob", "c.3")] {
            tokens.change(at, issued(user, token));
        }
        tokens.change(at, TokenChange::OfUserVoid("alice".to_owned()));
        let users = |tokens: &mut SimpleTokens| {
            ["a.1", "b.2", "c.3"].map(|token| tokens.user_of(at, &Secret::new(token)))
        };
        assert_eq!(users(&mut tokens), [None, None, Some("bob".to_owned())]);
        tokens.change(at, TokenChange::AllVoid);
        assert_eq!(users(&mut tokens), [None, None, None]);
    }

    #[test]
    fn index_is_parsed_from_token() {
        for (token, index) in
            [("abc.17", Some(17)), ("abc", None), ("abc.x", None), ("a.1.2", None), (".3", Some(3))]
        {
            assert_eq!(index_of(&Secret::new(token)), index, "{token}");
        }
    }
}
