//! Hashes and verifies passwords with bcrypt on dedicated threads, because a hash takes tens of milliseconds by
//! design. There is one thread per two cores, so a flood of logins leaves the other cores to
//! the main loop. The threads have normal priority, because clients allow a login only about 2 s, also on a busy host.

use crate::reader_threads::{Priority, ReaderThreads};
use detcd_engine::request::{RequestError, Secret};
use detcd_member::callers::Passwords;
use detcd_member::readers::{Job, Readers};
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// bcrypt looks at no more of a password. A longer one is refused rather than cut, as in etcd.
pub(crate) const PASSWORD_BYTES_MAX: usize = 72;
/// Bounds the memory of the passwords that wait for a thread. It is the limit of all other requests too.
const WAITING_MAX: usize = 100_000;
/// What the letters of tokens are drawn from: etcd's.
const LETTERS: &[u8; 52] = b"abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ";
/// Of a token, as in etcd.
const TOKEN_LETTERS: usize = 16;

/// See the module.
#[derive(Debug)]
pub(crate) struct Bcrypt {
    /// `--bcrypt-cost`.
    cost: u32,
    threads: ReaderThreads,
    waiting: Arc<AtomicUsize>,
}

/// One of those that wait: counted until it is dropped, whatever becomes of it.
struct Waiting(Arc<AtomicUsize>);

impl Drop for Waiting {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::AcqRel);
    }
}

impl Bcrypt {
    /// Starts the threads. A cost outside of 4 to 31 has been refused.
    pub(crate) fn start(cost: u32) -> io::Result<Bcrypt> {
        Ok(Bcrypt {
            cost,
            threads: ReaderThreads::start("passwords", Priority::Normal)?,
            waiting: Arc::default(),
        })
    }
}

impl Passwords for Bcrypt {
    fn run(&self, job: Job) -> Result<(), RequestError> {
        let before = self.waiting.fetch_add(1, Ordering::AcqRel);
        let waiting = Waiting(Arc::clone(&self.waiting));
        if before >= WAITING_MAX {
            return Err(RequestError::TooManyRequests);
        }
        self.threads.run(Box::new(move || {
            let _counted = waiting;
            job();
        }));
        Ok(())
    }

    fn hash(&self, password: &str) -> Result<Secret, RequestError> {
        if password.len() > PASSWORD_BYTES_MAX {
            return Err(RequestError::PasswordTooLong);
        }
        let hashed = bcrypt::hash_with_result(password, self.cost)
            .expect("the cost is valid and the system provides randomness");
        // The name of Go's, which is etcd's; for passwords of up to 72 bytes they are the same function.
        Ok(Secret::new(hashed.format_for_version(bcrypt::Version::TwoA)))
    }

    fn matches(&self, password: &str, hash: &Secret) -> bool {
        // A hash that is none, as of an empty password, matches nothing.
        std::str::from_utf8(hash.expose()).is_ok_and(|hash| bcrypt::verify(password, hash).unwrap_or(false))
    }

    fn token_letters(&self) -> String {
        let random = rustls::crypto::aws_lc_rs::default_provider().secure_random;
        let mut letters = String::with_capacity(TOKEN_LETTERS);
        while letters.len() < TOKEN_LETTERS {
            let mut bytes = [0; 32];
            random.fill(&mut bytes).expect("the operating system provides randomness");
            // 208 is four times 52: each letter is as likely as any other.
            let fair = bytes.iter().filter(|byte| **byte < 208).map(|byte| LETTERS[usize::from(*byte) % 52]);
            letters.extend(fair.map(char::from).take(TOKEN_LETTERS - letters.len()));
        }
        letters
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;
    use std::sync::mpsc;

    fn bcrypt() -> Bcrypt {
        Bcrypt::start(4).unwrap()
    }

    #[test]
    fn hash_matches_only_its_password() {
        let passwords = bcrypt();
        let hash = passwords.hash("secret").unwrap();
        assert!(hash.expose().starts_with(b"$2a$04$"), "Go's prefix");
        assert!(passwords.matches("secret", &hash));
        assert!(!passwords.matches("Secret", &hash));
        assert!(!passwords.matches("", &hash));
        assert!(!passwords.matches("secret", &Secret::new("")));
        assert!(!passwords.matches("", &Secret::new("")));
    }

    /// The hash of `allmine` from the tests of golang.org/x/crypto/bcrypt.
    #[test]
    fn hash_generated_by_go_is_verified() {
        let hash = Secret::new("$2a$10$XajjQvNhvvRt5GSeFk1xFeyqRrsxkhBkUiQeg0dt.wU1qD4aFDcga");
        assert!(bcrypt().matches("allmine", &hash));
        assert!(!bcrypt().matches("allmin", &hash));
    }

    #[test]
    fn password_length_is_limited_to_72_bytes() {
        let passwords = bcrypt();
        let longest = "x".repeat(72);
        let hash = passwords.hash(&longest).unwrap();
        assert!(passwords.matches(&longest, &hash));
        assert!(!passwords.matches(&longest[1..], &hash));
        assert_eq!(passwords.hash(&"x".repeat(73)), Err(RequestError::PasswordTooLong));
    }

    #[test]
    fn hashing_runs_at_process_priority() {
        let niceness = || rustix::process::getpriority_process(None).unwrap();
        let (passwords, (sender, found)) = (bcrypt(), mpsc::channel());
        passwords.run(Box::new(move || sender.send(niceness()).unwrap())).unwrap();
        assert_eq!(found.recv().unwrap(), niceness());
    }

    #[test]
    fn hashing_queue_is_bounded() {
        let passwords = bcrypt();
        let (go, started) = mpsc::channel::<()>();
        let started = Arc::new(std::sync::Mutex::new(started));
        for _ in 0..WAITING_MAX {
            let started = Arc::clone(&started);
            let wait = move || {
                // Ends when nobody can say go any more.
                let _ = started.lock().unwrap().recv();
            };
            passwords.run(Box::new(wait)).unwrap();
        }
        assert_eq!(passwords.run(Box::new(|| {})), Err(RequestError::TooManyRequests));
        drop(go);
    }

    #[test]
    fn tokens_are_unique() {
        let passwords = bcrypt();
        let tokens: BTreeSet<String> = (0..1000).map(|_| passwords.token_letters()).collect();
        assert_eq!(tokens.len(), 1000);
        assert!(
            tokens.iter().all(|token| token.len() == 16 && token.bytes().all(|b| b.is_ascii_alphabetic()))
        );
    }
}
