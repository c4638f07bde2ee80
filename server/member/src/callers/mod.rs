//! Authentication: turns a request's credentials into a caller that the engine can authorize.
//!
//! The credentials are a simple token, a signed token (JWT) or the connection's client certificate. This
//! module verifies them; the engine authorizes the user from the replicated state. As in etcd, credentials
//! are not checked while auth is disabled.
//!
//! A simple token or certificate gets this member's current auth revision, read *before* the token lookup.
//! Any change that invalidates the token in between also makes that revision stale, so the request is
//! rejected.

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

/// The default for `--auth-token-ttl`, in seconds. Also used if the flag is 0.
pub const TOKEN_TTL_SECS: u64 = 300;

/// The credentials of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Proof {
    /// No credentials.
    None,
    /// A simple or signed token.
    Token(Secret),
    /// The common name of the connection's verified client certificate.
    Certificate(String),
    /// An internal request, such as the process's health check of its own member. Needs no credentials.
    OfTheProcess,
}

/// Password hashing, and randomness for tokens.
pub trait Passwords: Send + Sync + fmt::Debug {
    /// Runs a deliberately slow hashing job on a dedicated thread. Concurrency is limited, to bound the CPU
    /// that logins can use.
    ///
    /// # Errors
    /// `TooManyRequests` if the queue is full.
    fn run(&self, job: Job) -> Result<(), RequestError>;

    /// Hashes a password. This is slow.
    ///
    /// # Errors
    /// `PasswordTooLong`.
    fn hash(&self, password: &str) -> Result<Secret, RequestError>;

    /// Whether `password` matches `hash`. This is slow.
    fn matches(&self, password: &str, hash: &Secret) -> bool;

    /// Generates 16 unguessable random letters.
    fn token_letters(&self) -> String;
}

/// Self-contained tokens that carry their user name and auth revision.
pub trait SignedTokens: Send + Sync + fmt::Debug {
    /// Issues a token for `identity`.
    ///
    /// # Errors
    /// Fails if there is no signing key.
    fn sign(&self, identity: &Identity) -> Result<String, RequestError>;

    /// Returns the token's identity if its signature is valid and it has not expired.
    fn verify(&self, token: &[u8]) -> Option<Identity>;
}

/// Resolves credentials to callers. Each member has one.
#[derive(Debug)]
pub struct Callers {
    clock: Arc<dyn Clock>,
    passwords: Arc<dyn Passwords>,
    /// The issuer of signed tokens. If set, simple tokens are not used.
    signed: Option<Arc<dyn SignedTokens>>,
    simple: Mutex<SimpleTokens>,
    lockout: Mutex<Lockout>,
    /// Set if `--auth-audit` is enabled.
    audit: Option<Arc<dyn Audit>>,
}

impl Callers {
    /// Uses `signed` tokens if given, and otherwise simple tokens that expire `token_ttl_secs` after their
    /// last use.
    pub fn new(
        clock: Arc<dyn Clock>,
        passwords: Arc<dyn Passwords>,
        token_ttl_secs: u64,
        signed: Option<Arc<dyn SignedTokens>>,
    ) -> Callers {
        let simple = Mutex::new(SimpleTokens::new(token_ttl_secs.saturating_mul(1000)));
        Callers { clock, passwords, signed, simple, lockout: Mutex::default(), audit: None }
    }

    /// Sets the maximum lockout after failed logins (`--auth-lockout`).
    #[must_use]
    pub fn with_lockout(self, longest_ms: u64) -> Callers {
        Callers { lockout: Mutex::new(Lockout::new(longest_ms)), ..self }
    }

    /// Sets the audit log for rejected and administrative requests (`--auth-audit`).
    #[must_use]
    pub fn with_audit(self, audit: Option<Arc<dyn Audit>>) -> Callers {
        Callers { audit, ..self }
    }

    pub(crate) fn audit(&self) -> Option<&dyn Audit> {
        self.audit.as_deref()
    }

    /// Uses simple tokens and unhashed passwords. For simulations and tests.
    pub fn plain(clock: Arc<dyn Clock>) -> Callers {
        Callers::new(clock, Arc::new(PlainPasswords::default()), TOKEN_TTL_SECS, None)
    }

    pub(crate) fn passwords(&self) -> &Arc<dyn Passwords> {
        &self.passwords
    }

    /// Verifies a user's password. This is slow.
    ///
    /// # Errors
    /// `AuthFailed` if the password is wrong, or `TooManyRequests` if the user is locked out.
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
        lock(&self.lockout).record_attempt(self.clock.now(), user, is_right);
        if is_right { Ok(()) } else { Err(RequestError::AuthFailed) }
    }

    /// Applies simple token changes from the log. Must be called before the new applied index is published.
    pub(crate) fn on_changes(&self, changes: Vec<TokenChange>) {
        if self.signed.is_some() || changes.is_empty() {
            return;
        }
        let now = self.clock.now();
        let mut simple = lock(&self.simple);
        changes.into_iter().for_each(|change| simple.change(now, change));
    }

    /// Keeps a simple token from expiring until the returned guard is dropped. Returns `None` unless `proof`
    /// is a valid simple token.
    pub(crate) fn hold(self: &Arc<Self>, proof: &Proof) -> Option<HeldToken> {
        let Proof::Token(token) = proof else { return None };
        let is_held = lock(&self.simple).hold(self.clock.now(), token);
        is_held.then(|| HeldToken(Arc::clone(self), token.clone()))
    }

    /// The log index in a simple token, which this member must have applied before it can validate the token.
    pub(crate) fn index_of(&self, proof: &Proof) -> Option<u64> {
        match proof {
            Proof::Token(token) if self.signed.is_none() => simple::index_of(token),
            Proof::Token(_) | Proof::Certificate(_) | Proof::OfTheProcess | Proof::None => None,
        }
    }

    /// Resolves credentials to a caller, given the member's current status.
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

    /// Builds the token for a login that was applied at `index`: either `letters.index` or a signed token.
    ///
    /// # Errors
    /// Fails if there is no signing key.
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
    // Nothing panics while these locks are held, and the data is consistent after every step.
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Stores passwords unhashed and derives token letters from a counter. Insecure; for simulations and tests.
#[derive(Debug, Default)]
pub struct PlainPasswords {
    tokens: AtomicU64,
}

impl PlainPasswords {
    /// Starts the counter at `tokens`. Each member of a cluster needs a different start, because the tokens
    /// in one log entry must be distinct.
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

    /// Uses the user name as the token.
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
    fn credentials_are_ignored_while_auth_is_disabled() {
        assert_eq!(callers().caller(&token("nonsense"), &status(false)), Ok(Caller::Anonymous));
        let named = Proof::Certificate("alice".to_owned());
        assert_eq!(callers().caller(&named, &status(false)), Ok(Caller::Anonymous));
    }

    #[test]
    fn credentials_resolve_to_caller() {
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
    fn simple_token_has_ttl_and_contains_index() {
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
    fn signed_token_carries_its_identity() {
        let (clock, passwords) = (Arc::new(Standing::default()), Arc::new(PlainPasswords::default()));
        let callers = Callers::new(clock, passwords, 300, Some(Arc::new(Names)));
        callers.on_changes(vec![issued("alice", "abc.5")]);
        let bob = Identity { name: "bob".to_owned(), auth_revision: 3 };
        assert_eq!(callers.token("abc", 5, &bob).as_deref(), Ok("bob"));
        assert_eq!(callers.caller(&token("bob"), &status(true)), Ok(Caller::User(bob)));
        let simple = token("abc.5");
        assert_eq!(callers.caller(&simple, &status(true)), Err(RequestError::InvalidAuthToken));
        assert_eq!(callers.index_of(&simple), None, "there is no index to wait for");
    }
}
