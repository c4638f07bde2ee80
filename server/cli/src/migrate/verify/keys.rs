//! Compares the keys of two clusters, by `HashKV` if possible and otherwise page by page.

use crate::remote::cluster::{Cluster, ZERO, successor};
use crate::remote::error::{self, At, Error, START_OVER};
use crate::remote::progress::Progress;
use bytes::Bytes;
use detcd_member::pb::{HashKvRequest, RangeRequest};
use detcd_member::wire::KeyValue;
use prost::Message;
use std::collections::VecDeque;

/// Pages grow towards this size, because etcd counts all remaining keys for each one.
const PAGE_BYTES: usize = 4 << 20;
const PAGE_MAX_KEYS: i64 = 10_000;
/// A larger page is dropped unread and requested again with fewer keys.
const PAGE_MAX_BYTES: usize = 64 << 20;
const SHOWN_KEY_MAX_BYTES: usize = 256;

pub(in crate::migrate) enum Keys {
    /// The histories are equal too.
    EqualHash(u32),
    Equal,
    Different(Difference),
}

/// The first key that differs.
pub(in crate::migrate) struct Difference {
    pub(super) text: String,
    has_lost_lease: bool,
}

impl Difference {
    pub(in crate::migrate) fn with_remedy(&self) -> String {
        let cause = match self.has_lost_lease {
            true => {
                "its lease may have expired there, which `detcd migrate --wait` prevents if it is started before the target"
            }
            false => "a write there or the expiry of any lease can cause this",
        };
        format!("{}; {cause}; {START_OVER}", self.text)
    }
}

/// Each cluster is read at the revision beside it.
pub(in crate::migrate) async fn compare_keys(
    source: (&Cluster, i64),
    target: (&Cluster, i64),
    progress: &mut Progress,
) -> Result<Keys, Error> {
    // Unequal hashes prove nothing: they depend on compactions, on the etcd version and on `--bump-revision`.
    if source.1 == target.1
        && let (Some(expected), Some(found)) = tokio::try_join!(hash(source), hash(target))?
        && expected == found
    {
        return Ok(Keys::EqualHash(found.0));
    }
    let (mut source, mut target, mut count) = (Scan::new(source), Scan::new(target), 0u64);
    loop {
        match tokio::try_join!(source.next(), target.next())? {
            (None, None) => return Ok(Keys::Equal),
            (expected, found) if expected == found => count += 1,
            (expected, found) => return Ok(Keys::Different(difference(expected, found))),
        }
        progress.update(|| format!("compared {count} keys"));
    }
}

/// The hash and the compacted revision that it depends on.
async fn hash((cluster, revision): (&Cluster, i64)) -> Result<Option<(u32, i64)>, Error> {
    match cluster.maintenance().hash_kv(HashKvRequest { revision }).await {
        // etcd 3.4 has no hash for the compacted revision itself.
        Err(status) if error::is_compacted(&status) => Ok(None),
        response => {
            response.at(cluster.name).map(|response| Some((response.hash, response.compact_revision)))
        }
    }
}

/// Values are never shown, because they may be secrets.
fn difference(source: Option<KeyValue>, target: Option<KeyValue>) -> Difference {
    let numbers = |kv: &KeyValue| {
        [
            ("mod revision", kv.mod_revision()),
            ("create revision", kv.create_revision()),
            ("version", kv.version()),
            ("lease", kv.lease()),
        ]
    };
    let (kv, problem, is_missing) = match (&source, &target) {
        (Some(expected), Some(found)) if expected.key() == found.key() => {
            let unequal = numbers(expected).into_iter().zip(numbers(found)).find(|(one, other)| one != other);
            let problem = unequal.map_or_else(
                || "has a different value at the target".to_owned(),
                |((field, expected), (_, found))| {
                    format!("has {field} {expected} at the source and {found} at the target")
                },
            );
            (expected, problem, false)
        }
        (Some(expected), found) if found.as_ref().is_none_or(|found| expected.key() < found.key()) => {
            (expected, "is missing at the target".to_owned(), true)
        }
        (_, found) => {
            (found.as_ref().expect("the two differ"), "exists only at the target".to_owned(), false)
        }
    };
    let (shown, rest) = kv.key().split_at(kv.key().len().min(SHOWN_KEY_MAX_BYTES));
    let text =
        format!("key \"{}\"{} {problem}", shown.escape_ascii(), if rest.is_empty() { "" } else { "..." });
    Difference { text, has_lost_lease: is_missing && kv.lease() != 0 }
}

struct Scan<'a> {
    cluster: &'a Cluster,
    revision: i64,
    page: VecDeque<KeyValue>,
    /// Where the next page starts, if there is one.
    next_key: Option<Bytes>,
    limit: i64,
}

impl Scan<'_> {
    fn new((cluster, revision): (&Cluster, i64)) -> Scan<'_> {
        Scan { cluster, revision, page: VecDeque::new(), next_key: Some(ZERO), limit: 16 }
    }

    async fn next(&mut self) -> Result<Option<KeyValue>, Error> {
        while let Some(key) = self.next_key.as_ref().filter(|_| self.page.is_empty()) {
            let Scan { cluster, revision, limit, .. } = *self;
            let request = RangeRequest {
                key: key.clone(),
                range_end: ZERO,
                revision,
                limit,
                ..RangeRequest::default()
            };
            let max_bytes = if limit > 1 { PAGE_MAX_BYTES } else { usize::MAX };
            match cluster.kv().max_decoding_message_size(max_bytes).range(request).await {
                Err(status) if limit > 1 && error::is_oversized(&status) => self.limit = (limit / 16).max(1),
                response => {
                    let page = response.at(cluster.name)?;
                    let limit = if page.encoded_len() < PAGE_BYTES { 2 * limit } else { limit / 2 };
                    self.limit = limit.clamp(1, PAGE_MAX_KEYS);
                    self.next_key = page.kvs.last().filter(|_| page.more).map(|last| successor(last.key()));
                    self.page = page.kvs.into();
                }
            }
        }
        Ok(self.page.pop_front())
    }
}
