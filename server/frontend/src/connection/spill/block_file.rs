//! Growing byte strings in one unnamed file, which exists only while it holds any. It is never synced.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::time::{Duration, Instant};

const BLOCK_BYTES: usize = 4096;
/// Left to the WAL and the values, so that a burst does not fill the disk.
const FREE_BYTES_MIN: u64 = 256 << 20;
/// How long a failed write is taken as the state of the disk.
pub(super) const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// No request has this ID.
const TRIAL_ID: u64 = u64::MAX;
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

#[derive(Debug)]
pub(super) struct BlockFile {
    dir: PathBuf,
    file: Option<File>,
    size_bytes: u64,
    free_offsets: Vec<u64>,
    strings: BTreeMap<u64, Vec<Block>>,
    warned_at: Option<Instant>,
    /// The limit of the last write, and its time if it failed.
    size_bytes_max: u64,
    failed_at: Option<Instant>,
}

#[derive(Debug)]
struct Block {
    offset: u64,
    used_bytes: u32,
    checksum: u32,
}

impl BlockFile {
    pub(super) fn new(dir: PathBuf) -> BlockFile {
        let (file, size_bytes, free_offsets, strings, warned_at, size_bytes_max, failed_at) =
            Default::default();
        BlockFile { dir, file, size_bytes, free_offsets, strings, warned_at, size_bytes_max, failed_at }
    }

    /// Whether writes fail, or less than half of the limit is left. A trial write finds out whether a failure has ended.
    pub(super) fn is_crowded(&mut self) -> bool {
        if self.failed_at.is_some_and(|at| at.elapsed() >= RETRY_INTERVAL) {
            self.failed_at =
                self.try_append(TRIAL_ID, &[0], self.size_bytes_max).err().map(|_| Instant::now());
            self.remove(TRIAL_ID);
        }
        let used_bytes = self.size_bytes - (self.free_offsets.len() * BLOCK_BYTES) as u64;
        self.failed_at.is_some() || 2 * used_bytes > self.size_bytes_max
    }

    /// Returns whether it has appended the data. If not, the string is unchanged.
    pub(super) fn append(&mut self, id: u64, data: &[u8], size_bytes_max: u64) -> bool {
        (self.size_bytes_max, self.failed_at) = (size_bytes_max, None);
        let Err(error) = self.try_append(id, data, size_bytes_max) else { return true };
        self.failed_at = Some(Instant::now());
        if self.warned_at.is_none_or(|at| at.elapsed() >= WARNING_INTERVAL) {
            self.warned_at = Some(Instant::now());
            tracing::warn!(
                dir = %self.dir.display(), %error,
                "cannot move waiting requests to disk, so some may be rejected; free disk space or raise --memory-budget-bytes"
            );
        }
        false
    }

    fn try_append(&mut self, id: u64, data: &[u8], size_bytes_max: u64) -> io::Result<()> {
        let file = match &mut self.file {
            Some(file) => file,
            none => none.insert(tempfile::tempfile_in(&self.dir)?),
        };
        let chunks = data.chunks(BLOCK_BYTES);
        let added_bytes = (chunks.len().saturating_sub(self.free_offsets.len()) * BLOCK_BYTES) as u64;
        if added_bytes > 0 {
            let (disk, size_bytes) = (rustix::fs::fstatvfs(&*file)?, self.size_bytes + added_bytes);
            if size_bytes > size_bytes_max {
                return Err(io::Error::other(format!("they exceed the limit of {size_bytes_max} bytes")));
            } else if disk.f_bavail.saturating_mul(disk.f_frsize) < size_bytes.max(FREE_BYTES_MIN) {
                return Err(io::Error::other("the disk is nearly full"));
            }
            self.free_offsets.extend((self.size_bytes..size_bytes).step_by(BLOCK_BYTES));
            self.size_bytes = size_bytes;
        }
        let kept = self.free_offsets.len() - chunks.len();
        let write = |(chunk, &offset): (&[u8], &u64)| {
            file.write_all_at(chunk, offset)?;
            Ok(Block { offset, used_bytes: chunk.len() as u32, checksum: crc32c::crc32c(chunk) })
        };
        let blocks = chunks.zip(&self.free_offsets[kept..]).map(write).collect::<io::Result<Vec<_>>>()?;
        self.free_offsets.truncate(kept);
        self.strings.entry(id).or_default().extend(blocks);
        Ok(())
    }

    /// A string that nothing was appended to is empty.
    pub(super) fn read(&self, id: u64) -> io::Result<Vec<u8>> {
        let (mut data, mut buffer) = (Vec::new(), [0; BLOCK_BYTES]);
        for block in self.strings.get(&id).into_iter().flatten() {
            let chunk = &mut buffer[..block.used_bytes as usize];
            self.file.as_ref().expect("it holds this block").read_exact_at(chunk, block.offset)?;
            if crc32c::crc32c(chunk) != block.checksum {
                return Err(io::Error::other("checksum mismatch"));
            }
            data.extend_from_slice(chunk);
        }
        Ok(data)
    }

    pub(super) fn remove(&mut self, id: u64) {
        self.free_offsets.extend(self.strings.remove(&id).into_iter().flatten().map(|block| block.offset));
        if self.strings.is_empty() {
            (self.file, self.size_bytes, self.free_offsets) = (None, 0, Vec::new());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blocks_are_limited_reused_checked_and_released() {
        let dir = tempfile::tempdir().unwrap();
        let (mut file, limit_bytes) = (BlockFile::new(dir.path().to_owned()), 3 * BLOCK_BYTES as u64);
        assert!(
            file.append(1, b"first", limit_bytes)
                && file.append(2, &[2; 5000], limit_bytes)
                && !file.append(3, b"third", limit_bytes)
        );
        file.remove(2);
        assert!(file.append(3, &[3; 6000], limit_bytes));
        file.file.as_ref().unwrap().write_all_at(b"F", 0).unwrap();
        assert!(file.read(1).is_err() && file.read(3).unwrap() == [3; 6000]);
        assert_eq!(dir.path().read_dir().unwrap().count(), 0);
        file.remove(1);
        file.remove(3);
        assert!(file.file.is_none());
    }
}
