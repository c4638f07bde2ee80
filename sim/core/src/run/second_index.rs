//! A final phase: a member needs a snapshot that does not fit in memory beside its own index, so it restarts
//! and fetches the state. It must catch up during writes, even if it or the leader crashes meanwhile, and
//! must not keep restarting.

use super::Run;
use crate::check::Promise;
use crate::clock::simulated_now;
use crate::random::Stream;
use crate::workload::client::put;
use detcd_engine::request::Request;
use detcd_engine::simulation::{Tunable, retune};
use madsim::time::sleep;
use std::time::Duration;

/// The number of large keys, which use about half of the index's memory limit.
const KEYS: usize = 40;
const KEY_BYTES: usize = 4000;
/// The number of values that the absent member misses. They fill several WAL segments.
const MISSED_VALUES: usize = 40;
const VALUE_BYTES: usize = 8000;
const SETTLE_TIME: Duration = Duration::from_secs(2);
const WRITES_FOR: Duration = Duration::from_secs(2);
const CRASH_AFTER: Duration = Duration::from_millis(20);
/// The maximum number of starts: one when the member returns and one after a crash, each followed by a
/// planned restart.
const STARTS_MAX: u32 = 4;

impl Run {
    pub(super) async fn member_catches_up_with_one_index(&self, stream: &mut Stream) -> Result<(), String> {
        let cluster = &self.cluster;
        retune(Tunable::RetainedWalBytes, Some(0));
        self.restart_with_small_sizes().await?;
        let absent = stream.index(cluster.data_members());
        let writer = (absent + 1) % cluster.data_members();
        for number in 0..KEYS {
            let key = format!("index/{number:x<KEY_BYTES$}");
            self.must_succeed(absent, Request::Put(put(&key.into(), "".into()))).await?;
        }
        sleep(SETTLE_TIME).await;
        cluster.hold(absent);
        for _ in 0..MISSED_VALUES {
            self.must_succeed(writer, Request::Put(put(&"index".into(), vec![b'v'; VALUE_BYTES].into())))
                .await?;
        }
        sleep(SETTLE_TIME).await;
        let (boots, end) = (cluster.boots(absent), simulated_now() + WRITES_FOR);
        cluster.release(absent);
        cluster.start(absent);
        let crash = async {
            while cluster.boots(absent) < boots + 2 && simulated_now() < end {
                sleep(CRASH_AFTER / 4).await;
            }
            sleep(stream.delay(CRASH_AFTER)).await;
            if let Some(victim) = stream.pick(&[None, Some(absent), cluster.leader().map(|(place, _)| place)])
            {
                cluster.kill(victim);
                cluster.start(victim);
            }
        };
        tokio::join!(self.outage(writer, end, end), crash);
        self.until(Promise::Converges, || self.diverging()).await?;
        match cluster.boots(absent) - boots {
            ..=STARTS_MAX => Ok(()),
            starts => {
                Err(Promise::StaysUp.broken(format!("member {absent} started {starts} times to catch up")))
            }
        }
    }
}
