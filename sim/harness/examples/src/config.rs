//! Servers cache a prefix, and keep the cache current with a watch.
//!
//! The bug: when a watch cannot resume because its revision was compacted, the server continues from the compaction, and never
//! learns what changed before it. The fix: it lists the prefix again.

use crate::{Error, SECOND, Version, connect};
use detcd_harness::{Node, Scenario};
use etcd_client::{Client, EventType, GetOptions, WatchOptions};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use tokio::time::sleep;
use tracing::info;

const PREFIX: &str = "/config/";

type Settings = BTreeMap<String, String>;

#[derive(Clone, Default)]
struct Cache(Arc<Mutex<Settings>>);

impl Cache {
    fn settings(&self) -> MutexGuard<'_, Settings> {
        self.0.lock().expect("no panic while it is held")
    }

    /// Returns the next revision to watch.
    async fn reload(&self, client: &mut Client) -> Result<i64, Error> {
        let listed = client.get(PREFIX, Some(GetOptions::new().with_prefix())).await?;
        let settings =
            listed.kvs().iter().map(|kv| Ok((kv.key_str()?.to_owned(), kv.value_str()?.to_owned())));
        *self.settings() = settings.collect::<Result<_, Error>>()?;
        Ok(listed.header().ok_or("the response has no header")?.revision() + 1)
    }

    /// Applies events and advances `next`. Returns the compacted revision if that has passed `next`.
    async fn follow(&self, client: &mut Client, next: &mut i64) -> Result<i64, Error> {
        let mut watch =
            client.watch(PREFIX, Some(WatchOptions::new().with_prefix().with_start_revision(*next))).await?;
        loop {
            let response = watch.message().await?.ok_or("the watch ended")?;
            if response.compact_revision() > 0 {
                return Ok(response.compact_revision());
            }
            for event in response.events() {
                let kv = event.kv().ok_or("the event has no key")?;
                match event.event_type() {
                    EventType::Put => {
                        self.settings().insert(kv.key_str()?.to_owned(), kv.value_str()?.to_owned())
                    }
                    EventType::Delete => self.settings().remove(kv.key_str()?),
                };
                *next = kv.mod_revision() + 1;
            }
        }
    }
}

async fn serve(endpoints: Vec<String>, cache: Cache, version: Version) -> Result<(), Error> {
    let mut client = connect(&endpoints).await?;
    let mut next = cache.reload(&mut client).await?;
    loop {
        match cache.follow(&mut client, &mut next).await {
            Ok(compacted) => {
                info!("revision {next} was compacted, and the oldest is {compacted}");
                next = if version == Version::Fixed { cache.reload(&mut client).await? } else { compacted };
            }
            Err(error) => {
                info!("the watch failed at revision {next}: {error}");
                sleep(SECOND).await;
            }
        }
    }
}

async fn operator(node: Node) -> Result<(), Error> {
    let (mut client, mut number) = (connect(&node.endpoints()).await?, 0);
    while !node.faults_ended() {
        number += 1;
        // Whether it is applied does not matter: the final check reads what was.
        _ = client.put(format!("{PREFIX}flag-{number}"), "on", None).await;
        sleep(SECOND / 4).await;
    }
    Ok(())
}

/// An operator adds settings during the faults. Afterwards, both servers must have all of them.
pub fn scenario(scenario: &mut Scenario, version: Version) {
    scenario.reliable_node("operator", operator);
    for name in ["server-a", "server-b"] {
        let cache = Cache::default();
        let served = cache.clone();
        scenario.node(name, move |node| serve(node.endpoints(), served.clone(), version));
        scenario.final_check("every cache equals the cluster", move |node| {
            let (cache, expected) = (cache.clone(), Cache::default());
            async move {
                expected.reload(&mut connect(&node.endpoints()).await?).await?;
                let (cached, stored) = (cache.settings(), expected.settings());
                let problem =
                    || Error::from(format!("{name} has {} of {} settings", cached.len(), stored.len()));
                if *cached == *stored { Ok(()) } else { Err(problem()) }
            }
        });
    }
}
