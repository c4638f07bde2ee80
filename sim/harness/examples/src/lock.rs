//! Workers take turns to update a counter in an external store.
//!
//! The bug: a worker trusts that it still holds the lock when it writes. After a pause longer than its lease, another worker
//! has the lock, and the late write erases that worker's updates. The fix: the store rejects a fencing token older than the
//! newest one that it has seen.

use crate::{Error, Version, connect};
use detcd_harness::Scenario;
use etcd_client::LockOptions;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::time::sleep;
use tracing::info;

const LEASE_TTL_SECS: i64 = 4;
const WORK: Duration = Duration::from_millis(300);

/// Stands for a database or an object store.
#[derive(Clone, Default)]
struct Store(Arc<Mutex<Stored>>);

#[derive(Default)]
struct Stored {
    counter: u64,
    writes: u64,
    newest_token: i64,
}

impl Store {
    fn open(&self, token: Option<i64>) -> Result<MutexGuard<'_, Stored>, Error> {
        let mut stored = self.0.lock().expect("no panic while it is held");
        match token {
            Some(token) if token < stored.newest_token => {
                return Err(format!("fencing token {token} is stale").into());
            }
            Some(token) => stored.newest_token = token,
            None => {}
        }
        Ok(stored)
    }

    fn read(&self, token: Option<i64>) -> Result<u64, Error> {
        Ok(self.open(token)?.counter)
    }

    fn write(&self, token: Option<i64>, counter: u64) -> Result<(), Error> {
        let mut stored = self.open(token)?;
        (stored.counter, stored.writes) = (counter, stored.writes + 1);
        Ok(())
    }
}

async fn worker(endpoints: Vec<String>, store: Store, version: Version) -> Result<(), Error> {
    let mut client = connect(&endpoints).await?;
    loop {
        let lease = client.lease_grant(LEASE_TTL_SECS, None).await?.id();
        let lock = client.lock("counter", Some(LockOptions::new().with_lease(lease))).await?;
        // Each holder gets the lock at a higher revision than the previous one.
        let token = lock.header().filter(|_| version == Version::Fixed).map(|header| header.revision());
        let counter = store.read(token)?;
        info!("has the lock and reads {counter}");
        sleep(WORK).await;
        store.write(token, counter + 1)?;
        info!("writes {}", counter + 1);
        client.lease_revoke(lease).await?;
    }
}

/// Two workers. No update may be lost, and they must make progress after the faults.
pub fn scenario(scenario: &mut Scenario, version: Version) {
    let store = Store::default();
    for name in ["worker-a", "worker-b"] {
        let store = store.clone();
        scenario.node(name, move |node| worker(node.endpoints(), store.clone(), version));
    }
    let observed = store.clone();
    scenario.invariant("no update is lost", move || {
        let Stored { counter, writes, .. } = *observed.open(None)?;
        if counter == writes {
            Ok(())
        } else {
            Err(Error::from(format!("the counter is {counter} after {writes} increments")))
        }
    });
    scenario.final_check("the workers make progress", move |_| {
        let store = store.clone();
        async move {
            let before = store.read(None)?;
            sleep(5 * WORK).await;
            if store.read(None)? > before { Ok(()) } else { Err(Error::from("the counter has stopped")) }
        }
    });
}
