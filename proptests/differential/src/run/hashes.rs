//! Compares the results of `HashKV`, as far as etcd's result depends only on the revision.
//!
//! - Both servers cache the hashes of their last ten compactions. A hash that only one of them has cached is not compared.
//! - If no key is visible at a revision, etcd's hash includes what its compaction has not removed yet, so the request is
//!   repeated until the compaction has finished.
//! - Hashes cover lease IDs, so they are not compared once the servers have generated one. Half of the scripts choose all IDs.
//! - etcd's hash can be wrong at a revision that recreates a key (`recreated.rs`).

use super::Run;
use crate::catalog::Rpc;
use crate::client::Answer;
use prost_reflect::DynamicMessage;
use std::time::{Duration, Instant};

/// A compaction of a short script takes etcd a few milliseconds.
const COMPACTS_WITHIN: Duration = Duration::from_secs(10);
/// One that etcd remembers is there by then. It remembers none where the compaction before was cut short.
const REMEMBERED_WITHIN: Duration = Duration::from_millis(200);
const ASKED_EVERY: Duration = Duration::from_millis(20);

impl Run {
    /// The two answers that are to be compared; `None` where one of them is remembered and the other is not.
    pub(super) async fn settled_hash(
        &self,
        rpc: &Rpc,
        asked: &DynamicMessage,
        [ours, mut theirs]: [Answer; 2],
    ) -> Option<[Answer; 2]> {
        let is_own_lease_known = self.known.iter().any(|known| !known.leases.is_empty());
        let began = Instant::now();
        loop {
            if is_remembered(&ours, &theirs) {
                return None;
            }
            let is_same = (is_own_lease_known || hash(&ours) == hash(&theirs))
                && number(&ours, "compact_revision") == number(&theirs, "compact_revision");
            if !is_same && self.recreates_key(number(&ours, "hash_revision").unwrap_or(0)).await {
                return None;
            }
            let is_ours_alone = is_remembered(&theirs, &ours);
            if is_ours_alone && began.elapsed() > REMEMBERED_WITHIN {
                return None;
            }
            let is_settled = is_same || ours.is_err() || theirs.is_err() || began.elapsed() > COMPACTS_WITHIN;
            if is_settled && !is_ours_alone {
                let answers = [ours, theirs];
                return Some(if is_own_lease_known { answers.map(without_hash) } else { answers });
            }
            tokio::time::sleep(ASKED_EVERY).await;
            theirs = self.clients[1].call(rpc, &self.known[1].resolve(asked)).await;
        }
    }
}

fn number(answer: &Answer, name: &str) -> Option<i64> {
    answer.as_ref().ok()?.get_field_by_name(name)?.as_i64()
}

fn hash(answer: &Answer) -> Option<u32> {
    answer.as_ref().ok()?.get_field_by_name("hash")?.as_u32()
}

fn without_hash(mut answer: Answer) -> Answer {
    if let Ok(answer) = &mut answer {
        answer.clear_field_by_name("hash");
    }
    answer
}

/// Such an answer names an earlier compaction than the last.
fn is_remembered(ours: &Answer, theirs: &Answer) -> bool {
    let (compacted, revision) = ("compact_revision", "hash_revision");
    match ours {
        Err(refusal) => theirs.is_ok() && refusal.message.contains("has been compacted"),
        Ok(_) => {
            let of = number(theirs, revision);
            // A compaction at 0 is remembered for 0, which is asked for as the newest.
            number(theirs, compacted).is_some_and(|found| Some(found) < number(ours, compacted))
                && (of == Some(0) || of == number(ours, revision))
        }
    }
}
