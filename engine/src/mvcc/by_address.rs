//! Iterates over all retained versions of a view, in the order of their values on disk.
//!
//! Reading values in key order is random I/O, which takes hours for a store that exceeds the page cache.

use super::kept_versions::KeptVersions;
use super::lowest::Lowest;
use super::record::RecordRef;
use super::view::View;
use std::collections::VecDeque;
use std::ops::Range;

/// Scanning pauses once this many versions are ready.
const READY_VERSIONS: usize = 1024;

/// The number of index bytes that one step scans.
fn step_bytes() -> u64 {
    tunable!(StorageChunkBytes, 512 * 1024)
}

/// One pass over the index, which finds the stubs with the lowest addresses in a range.
#[derive(Debug)]
pub struct AddressPass {
    versions: KeptVersions,
    lowest: Lowest<u64, RecordRef>,
    end: u64,
}

impl AddressPass {
    /// Creates a pass without scanning anything yet.
    pub fn new(view: &View, addresses: Range<u64>) -> AddressPass {
        let lowest = Lowest::new(addresses.start, None, view.unpacked_max());
        AddressPass {
            versions: view.kept_versions(),
            lowest,
            end: addresses.end.min(view.values.next_address),
        }
    }

    /// Scans a part of the index. Returns false once there is nothing left to scan.
    pub fn scan_step(&mut self) -> bool {
        self.versions.visit(usize::MAX, step_bytes(), |version| {
            if let Some(external) = version.external.filter(|external| external.address < self.end)
                && self.lowest.wants(external.address)
            {
                self.lowest.add(external.address, version, version.to_record());
            }
        });
        !self.versions.is_done()
    }

    /// Returns the stubs in address order, and the addresses that need another pass.
    pub fn finish(self) -> (Vec<RecordRef>, Option<Range<u64>>) {
        assert!(self.versions.is_done(), "a pass was finished before its last step");
        let (stubs, rest) = self.lowest.finish();
        (stubs.into_iter().map(|(_, stub)| stub).collect(), rest.map(|start| start..self.end))
    }
}

/// Yields the versions that hold their value, in key order, and then the stubs by address.
#[derive(Debug)]
pub struct ByAddress {
    view: View,
    loaded: KeptVersions,
    pass: Option<AddressPass>,
    ready: VecDeque<RecordRef>,
}

impl ByAddress {
    /// Creates the iterator without scanning anything yet.
    pub fn new(view: &View) -> ByAddress {
        let pass = Some(AddressPass::new(view, 0..u64::MAX));
        ByAddress { view: view.clone(), loaded: view.kept_versions(), pass, ready: VecDeque::new() }
    }

    /// Scans a part of the index. Returns false once `next_window` has nothing to scan.
    pub(crate) fn scan_step(&mut self) -> bool {
        if self.ready.len() >= READY_VERSIONS || self.pass.is_none() {
            return false;
        }
        if !self.loaded.is_done() {
            self.loaded.visit(usize::MAX, step_bytes(), |version| {
                self.ready.extend(version.external.is_none().then(|| version.to_record()));
            });
        } else if let Some(pass) = self.pass.take_if(|pass| !pass.scan_step()) {
            let (stubs, rest) = pass.finish();
            self.ready.extend(stubs);
            self.pass = rest.map(|addresses| AddressPass::new(&self.view, addresses));
        }
        true
    }

    /// Returns the next versions, stopping once their total size reaches `window_bytes`. The result is empty
    /// only at the end.
    pub fn next_window(
        &mut self,
        window_bytes: usize,
        size_bytes: impl Fn(&RecordRef) -> usize,
    ) -> Vec<RecordRef> {
        while self.scan_step() {}
        let (mut window, mut total_bytes) = (Vec::new(), 0);
        while total_bytes < window_bytes
            && let Some(record) = self.ready.pop_front()
        {
            total_bytes += size_bytes(&record);
            window.push(record);
        }
        window
    }
}
