//! Corruption of durable data: flipped bits, zeroed sectors, misdirected writes and truncated files.
//!
//! Only detectable corruption is injected. In the newest WAL segment, that means data followed by a durable
//! closing record or a later batch (see `detcd_engine::wal`). The cache is flushed first, because real
//! corruption occurs long after write-back. The plan decides how many members may be corrupted.

use super::faults::{is_log, is_snapshot};
use super::filesystem::SimFilesystem;
use super::image::SECTOR;
use super::{Machine, State};
use crate::random::Stream;
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};

/// The kind of file to corrupt.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DamagedFile {
    /// A WAL segment.
    Log,
    /// The newest snapshot.
    Snapshot,
    /// The data directory's metadata file.
    Meta,
    /// An index run.
    Index,
}

/// The kind of corruption.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Damage {
    /// One bit is flipped.
    FlippedBit,
    /// A sector is zeroed.
    EmptySector,
    /// A sector is overwritten with another sector of the file.
    MisdirectedWrite,
    /// The file is truncated.
    CutEnd,
}

/// A fault of a single byte.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Flaw {
    FlippedBit,
    /// Every read that includes it fails with `EIO`.
    Unreadable,
}

impl Flaw {
    pub(crate) const ALL: [Flaw; 2] = [Flaw::FlippedBit, Flaw::Unreadable];
}

impl Machine {
    /// Overwrites the last records together with their closing record. Only a clean stop makes that
    /// detectable. Returns whether there is a WAL.
    pub(crate) fn overwrite_wal_tail(&self, size_bytes: usize, filler: u8) -> bool {
        let mut state = self.lock();
        let Some(path) = state.filesystem.with_extension("wal").into_iter().max() else { return false };
        let inode = state.filesystem.open(&path).expect("it was listed");
        let image = state.filesystem.file(inode).expect("it is a file");
        let end = image.read(0, image.length()).iter().rposition(|byte| *byte != 0).map_or(0, |at| at + 1);
        image.overwrite(end.saturating_sub(size_bytes), &vec![filler; size_bytes.min(end)]);
        state.trace.event(
            &state.name,
            format_args!("loses the last {size_bytes} bytes of {}", path.display()),
            &[],
        );
        state.damaged.push(path);
        true
    }

    /// Corrupts a file at a position given in millionths of its eligible bytes. Returns its path, or `None`
    /// if no detectable corruption is possible yet.
    pub fn damage(&self, file: DamagedFile, damage: Damage, at_per_million: u32) -> Option<PathBuf> {
        let mut state = self.lock();
        let damaged = state.filesystem.damage(file, damage, at_per_million)?;
        let (path, at) = damaged;
        state.trace.event(&state.name, format_args!("{damage:?} in {} at {at}", path.display()), &[]);
        state.damaged.push(path.clone());
        Some(path)
    }

    /// Like `damage`, but reads of that byte fail.
    pub(crate) fn make_unreadable(&self, file: DamagedFile, at_per_million: u32) -> Option<PathBuf> {
        let mut state = self.lock();
        let (path, at, _) = state.filesystem.locate(file, at_per_million)?;
        state.add_flaw(&path, at, Flaw::Unreadable).then_some(path)
    }

    /// Adds a flaw to each copy of `pattern` in the files with this extension.
    pub(crate) fn corrupt_copies(&self, extension: &str, pattern: &[u8], flaw: Flaw) {
        let mut state = self.lock();
        for (path, at) in state.filesystem.find_copies(extension, pattern) {
            state.add_flaw(&path, at, flaw);
        }
    }

    /// Removes the newest WAL segment, unless it is the only one.
    pub(crate) fn remove_newest_segment(&self) {
        let mut state = self.lock();
        let segments = state.filesystem.with_extension("wal");
        if let Some(path) = segments.iter().max().filter(|_| segments.len() > 1) {
            state.lose(path);
        }
    }

    /// Removes a random index run and its parity file, if there is a run.
    pub(crate) fn remove_any_run(&self, stream: &mut Stream) {
        let mut state = self.lock();
        let runs = state.filesystem.with_extension("idx");
        if !runs.is_empty() {
            let run = &runs[stream.index(runs.len())];
            let parity = state
                .filesystem
                .with_extension("par")
                .into_iter()
                .find(|path| *path == run.with_extension("par"));
            parity.iter().chain([run]).for_each(|path| state.lose(path));
        }
    }

    /// Removes every file of a kind, including the parity files of index runs.
    pub(crate) fn remove_all(&self, kind: DamagedFile) {
        let mut state = self.lock();
        let mut paths = state.filesystem.files_of(kind);
        if kind == DamagedFile::Index {
            paths.extend(state.filesystem.with_extension("par"));
        }
        paths.iter().for_each(|path| state.lose(path));
    }

    /// Removes all parity files, as if an earlier release had written the index runs.
    pub(crate) fn remove_parity_files(&self) {
        let mut state = self.lock();
        state.filesystem.with_extension("par").iter().for_each(|path| state.lose(path));
    }

    /// Returns the file's inode, which changes when the file is replaced or removed.
    pub(crate) fn inode(&self, path: &Path) -> Option<impl PartialEq + use<>> {
        self.lock().filesystem.open(path).ok()
    }

    /// Adds a flaw to some value file, if there is one.
    pub(crate) fn corrupt_any_value(&self, stream: &mut Stream) {
        let mut state = self.lock();
        let paths = state.filesystem.with_extension("val");
        let Some(path) = paths.get(stream.index(paths.len().max(1))) else { return };
        let Ok(inode) = state.filesystem.open(path) else { return };
        let image = state.filesystem.file(inode).expect("it is a file");
        let at = stream.index(image.settled().max(1));
        if image.settled() > 0 {
            state.add_flaw(path, at, stream.pick(&Flaw::ALL));
        }
    }

    /// Whether a value file contains `pattern`.
    pub(crate) fn has_value(&self, pattern: &[u8]) -> bool {
        !self.lock().filesystem.find_copies("val", pattern).is_empty()
    }

    /// Whether injected corruption explains a startup error: the error names a corrupted file, or any file of
    /// a corrupted WAL.
    pub fn explains(&self, error: &str) -> bool {
        let State { damaged, .. } = &*self.lock();
        damaged.iter().any(|path| {
            let named = if is_log(path) { path.parent().unwrap_or(path) } else { path };
            error.contains(&named.display().to_string())
        })
    }

    /// Whether a fault has ever corrupted a file on one of this machine's volumes.
    pub(crate) fn has_corrupt_files(&self) -> bool {
        !self.lock().damaged.is_empty()
    }

    pub(crate) fn has_damaged_log(&self) -> bool {
        self.lock().damaged.iter().any(|path| is_log(path))
    }

    /// Whether anything on this disk was ever damaged or exchanged.
    pub fn is_damaged(&self) -> bool {
        let state = self.lock();
        !state.damaged.is_empty() || state.mounts.has_changed()
    }
}

impl State {
    fn lose(&mut self, path: &Path) {
        self.filesystem.remove(path).expect("its directory exists");
        // Sync the parent directories, because real file loss occurs long after write-back.
        for dir in path.ancestors().skip(1).take(2) {
            self.filesystem.sync_dir(dir).expect("it exists");
        }
        self.trace.event(&self.name, format_args!("loses {}", path.display()), &[]);
        self.damaged.push(path.to_owned());
    }

    /// Adds a flaw at offset `at`. Returns whether the offset is within the file.
    fn add_flaw(&mut self, path: &Path, at: usize, flaw: Flaw) -> bool {
        let Ok(image) = self.filesystem.open(path).and_then(|inode| self.filesystem.file(inode)) else {
            return false;
        };
        match flaw {
            Flaw::FlippedBit if !image.damage(Damage::FlippedBit, at, usize::MAX) => return false,
            Flaw::FlippedBit => {}
            Flaw::Unreadable => image.unreadable.push(at),
        }
        self.trace.event(&self.name, format_args!("{flaw:?} in {} at {at}", path.display()), &[]);
        self.damaged.push(path.to_owned());
        true
    }
}

impl SimFilesystem {
    /// Makes the first WAL batch of a new directory eligible for corruption. Its loss is detectable without a
    /// closing record, because the WAL would not match the snapshot.
    pub(super) fn expose_first_batch(&mut self, wal: &Path) {
        for name in self.list(wal).unwrap_or_default() {
            if let Ok(image) = self.open(&wal.join(name)).and_then(|inode| self.file(inode)) {
                image.prove_settled();
            }
        }
    }

    /// The durable files, except those that a member has set aside. It never reads those again, so a fault there
    /// would test nothing.
    fn files_in_use(&self) -> Vec<PathBuf> {
        let is_set_aside =
            |path: &Path| path.iter().any(|name| name.to_string_lossy().starts_with("replaced-"));
        self.durable_files().into_iter().filter(|path| !is_set_aside(path)).collect()
    }

    fn with_extension(&self, extension: &str) -> Vec<PathBuf> {
        self.files_in_use()
            .into_iter()
            .filter(|path| path.extension().is_some_and(|end| end == extension))
            .collect()
    }

    fn find_copies(&mut self, extension: &str, pattern: &[u8]) -> Vec<(PathBuf, usize)> {
        let mut found = Vec::new();
        for path in self.with_extension(extension) {
            let Ok(image) = self.open(&path).and_then(|inode| self.file(inode)) else { continue };
            let proved = if is_log(&path) { image.proved() } else { 0 };
            let bytes = image.read(0, image.settled().max(proved));
            let matches = bytes.windows(pattern.len()).enumerate().filter(|(_, window)| *window == pattern);
            found.extend(matches.map(|(at, _)| (path.clone(), at)));
        }
        found
    }

    fn damage(&mut self, file: DamagedFile, damage: Damage, at_per_million: u32) -> Option<(PathBuf, usize)> {
        let (path, at, range) = self.locate(file, at_per_million)?;
        let image = self.open(&path).and_then(|inode| self.file(inode)).ok()?;
        image.damage(damage, at, range).then_some((path, at))
    }

    fn files_of(&self, file: DamagedFile) -> Vec<PathBuf> {
        let mut found = self.files_in_use();
        found.retain(|path| match file {
            DamagedFile::Log => is_log(path) && path.extension().is_some_and(|end| end == "wal"),
            DamagedFile::Snapshot => is_snapshot(path) && path.extension().is_some_and(|end| end == "snap"),
            DamagedFile::Meta => path.ends_with("member/meta"),
            DamagedFile::Index => path.extension().is_some_and(|end| end == "idx"),
        });
        found
    }

    /// Returns a file of this kind, an offset in it, and the number of its bytes that may be corrupted.
    fn locate(&mut self, file: DamagedFile, at_per_million: u32) -> Option<(PathBuf, usize, usize)> {
        let mut found = self.files_of(file);
        // Segment and snapshot names are fixed-width numbers, so they sort by age.
        found.sort();
        let newest = found.len().checked_sub(1)?;
        if !matches!(file, DamagedFile::Log | DamagedFile::Index) {
            found.drain(..newest);
        }
        let ranges: Vec<usize> = (0..found.len())
            .map(|place| self.exposed(&found[place], file == DamagedFile::Log && place == newest))
            .collect();
        let all: usize = ranges.iter().sum();
        let mut at = usize::try_from(all as u64 * u64::from(at_per_million) / 1_000_000).expect("in memory");
        for (path, range) in found.iter().zip(ranges) {
            if at < range {
                return Some((path.clone(), at, range));
            }
            at -= range;
        }
        None
    }

    /// Returns the length of the file's prefix in which corruption is detectable.
    fn exposed(&mut self, path: &Path, is_newest_of_log: bool) -> usize {
        let Ok(inode) = self.open(path) else { return 0 };
        let Ok(image) = self.file(inode) else { return 0 };
        if is_newest_of_log { image.proved() } else { image.settled() }
    }
}

impl super::image::Image {
    /// Corrupts the file at `at`, and returns whether anything changed.
    fn damage(&mut self, damage: Damage, at: usize, range: usize) -> bool {
        let start = at / SECTOR * SECTOR;
        let sector = match damage {
            Damage::FlippedBit => {
                let byte = self.read(at, 1)[0] ^ (1 << (at % 8));
                return self.overwrite(at, &[byte]);
            }
            Damage::CutEnd => return self.cut(at),
            _ if start + SECTOR > range => return false,
            Damage::EmptySector => vec![0; SECTOR],
            Damage::MisdirectedWrite => {
                let sectors = range / SECTOR;
                self.read((at / SECTOR + 1) % sectors * SECTOR, SECTOR)
            }
        };
        self.overwrite(start, &sector)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::DiskProfile;
    use crate::random::Seed;
    use crate::trace::Trace;
    use server_sim::disk::Disk;

    fn machine() -> Machine {
        let profile =
            DiskProfile { sync_us: 0, slow_syncs_per_million: 0, snapshot_write_us: 0, restart_ms: 1 };
        Machine::new("m0".to_owned(), profile, Seed(1).stream("disk"), Trace::default())
    }

    /// Writes a WAL file with two synced writes, the second at offset 1024.
    async fn two_writes(machine: &Machine) -> super::super::SimDisk {
        let disk = machine.boot();
        let dir = Path::new("/data/member/wal");
        for dir in ["/data/member/wal", "/data/member", "/data", "/"] {
            disk.create_dir(Path::new(dir)).await.unwrap();
            disk.sync_dir(Path::new(dir)).await.unwrap();
        }
        let file = disk.create(&dir.join("1.wal")).await.unwrap();
        disk.sync_dir(dir).await.unwrap();
        for (offset, byte) in [(0, 1), (1024, 2)] {
            file.write_at(offset, vec![byte; 1024]).await.unwrap();
            file.sync_data().await.unwrap();
        }
        disk
    }

    #[test]
    fn files_that_were_set_aside_are_not_corrupted() {
        madsim::runtime::Runtime::with_seed_and_config(1, madsim::Config::default()).block_on(async {
            let machine = machine();
            let (disk, kept) = (two_writes(&machine).await, Path::new("/data/replaced-boot-5/member"));
            disk.create_dir(kept).await.unwrap();
            let file = disk.create(&kept.join("meta")).await.unwrap();
            file.write_at(0, vec![1; 1024]).await.unwrap();
            file.sync_data().await.unwrap();
            for dir in kept.ancestors() {
                disk.sync_dir(dir).await.unwrap();
            }
            assert!(machine.lock().filesystem.durable_files().contains(&kept.join("meta")));
            assert_eq!(machine.damage(DamagedFile::Meta, Damage::FlippedBit, 0), None);
        });
    }

    #[test]
    fn only_provably_durable_bytes_are_corrupted() {
        madsim::runtime::Runtime::with_seed_and_config(1, madsim::Config::default()).block_on(async {
            for (is_closed, at_per_million, place) in
                [(false, 0, 0), (false, 500_000, 512), (false, 999_999, 1023), (true, 999_999, 2047)]
            {
                let machine = machine();
                let disk = two_writes(&machine).await;
                if is_closed {
                    let path = Path::new("/data/member/wal/1.wal");
                    disk.open(path).await.unwrap().write_at(2048, vec![3; 30]).await.unwrap();
                }
                let path = machine.damage(DamagedFile::Log, Damage::FlippedBit, at_per_million).unwrap();
                assert!(machine.explains(&format!("{}: corrupt", path.display())));
                assert!(!machine.explains("/data/member/snap/1.snap: corrupt"));
                let bytes = disk.open(&path).await.unwrap().read_at(0, 2048).await.unwrap();
                let other: Vec<usize> =
                    (0..2048).filter(|at| bytes[*at] != u8::try_from(1 + at / 1024).unwrap()).collect();
                assert_eq!(other, [place]);
            }
        });
    }
}
