//! Finds the heavy hitters among an unbounded set of names in bounded memory, with a batched form of the
//! Space-Saving algorithm (Metwally, Agrawal and El Abbadi, 2005).

use crate::pb::detcdpb::Load;
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// The table's capacity. When it is full, the half with the lowest weights is evicted.
const NAMES_MAX: usize = 1024;
/// The approximate CPU time of a small request, and the number of bytes that add a microsecond
/// (docs/performance.md#cpu-time).
const REQUEST_US: u64 = 30;
const BYTES_PER_US: u64 = 100;

impl Load {
    /// The total number of requests of all kinds.
    pub fn requests(&self) -> u64 {
        self.ranges + self.puts + self.deletes + self.txns + self.others
    }

    /// The estimated CPU time in microseconds, by which `ctl top` sorts.
    pub fn weight(&self) -> u64 {
        self.requests() * REQUEST_US
            + (self.received_bytes + self.sent_bytes).div_ceil(BYTES_PER_US)
            + self.evaluation_us
    }

    /// Adds `other` to this load.
    pub fn add(&mut self, other: &Load) {
        self.ranges += other.ranges;
        self.puts += other.puts;
        self.deletes += other.deletes;
        self.txns += other.txns;
        self.others += other.others;
        self.received_bytes += other.received_bytes;
        self.sent_bytes += other.sent_bytes;
        self.evaluation_us += other.evaluation_us;
        self.cost_us = self.weight();
    }
}

#[derive(Debug)]
pub(super) struct HeavyHitters<K> {
    /// For each name, its load since it was inserted and the value of `floor` at that time.
    entries: BTreeMap<K, (Load, u64)>,
    /// An upper bound on the weight of any evicted name.
    floor: u64,
}

impl<K> Default for HeavyHitters<K> {
    fn default() -> HeavyHitters<K> {
        HeavyHitters { entries: BTreeMap::new(), floor: 0 }
    }
}

impl<K: Ord> HeavyHitters<K> {
    pub(super) fn add(&mut self, name: K, load: &Load) {
        self.entries.entry(name).or_insert((Load::default(), self.floor)).0.add(load);
        if self.entries.len() >= NAMES_MAX {
            let upper_bound = |(load, floor): &(Load, u64)| load.weight() + floor;
            let mut bounds: Vec<u64> = self.entries.values().map(upper_bound).collect();
            self.floor = *bounds.select_nth_unstable(NAMES_MAX / 2).1;
            self.entries.retain(|_, entry| upper_bound(entry) > self.floor);
        }
    }

    /// Returns the `limit` heaviest names, heaviest first. Their loads are lower bounds.
    pub(super) fn into_top(self, limit: usize) -> impl Iterator<Item = (K, Load)> {
        let mut entries: Vec<(K, Load)> =
            self.entries.into_iter().map(|(name, (load, _))| (name, load)).collect();
        entries.sort_by_key(|(_, load)| Reverse(load.weight()));
        entries.into_iter().take(limit)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn late_heavy_name_is_found_among_many_light_ones() {
        let (mut table, put) = (HeavyHitters::default(), Load { puts: 1, ..Load::default() });
        for name in 1..200_000 {
            table.add(name % 50_000 + 1, &put);
            if name > 100_000 && name % 50 == 0 {
                table.add(0, &put);
            }
            assert!(table.entries.len() < NAMES_MAX);
        }
        let (name, load) = table.into_top(1).next().unwrap();
        assert!(name == 0 && (1900..2000).contains(&load.puts), "{name}: {load:?}");
    }
}
