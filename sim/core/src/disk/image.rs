//! The contents of a file by sector, both as reads return them and as a power failure may leave them.

use crate::random::Stream;
use std::collections::BTreeMap;

/// The unit of atomic writes.
pub(super) const SECTOR: usize = 512;

/// The contents of one file.
#[derive(Clone, Debug, Default)]
pub(super) struct Image {
    /// The contents that reads return.
    live: Vec<u8>,
    /// The contents that are guaranteed to survive a crash.
    durable: Vec<u8>,
    /// For each sector written since the last sync, its contents after each write, with the write's number. A
    /// crash may leave any of these versions.
    pending: BTreeMap<usize, Vec<(u64, Vec<u8>)>>,
    writes: u64,
    /// The lowest offset of a nonzero write since the last sync, if any. Such a write implies that the
    /// preceding bytes are durable.
    unsynced_from: Option<usize>,
    /// The highest end offset of a nonzero write.
    used: usize,
    /// The length of the prefix that is known to be durable because a durable write follows it.
    proved: usize,
    /// The offsets of bad sectors.
    pub(super) unreadable: Vec<usize>,
}

impl Image {
    pub(super) fn length(&self) -> usize {
        self.live.len()
    }

    pub(super) fn read(&self, offset: usize, length: usize) -> Vec<u8> {
        let end = self.live.len().min(offset.saturating_add(length));
        self.live.get(offset..end).unwrap_or_default().to_vec()
    }

    pub(super) fn write(&mut self, offset: usize, bytes: &[u8]) {
        let end = offset + bytes.len();
        if end > self.live.len() {
            self.live.resize(end, 0);
        }
        self.live[offset..end].copy_from_slice(bytes);
        self.writes += 1;
        if bytes.iter().any(|byte| *byte != 0) {
            self.unsynced_from = Some(self.unsynced_from.map_or(offset, |from| from.min(offset)));
            self.used = self.used.max(end);
        }
        for sector in offset / SECTOR..end.div_ceil(SECTOR) {
            let held = self.live[sector * SECTOR..self.live.len().min((sector + 1) * SECTOR)].to_vec();
            self.pending.entry(sector).or_default().push((self.writes, held));
        }
    }

    /// Writes the prefix of a failed write. It is not a valid record, so it proves nothing about the bytes
    /// before it.
    pub(super) fn write_torn(&mut self, offset: usize, bytes: &[u8]) {
        let unsynced_from = self.unsynced_from;
        self.write(offset, bytes);
        self.unsynced_from = unsynced_from;
    }

    pub(super) fn extend(&mut self, length: usize) {
        self.live.resize(self.live.len().max(length), 0);
    }

    /// Starts a sync, which covers earlier writes but not concurrent ones.
    pub(super) fn begin_sync(&self) -> SyncPoint {
        SyncPoint { writes: self.writes, length: self.live.len(), unsynced_from: self.unsynced_from }
    }

    pub(super) fn finish_sync(&mut self, point: SyncPoint) {
        // Do not undo a truncation that happened during the sync.
        let length = point.length.min(self.live.len());
        self.durable.resize(self.durable.len().max(length), 0);
        self.proved = self.proved.max(point.unsynced_from.unwrap_or(0).min(length));
        if self.writes == point.writes {
            self.unsynced_from = None;
        }
        for (sector, versions) in &mut self.pending {
            let covered = versions.iter().take_while(|(write, _)| *write <= point.writes).count();
            if let Some((_, held)) = versions.drain(..covered).next_back() {
                put(&mut self.durable, *sector, &held);
            }
        }
        self.pending.retain(|_, versions| !versions.is_empty());
    }

    /// Fails a sync. Some of its sectors become durable. The others never will, although reads return them.
    pub(super) fn fail_sync(&mut self, point: SyncPoint, stream: &mut Stream) {
        for (sector, versions) in &mut self.pending {
            let covered = versions.iter().take_while(|(write, _)| *write <= point.writes).count();
            if let Some((_, held)) = versions.drain(..covered).next_back()
                && stream.happens(500_000)
            {
                put(&mut self.durable, *sector, &held);
            }
        }
        self.pending.retain(|_, versions| !versions.is_empty());
    }

    /// Flushes the cache, as the kernel eventually would, and returns the length of the prefix that is known
    /// to be durable because a durable write follows it.
    pub(super) fn proved(&mut self) -> usize {
        for (sector, versions) in std::mem::take(&mut self.pending) {
            let (_, held) = versions.last().expect("a sector is pending with what was written");
            put(&mut self.durable, sector, held);
        }
        // Sectors that a failed sync dropped are not written later.
        if let Some(from) = self.unsynced_from
            && self.durable.get(..self.used) == self.live.get(..self.used)
        {
            self.proved = self.proved.max(from);
        }
        self.proved
    }

    pub(super) fn prove_settled(&mut self) {
        self.proved = self.proved.max(self.settled());
    }

    /// Returns the number of used bytes if the whole file is durable, and 0 otherwise.
    pub(super) fn settled(&self) -> usize {
        if self.pending.is_empty() && self.durable == self.live { self.used } else { 0 }
    }

    /// Overwrites bytes both on the disk and in the cache. Returns whether anything changed.
    pub(super) fn overwrite(&mut self, offset: usize, bytes: &[u8]) -> bool {
        let range = offset..offset + bytes.len();
        if self.durable.len() < range.end || self.live[range.clone()] == *bytes {
            return false;
        }
        self.live[range.clone()].copy_from_slice(bytes);
        self.durable[range].copy_from_slice(bytes);
        true
    }

    /// Simulates a power failure. Each unsynced sector keeps its old contents or those of any of its writes,
    /// and the file keeps its old or its new length.
    pub(super) fn lose_power(&mut self, stream: &mut Stream, survival: Survival) {
        let mut found = std::mem::take(&mut self.durable);
        let grew = self.live.len() > found.len();
        if grew && survival.keeps(stream) {
            found.resize(self.live.len(), 0);
        }
        for (sector, versions) in std::mem::take(&mut self.pending) {
            if survival.keeps(stream) {
                let (_, held) = &versions[stream.index(versions.len())];
                let length = found.len();
                put(&mut found, sector, held);
                // Drop a sector that lies beyond the surviving length.
                found.truncate(length);
            }
        }
        self.live.clone_from(&found);
        self.durable = found;
        self.used = self.used.min(self.live.len());
        self.unsynced_from = None;
    }

    /// Truncates the file both on the disk and in the cache. Returns whether durable data was lost.
    pub(super) fn cut(&mut self, length: usize) -> bool {
        let is_shorter = length < self.durable.len();
        self.durable.truncate(length);
        self.live.truncate(length);
        self.used = self.used.min(length);
        self.proved = self.proved.min(length);
        self.unsynced_from = self.unsynced_from.filter(|from| *from < length);
        self.pending.clear();
        is_shorter
    }
}

fn put(bytes: &mut Vec<u8>, sector: usize, held: &[u8]) {
    let (start, end) = (sector * SECTOR, sector * SECTOR + held.len());
    if end > bytes.len() {
        bytes.resize(end, 0);
    }
    bytes[start..end].copy_from_slice(held);
}

/// The writes that a sync covers.
#[derive(Clone, Copy, Debug)]
pub(super) struct SyncPoint {
    writes: u64,
    length: usize,
    unsynced_from: Option<usize>,
}

/// Which unsynced changes survive a crash.
#[derive(Clone, Copy, Debug)]
pub(super) enum Survival {
    /// The whole cache was flushed just before the crash.
    All,
    /// No unsynced change survives.
    Nothing,
    /// Each change survives independently, with this probability per million.
    Some(u32),
}

impl Survival {
    pub(super) fn draw(stream: &mut Stream) -> Survival {
        match stream.within(0..4) {
            0 => Survival::All,
            1 => Survival::Nothing,
            _ => Survival::Some(u32::try_from(stream.within(50_000..950_000)).expect("below a million")),
        }
    }

    pub(super) fn keeps(self, stream: &mut Stream) -> bool {
        match self {
            Survival::All => true,
            Survival::Nothing => false,
            Survival::Some(per_million) => stream.happens(per_million),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::random::Seed;

    fn crash(image: &mut Image, survival: Survival) {
        image.lose_power(&mut Seed(1).stream("crash"), survival);
    }

    #[test]
    fn crash_keeps_synced_data_and_may_lose_the_rest() {
        let mut image = Image::default();
        image.write(0, b"kept");
        image.finish_sync(image.begin_sync());
        image.write(0, b"lost");
        image.write(600, b"beyond");
        crash(&mut image, Survival::Nothing);
        assert_eq!(image.read(0, 1000), b"kept");
    }

    #[test]
    fn sync_excludes_concurrent_writes() {
        let mut image = Image::default();
        image.write(0, b"old");
        let point = image.begin_sync();
        image.write(0, b"new");
        image.finish_sync(point);
        assert_eq!(image.read(0, 3), b"new");
        crash(&mut image, Survival::Nothing);
        assert_eq!(image.read(0, 3), b"old");
    }

    #[test]
    fn sync_does_not_undo_concurrent_truncation() {
        let mut image = Image::default();
        image.write(0, &[1; 1024]);
        let point = image.begin_sync();
        image.proved();
        assert!(image.cut(100));
        image.finish_sync(point);
        crash(&mut image, Survival::Nothing);
        assert_eq!(image.read(0, 2048), [1; 100]);
    }

    #[test]
    fn later_sync_does_not_repair_failed_sync() {
        for seed in 0..20 {
            let mut image = Image::default();
            image.write(0, &[1; SECTOR]);
            image.finish_sync(image.begin_sync());
            image.write(0, &[2; SECTOR]);
            image.fail_sync(image.begin_sync(), &mut Seed(seed).stream("fails"));
            assert_eq!(image.read(0, 1), [2]);
            image.finish_sync(image.begin_sync());
            let kept = image.durable[0];
            crash(&mut image, Survival::All);
            assert_eq!(image.read(0, 1), [kept], "the failed sync decides the durable contents");
        }
    }

    #[test]
    fn sectors_survive_crash_independently() {
        let mut seen = std::collections::BTreeSet::new();
        for seed in 0..50 {
            let mut image = Image::default();
            image.extend(2 * SECTOR);
            image.finish_sync(image.begin_sync());
            image.write(0, &[1; 2 * SECTOR]);
            image.lose_power(&mut Seed(seed).stream("crash"), Survival::Some(500_000));
            let found = image.read(0, 2 * SECTOR);
            assert!(found[..SECTOR].iter().all(|byte| *byte == found[0]), "a sector is torn");
            seen.insert((found[0], found[SECTOR]));
        }
        assert_eq!(seen.into_iter().collect::<Vec<_>>(), [(0, 0), (0, 1), (1, 0), (1, 1)]);
    }
}
