//! Authentication: turns a request's credentials into a caller that the engine can authorize.
//!
//! The credentials are a simple token, a signed token (JWT) or the connection's client certificate. This module
//! verifies them; the engine authorizes the user from the replicated state. As in etcd, credentials are not checked
//! while auth is disabled.
//!
//! A simple token or certificate gets this member's current auth revision, read *before* the token lookup. Any change
//! that invalidates the token in between also makes that revision stale, so the request is rejected.

mod lockout;
mod simple;

use crate::audit::Audit;
use crate::clock::Clock;
use crate::readers::Job;
use detcd_engine::engine::Status;
use detcd_engine::request::{Caller, Identity, RequestError, Secret};
use detcd_engine::state::TokenChange;
use lockout::Lockout;
use simple::SimpleTokens;
use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// `--auth-token-ttl`, in seconds, where it is not given or is 0.
pub const TOKEN_TTL_SECS: u64 = 300;

/// What came with a call to show who it is from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Proof {
    /// Nothing.
    None,
    /// A token, of whichever kind.
    Token(Secret),
    /// The connection's certificate, which has this common name and was verified.
    Certificate(String),
    /// None is needed: the process asks its own member whether it answers.
    OfTheProcess,
}

/// Passwords, and chance for tokens.
pub trait Passwords: Send + Sync + fmt::Debug {
    /// Runs what takes long by design, on a thread for that; only so much runs at once, so that log-ins take no more of
    /// the machine than that.
    ///
    /// # Errors
    /// `TooManyRequests` where too much waits already.
    fn run(&self, job: Job) -> Result<(), RequestError>;

    /// The hash of a password. Takes long.
    ///
    /// # Errors
    /// `PasswordTooLong`.
    fn hash(&self, password: &str) -> Result<Secret, RequestError>;

    /// Whether it is the hash of this password. Takes long.
    fn matches(&self, password: &str, hash: &Secret) -> bool;

    /// 16 letters that nobody can guess.
    fn token_letters(&self) -> String;
}

/// Tokens that say themselves whose they are, and for which auth revision.
pub trait SignedTokens: Send + Sync + fmt::Debug {
    /// A new token.
    ///
    /// # Errors
    /// There is no key to sign with.
    fn sign(&self, identity: &Identity) -> Result<String, RequestError>;

    /// Whose token it is, where its signature and its time are good.
    fn verify(&self, token: &[u8]) -> Option<Identity>;
}

/// Looks proofs up. One for each member.
#[derive(Debug)]
pub struct Callers {
    clock: Arc<dyn Clock>,
    passwords: Arc<dyn Passwords>,
    /// In the place of simple tokens.
    signed: Option<Arc<dyn SignedTokens>>,
    simple: Mutex<SimpleTokens>,
    lockout: Mutex<Lockout>,
    /// With `--auth-audit`.
    audit: Option<Arc<dyn Audit>>,
}

impl Callers {
    /// With simple tokens that are good for so many seconds after their last use; with `signed`, with those instead.
    pub fn new(
        clock: Arc<dyn Clock>,
        passwords: Arc<dyn Passwords>,
        token_ttl_secs: u64,
        signed: Option<Arc<dyn SignedTokens>>,
    ) -> Callers {
        let simple = Mutex::new(SimpleTokens::new(token_ttl_secs.saturating_mul(1000)));
        Callers { clock, passwords, signed, simple, lockout: Mutex::default(), audit: None }
    }

    /// With `--auth-lockout`: the longest that wrong passwords lock their user out.
    #[must_use]
    pub fn with_lockout(self, longest_ms: u64) -> Callers {
        Callers { lockout: Mutex::new(Lockout::new(longest_ms)), ..self }
    }

    /// With `--auth-audit`: who is told of refusals and of what administrators do.
    #[must_use]
    pub fn with_audit(self, audit: Option<Arc<dyn Audit>>) -> Callers {
        Callers { audit, ..self }
    }

    pub(crate) fn audit(&self) -> Option<&dyn Audit> {
        self.audit.as_deref()
    }

    /// With simple tokens and passwords that are their own hashes: for simulations and tests.
    pub fn plain(clock: Arc<dyn Clock>) -> Callers {
        Callers::new(clock, Arc::new(PlainPasswords::default()), TOKEN_TTL_SECS, None)
    }

    /// For passwords.
    pub(crate) fn passwords(&self) -> &Arc<dyn Passwords> {
        &self.passwords
    }

    /// Whether a password is the user's. Takes long.
    ///
    /// # Errors
    /// It is another, or this one is not looked at after too many wrong ones.
    pub(crate) fn check_password(
        &self,
        user: &str,
        password: &str,
        hash: &Secret,
    ) -> Result<(), RequestError> {
        if lock(&self.lockout).is_locked(self.clock.now(), user) {
            return Err(RequestError::TooManyRequests);
        }
        let is_right = self.passwords.matches(password, hash);
        lock(&self.lockout).tried(self.clock.now(), user, is_right);
        if is_right { Ok(()) } else { Err(RequestError::AuthFailed) }
    }

    /// Takes in what the log says of simple tokens, before anybody hears how far the member has come.
    pub(crate) fn on_changes(&self, changes: Vec<TokenChange>) {
        if self.signed.is_some() || changes.is_empty() {
            return;
        }
        let now = self.clock.now();
        let mut simple = lock(&self.simple);
        changes.into_iter().for_each(|change| simple.change(now, change));
    }

    /// `None` unless the proof is a valid simple token.
    pub(crate) fn hold(self: &Arc<Self>, proof: &Proof) -> Option<HeldToken> {
        let Proof::Token(token) = proof else { return None };
        let is_held = lock(&self.simple).hold(self.clock.now(), token);
        is_held.then(|| HeldToken(Arc::clone(self), token.clone()))
    }

    /// The log index that this member must have applied before it can know this proof: a simple token names it.
    pub(crate) fn index_of(&self, proof: &Proof) -> Option<u64> {
        match proof {
            Proof::Token(token) if self.signed.is_none() => simple::index_of(token),
            Proof::Token(_) | Proof::Certificate(_) | Proof::OfTheProcess | Proof::None => None,
        }
    }

    /// Whose proof it is, at a member that stands there.
    ///
    /// # Errors
    /// `InvalidAuthToken`.
    pub(crate) fn caller(&self, proof: &Proof, status: &Status) -> Result<Caller, RequestError> {
        if !status.auth_enabled {
            return Ok(Caller::Anonymous);
        }
        let here = |name| Caller::User(Identity { name, auth_revision: status.auth_revision });
        match (proof, &self.signed) {
            (Proof::None, _) => Ok(Caller::Anonymous),
            (Proof::OfTheProcess, _) => Ok(Caller::Member),
            (Proof::Certificate(name), _) => Ok(here(name.clone())),
            (Proof::Token(token), Some(signed)) => {
                signed.verify(token.expose()).map(Caller::User).ok_or(RequestError::InvalidAuthToken)
            }
            (Proof::Token(token), None) => {
                let user = lock(&self.simple).user_of(self.clock.now(), token);
                user.map(here).ok_or(RequestError::InvalidAuthToken)
            }
        }
    }

    /// The token of a log-in that went through the log: `letters` and the index at which it did, or a signed one.
    ///
    /// # Errors
    /// There is no key to sign with.
    pub(crate) fn token(
        &self,
        letters: &str,
        index: u64,
        identity: &Identity,
    ) -> Result<String, RequestError> {
        match &self.signed {
            Some(signed) => signed.sign(identity),
            None => Ok(format!("{letters}.{index}")),
        }
    }
}

/// Keeps the simple token of an open stream from expiring.
#[derive(Debug)]
pub(crate) struct HeldToken(Arc<Callers>, Secret);

impl Drop for HeldToken {
    fn drop(&mut self) {
        lock(&self.0.simple).release(self.0.clock.now(), &self.1);
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    // Nothing that panics runs while one is held; what is behind it is whole at every step.
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Passwords that are their own hashes, and letters that count: for simulations and tests, where nobody is kept out.
#[derive(Debug, Default)]
pub struct PlainPasswords {
    tokens: AtomicU64,
}

impl PlainPasswords {
    /// One for each member of a cluster: in one entry of the log there must not be the same letters twice.
    pub fn counting_from(tokens: u64) -> PlainPasswords {
        PlainPasswords { tokens: AtomicU64::new(tokens) }
    }
}

impl Passwords for PlainPasswords {
    fn run(&self, job: Job) -> Result<(), RequestError> {
        job();
        Ok(())
    }

    fn hash(&self, password: &str) -> Result<Secret, RequestError> {
        if password.len() > 72 {
            Err(RequestError::PasswordTooLong)
        } else {
            Ok(Secret::new(password.to_owned()))
        }
    }

    fn matches(&self, password: &str, hash: &Secret) -> bool {
        hash.expose().as_ref() == password.as_bytes()
    }

    fn token_letters(&self) -> String {
        let number = self.tokens.fetch_add(1, Ordering::Relaxed);
        (0..16).map(|at| char::from(b'a' + u8::try_from(number >> (4 * at) & 15).unwrap_or(0))).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clock::RealClock;
    use crate::clock::tests::Standing;

    fn callers() -> Callers {
        Callers::plain(Arc::new(RealClock::start()))
    }

    /// Tokens that are names.
    #[derive(Debug)]
    struct Names;

    impl SignedTokens for Names {
        fn sign(&self, identity: &Identity) -> Result<String, RequestError> {
            Ok(identity.name.clone())
        }

        fn verify(&self, token: &[u8]) -> Option<Identity> {
            let name = std::str::from_utf8(token).ok().filter(|name| !name.contains('.'))?;
            Some(Identity { name: name.to_owned(), auth_revision: 3 })
        }
    }

    fn issued(user: &str, token: &'static str) -> TokenChange {
        TokenChange::Issued { user: user.to_owned(), token: Secret::new(token) }
    }

    fn status(auth_enabled: bool) -> Status {
        Status { auth_enabled, auth_revision: 7, ..Status::default() }
    }

    fn token(text: &'static str) -> Proof {
        Proof::Token(Secret::new(text))
    }

    #[test]
    fn nobody_is_looked_at_while_auth_is_off() {
        assert_eq!(callers().caller(&token("nonsense"), &status(false)), Ok(Caller::Anonymous));
        let named = Proof::Certificate("alice".to_owned());
        assert_eq!(callers().caller(&named, &status(false)), Ok(Caller::Anonymous));
    }

    #[test]
    fn a_caller_is_who_its_proof_says() {
        let callers = callers();
        callers.on_changes(vec![issued("alice", "abc.5")]);
        let alice = Caller::User(Identity { name: "alice".to_owned(), auth_revision: 7 });
        let named = Proof::Certificate("alice".to_owned());
        for (proof, expected) in [
            (Proof::None, Ok(Caller::Anonymous)),
            (Proof::OfTheProcess, Ok(Caller::Member)),
            (named, Ok(alice.clone())),
            (token("abc.5"), Ok(alice)),
            (token("abc.6"), Err(RequestError::InvalidAuthToken)),
            (token(""), Err(RequestError::InvalidAuthToken)),
        ] {
            assert_eq!(callers.caller(&proof, &status(true)), expected, "{proof:?}");
        }
        callers.on_changes(vec![TokenChange::OfUserVoid("alice".to_owned())]);
        assert_eq!(callers.caller(&token("abc.5"), &status(true)), Err(RequestError::InvalidAuthToken));
    }

    #[test]
    fn a_simple_token_is_good_for_so_many_seconds_and_names_its_index() {
        let clock = Arc::new(Standing::default());
        let callers = Callers::new(Arc::clone(&clock) as _, Arc::new(PlainPasswords::default()), 300, None);
        let identity = Identity { name: "alice".to_owned(), auth_revision: 7 };
        assert_eq!(callers.token("abc", 5, &identity).as_deref(), Ok("abc.5"));
        assert_eq!(callers.index_of(&token("abc.5")), Some(5));
        callers.on_changes(vec![issued("alice", "abc.5")]);
        for (at_ms, is_good) in [(299_999, true), (599_998, true), (899_998, false)] {
            clock.0.store(at_ms, Ordering::Relaxed);
            assert_eq!(callers.caller(&token("abc.5"), &status(true)).is_ok(), is_good, "{at_ms} ms");
        }
    }

    #[test]
    fn a_signed_token_says_itself_whose_it_is() {
        let (clock, passwords) = (Arc::new(Standing::default()), Arc::new(PlainPasswords::default()));
        let callers = Callers::new(clock, passwords, 300, Some(Arc::new(Names)));
        callers.on_changes(vec![issued("alice", "abc.5")]);
        let bob = Identity { name: "bob".to_owned(), auth_revision: 3 };
        assert_eq!(callers.token("abc", 5, &bob).as_deref(), Ok("bob"));
        assert_eq!(callers.caller(&token("bob"), &status(true)), Ok(Caller::User(bob)));
        let simple = token("abc.5");
        assert_eq!(callers.caller(&simple, &status(true)), Err(RequestError::InvalidAuthToken));
        assert_eq!(callers.index_of(&simple), None, "nothing is waited for");
    }
}
