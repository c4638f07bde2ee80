//! Adds up space by prefix. The keys of a group are adjacent, so only one group is open at a time.

use super::{group_of, visit_slice};
use crate::pb::detcdpb::{UsageRequest, UsageResponse, UsageRow};
use bytes::Bytes;
use detcd_engine::mvcc::{RecordRef, View};
use std::cmp::Reverse;
use std::mem::take;

pub(crate) struct UsageScan {
    view: View,
    next_key: Vec<u8>,
    /// The totals of the current key's versions so far.
    key: Sums,
    groups: Groups,
}

#[derive(Clone, Default)]
struct Sums {
    /// The number of keys in the index, including deleted ones.
    indexed_keys: u64,
    keys: u64,
    live_bytes: u64,
    history_bytes: u64,
    largest: Option<(RecordRef, u64)>,
}

struct Groups {
    request: UsageRequest,
    open_name: Vec<u8>,
    open: Sums,
    /// The completed groups that may appear in the response.
    closed: Vec<(Vec<u8>, Sums)>,
    count: u64,
    total: Sums,
}

impl UsageScan {
    pub(crate) fn new(view: View, request: UsageRequest) -> UsageScan {
        let (next_key, (open_name, open, closed, count, total)) =
            (request.prefix.to_vec(), Default::default());
        UsageScan {
            view,
            next_key,
            key: Sums::default(),
            groups: Groups { request, open_name, open, closed, count, total },
        }
    }

    /// Scans one slice. Returns the response after the last slice.
    pub(crate) fn step(&mut self) -> Option<UsageResponse> {
        let UsageScan { view, next_key, key, groups } = self;
        let prefix = groups.request.prefix.clone();
        let visit = |record: &RecordRef, is_newest| {
            if is_newest && !record.is_tombstone() {
                (key.keys, key.live_bytes) = (1, record.size_bytes());
            } else {
                key.history_bytes += record.size_bytes();
            }
            if is_newest {
                (key.indexed_keys, key.largest) = (1, Some((record.clone(), key.bytes())));
                groups.add(record.key(), &take(key));
            }
        };
        if !visit_slice(view, next_key, |key| key.starts_with(&prefix), visit) {
            return None;
        }
        groups.close();
        groups.trim();
        Some(UsageResponse {
            revision: view.revision(),
            compacted_revision: view.compacted_revision(),
            omitted_rows: groups.count - groups.closed.len() as u64,
            rows: groups.closed.iter().map(|(name, sums)| sums.row(name)).collect(),
            total: Some(UsageRow { name: prefix, is_prefix: true, ..groups.total.row(&[]) }),
        })
    }
}

impl Groups {
    fn add(&mut self, key: &[u8], sums: &Sums) {
        let name = group_of(key, self.request.prefix.len(), self.request.depth);
        if name != self.open_name {
            self.close();
            self.open_name = name.to_vec();
        }
        self.open.add(sums);
        self.total.add(sums);
    }

    fn close(&mut self) {
        let (name, sums) = (take(&mut self.open_name), take(&mut self.open));
        if name > self.request.after {
            self.count += 1;
            self.closed.push((name, sums));
        }
        if self.closed.len() > 2 * self.request.limit as usize {
            self.trim();
        }
    }

    fn trim(&mut self) {
        if !self.request.in_key_order {
            // Use a stable sort, so that rows of equal size stay in key order.
            self.closed.sort_by_key(|(_, sums)| Reverse(sums.bytes()));
        }
        self.closed.truncate(self.request.limit as usize);
    }
}

impl Sums {
    fn bytes(&self) -> u64 {
        self.live_bytes + self.history_bytes
    }

    fn largest_bytes(&self) -> u64 {
        self.largest.as_ref().map_or(0, |(_, bytes)| *bytes)
    }

    fn add(&mut self, other: &Sums) {
        self.indexed_keys += other.indexed_keys;
        self.keys += other.keys;
        self.live_bytes += other.live_bytes;
        self.history_bytes += other.history_bytes;
        if other.largest_bytes() > self.largest_bytes() {
            self.largest.clone_from(&other.largest);
        }
    }

    fn row(&self, name: &[u8]) -> UsageRow {
        let largest_key =
            Bytes::copy_from_slice(self.largest.as_ref().map_or(&[], |(record, _)| record.key()));
        let is_prefix = self.indexed_keys > 1;
        UsageRow {
            name: if is_prefix { Bytes::copy_from_slice(name) } else { largest_key.clone() },
            is_prefix,
            keys: self.keys,
            live_bytes: self.live_bytes,
            history_bytes: self.history_bytes,
            largest_key,
            largest_key_bytes: self.largest_bytes(),
        }
    }
}
