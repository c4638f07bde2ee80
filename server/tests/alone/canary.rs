//! Puts beside what a member has to bear: nobody else waits for it.
//!
//! How long a put may take depends on the machine and on what else runs there, which a second member tells that has nothing to
//! bear: it is asked for the same at the same time.

use detcd_testkit::raw::Connection;
use detcd_testkit::{Cluster, Process};
use std::time::{Duration, Instant};

/// What 99 of 100 puts may take wherever the quiet member is quick, and how many times its own where it is not.
const P99_MAX: Duration = Duration::from_millis(100);
const TIMES_QUIET_MAX: u32 = 40;
/// A machine may have other work in one round; a member that makes puts wait does it in every one.
const ROUNDS_MAX: usize = 5;

/// A connection to each of the two members.
pub(crate) struct Canary {
    beside: Connection,
    quiet: Connection,
    took: Took,
}

/// What puts took.
#[derive(Default)]
pub(crate) struct Took {
    pub(crate) beside: Vec<Duration>,
    quiet: Vec<Duration>,
}

/// In how many milliseconds 99 of 100 puts were answered.
#[derive(Debug)]
pub(crate) struct P99 {
    beside_ms: u128,
    quiet_ms: u128,
}

/// A member that nobody asks for anything else.
pub(crate) async fn quiet_member() -> Cluster {
    Cluster::alone(&[]).await
}

impl Canary {
    pub(crate) async fn at(member: &Process, quiet: &Cluster) -> Canary {
        let (beside, quiet) = (Connection::to(member).await, Connection::to(&quiet.members[0]).await);
        Canary { beside, quiet, took: Took::default() }
    }

    /// A put at each.
    pub(crate) async fn put(&mut self) {
        self.took.beside.push(time_of_put(&mut self.beside).await);
        self.took.quiet.push(time_of_put(&mut self.quiet).await);
    }

    /// How many each was asked for.
    pub(crate) fn puts(&self) -> usize {
        self.took.beside.len()
    }

    pub(crate) fn end(self) -> Took {
        self.took
    }
}

impl Took {
    pub(crate) fn p99(&mut self) -> P99 {
        P99 { beside_ms: p99(&mut self.beside).as_millis(), quiet_ms: p99(&mut self.quiet).as_millis() }
    }
}

impl P99 {
    /// What puts took on another connection to the same member, where that was more.
    pub(crate) fn or_slower(self, others: &mut [Duration]) -> P99 {
        P99 { beside_ms: self.beside_ms.max(p99(others).as_millis()), ..self }
    }

    fn is_in_time(&self) -> bool {
        self.beside_ms < P99_MAX.as_millis().max(self.quiet_ms * u128::from(TIMES_QUIET_MAX))
    }
}

/// How long a put takes over this connection.
pub(crate) async fn time_of_put(connection: &mut Connection) -> Duration {
    let since = Instant::now();
    connection.still_serves().await;
    since.elapsed()
}

fn p99(took: &mut [Duration]) -> Duration {
    took.sort();
    took[took.len() * 99 / 100]
}

/// Holds that puts are in time in one round at least.
pub(crate) async fn are_in_time(beside: &str, mut round: impl AsyncFnMut() -> P99) {
    let mut found = Vec::new();
    while found.last().is_none_or(|p99: &P99| !p99.is_in_time()) {
        assert!(found.len() < ROUNDS_MAX, "beside {beside} puts were in time in no round: {found:?}");
        found.push(round().await);
    }
    println!("beside {beside}: {found:?}");
}
