//! A member in this process that is alone, by a clock that goes as the test has it.

use crate::disk::recovery::deps_on;
use crate::mute::Mute;
use detcd::callers::Callers;
use detcd::clock::{BoxFuture, Clock};
use detcd::disk::Disk;
use detcd::handle::MemberHandle;
use detcd::member::{self, Deps, Member, MemberConfig};
use detcd_engine::request::{Call, Reply};
use detcd_engine::time::Time;
use detcd_testkit::eventually;
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use tokio::sync::watch;

/// Stands still until it is moved.
#[derive(Debug)]
pub(crate) struct Moved {
    time: watch::Sender<Time>,
    /// Until when anybody has slept, or sleeps.
    sleeps: Mutex<BTreeSet<u64>>,
}

impl Moved {
    pub(crate) fn standing() -> Arc<Moved> {
        Arc::new(Moved { time: watch::channel(Time::ZERO).0, sleeps: Mutex::default() })
    }

    pub(crate) fn by_secs(&self, secs: u64) {
        self.time.send_modify(|now| *now = now.plus_ms(secs * 1000));
    }

    /// Waits until somebody sleeps for so long from now on.
    pub(crate) async fn sleeper(&self, secs: u64) {
        let until_ms = self.now().as_ms() + secs * 1000;
        let slept = || async { self.sleeps.lock().unwrap().contains(&until_ms).then_some(()) };
        eventually("somebody to sleep", slept).await;
    }
}

impl Clock for Moved {
    fn now(&self) -> Time {
        *self.time.borrow()
    }

    fn sleep_until(&self, when: Time) -> BoxFuture<'static, ()> {
        self.sleeps.lock().unwrap().insert(when.as_ms());
        let mut now = self.time.subscribe();
        Box::pin(async move {
            now.wait_for(|now| *now >= when).await.expect("the clock outlives the member");
        })
    }
}

pub(crate) async fn ask<C: Call>(member: &MemberHandle, call: C) -> C::Response {
    member.request(call.into_request(), false).await.map(Reply::to::<C>).unwrap().response
}

/// The world around a member that is alone, on this disk and by this clock.
pub(crate) fn alone_on(disk: Arc<dyn Disk>, clock: &Arc<Moved>) -> Deps {
    let clock: Arc<dyn Clock> = Arc::clone(clock) as _;
    let callers = Arc::new(Callers::plain(Arc::clone(&clock)));
    Deps { clock, callers, ..deps_on(disk, Arc::new(Mute)) }
}

/// A member that leads, by a clock that stands still from then on.
pub(crate) async fn leading(config: MemberConfig, deps: Deps, clock: &Moved) -> Member {
    let member = member::start(config, deps, 7).await.unwrap();
    eventually("the member to lead", || async {
        clock.by_secs(1);
        member.handle().status().is_ready.then_some(())
    })
    .await;
    member
}
