//! Log-ins, seen from within the process: what changes while a password is looked at, and tokens that are used before the
//! member has heard of them.

use crate::disk::real_disk;
use crate::disk::recovery::config_in;
use crate::moved_clock::{Moved, alone_on, ask, leading};
use detcd::callers::{Callers, Passwords, PlainPasswords, Proof, TOKEN_TTL_SECS};
use detcd::clock::Clock;
use detcd::handle::MemberHandle;
use detcd::log_in::log_in;
use detcd::member::{Deps, Member};
use detcd::readers::Job;
use detcd_engine::key_range::KeyRange;
use detcd_engine::request::{AuthChange, Call, RangeRequest, RequestError, Secret};
use futures_util::FutureExt;
use std::sync::Arc;
use tempfile::TempDir;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

/// Passwords that are looked at when the test has it.
#[derive(Debug)]
struct Held {
    jobs: UnboundedSender<Job>,
    plain: PlainPasswords,
}

impl Passwords for Held {
    fn run(&self, job: Job) -> Result<(), RequestError> {
        self.jobs.send(job).map_err(|_| RequestError::Stopped)
    }

    fn hash(&self, password: &str) -> Result<Secret, RequestError> {
        self.plain.hash(password)
    }

    fn matches(&self, password: &str, hash: &Secret) -> bool {
        self.plain.matches(password, hash)
    }

    fn token_letters(&self) -> String {
        self.plain.token_letters()
    }
}

/// A member with auth on, whose only user is `root` with the password `old`.
struct Guarded {
    member: Member,
    clock: Arc<Moved>,
    /// Passwords that wait to be looked at.
    jobs: UnboundedReceiver<Job>,
    _dir: TempDir,
}

impl Guarded {
    async fn start() -> Guarded {
        let (dir, clock) = (TempDir::new().unwrap(), Moved::standing());
        let (jobs, waiting) = unbounded_channel();
        let passwords = Arc::new(Held { jobs, plain: PlainPasswords::default() });
        let callers = Callers::new(Arc::clone(&clock) as Arc<dyn Clock>, passwords, TOKEN_TTL_SECS, None);
        let deps = Deps { callers: Arc::new(callers), ..alone_on(real_disk(), &clock) };
        let member = leading(config_in(dir.path()), deps, &clock).await;
        let root = || "root".to_owned();
        for change in [
            AuthChange::UserAdd { name: root(), password: Some(Secret::new("old")) },
            AuthChange::RoleAdd(root()),
            AuthChange::UserGrantRole { user: root(), role: root() },
            AuthChange::Enable,
        ] {
            ask(&member.handle(), change).await;
        }
        Guarded { member, clock, jobs: waiting, _dir: dir }
    }

    fn root(&self) -> MemberHandle {
        self.member.handle().on_behalf_of(Proof::Certificate("root".to_owned()))
    }

    /// Logs in, where `meanwhile` happens before each look at the password. What came of it, and how many looks it took.
    async fn log_in(
        &mut self,
        password: &str,
        mut meanwhile: impl FnMut(usize) -> Option<AuthChange>,
    ) -> (Result<String, RequestError>, usize) {
        let (member, root) = (self.member.handle(), self.root());
        let mut token = Box::pin(log_in(&member, "root".to_owned(), password.to_owned()));
        let mut looks = 0;
        loop {
            tokio::select! {
                biased;
                token = &mut token => return (token.map(|token| token.response), looks),
                job = self.jobs.recv() => {
                    if let Some(change) = meanwhile(looks) {
                        ask(&root, change).await;
                    }
                    looks += 1;
                    job.expect("the member has its passwords")();
                }
            }
        }
    }
}

#[tokio::test]
async fn authenticate_rechecks_password_after_auth_change() {
    let mut guarded = Guarded::start().await;
    let new_role = |look| AuthChange::RoleAdd(format!("role {look}"));
    let (token, looks) = guarded.log_in("old", |look| (look < 3).then(|| new_role(look))).await;
    assert!(token.is_ok(), "{token:?}");
    assert_eq!(looks, 4, "each change makes it looked at again");
    let (token, looks) = guarded.log_in("old", |look| Some(new_role(100 + look))).await;
    assert_eq!(token, Err(RequestError::AuthOldRevision), "not for ever");
    assert!(looks > 4, "{looks} looks");
    let new_password =
        || AuthChange::UserChangePassword { name: "root".to_owned(), password: Secret::new("new") };
    let (token, looks) = guarded.log_in("old", |look| (look == 0).then(new_password)).await;
    assert_eq!((token, looks), (Err(RequestError::AuthFailed), 2));
    guarded.member.stop().await;
}

/// Simulates a token issued by another member while this member lags.
#[tokio::test]
async fn request_waits_for_token_from_unapplied_index() {
    let mut guarded = Guarded::start().await;
    let (first, _) = guarded.log_in("old", |_| None).await;
    let (letters, index) = first.as_deref().unwrap().split_once('.').unwrap();
    // As the passwords here count them.
    let next = format!("b{}.{}", &letters[1..], index.parse::<u64>().unwrap() + 1);
    let early = guarded.member.handle().on_behalf_of(Proof::Token(Secret::new(next.clone())));
    let read = || RangeRequest::of(KeyRange::One("key".into())).into_request();
    let mut waits = Box::pin(early.request(read(), false));
    assert!((&mut waits).now_or_never().is_none(), "it is refused, or served, too early");
    assert_eq!(guarded.log_in("old", |_| None).await.0, Ok(next));
    guarded.clock.by_secs(1);
    assert!(waits.await.is_ok());
    let stranger = guarded.member.handle().on_behalf_of(Proof::Token(Secret::new("b.1")));
    assert_eq!(stranger.request(read(), false).await.unwrap_err(), RequestError::InvalidAuthToken);
    guarded.member.stop().await;
}
