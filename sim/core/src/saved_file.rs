//! A backup file, as received by a client of `Maintenance.Snapshot`.

use crate::check::Promise;
use detcd_engine::bbolt::Reader;
use detcd_engine::etcd_file::Contents;
use detcd_engine::storage::FlushChunk;
use std::fmt::Debug;

/// The size of the checksum that follows the pages.
const CHECKSUM_BYTES: usize = 32;

/// A complete backup file.
#[derive(Clone, Debug)]
pub struct SavedFile {
    /// The member's revision before the backup was requested.
    pub revision_before: i64,
    /// The file's contents, including the trailing checksum.
    pub bytes: Vec<u8>,
}

impl SavedFile {
    /// The pages, and their checksum.
    pub fn parts(&self) -> (&[u8], &[u8]) {
        self.bytes.split_at(self.bytes.len().saturating_sub(CHECKSUM_BYTES))
    }

    /// Parses the file.
    ///
    /// # Errors
    /// Fails if the file cannot be restored.
    pub fn contents(&self) -> Result<Contents, String> {
        Contents::read(&mut self.reader()?).map_err(unreadable)
    }

    /// Reads the index and then the values, in two passes like `detcd restore`.
    pub(crate) fn paged_contents(&self) -> Result<(Contents, Vec<FlushChunk>), String> {
        let (contents, mut values) =
            (Contents::read_paged(&mut self.reader()?).map_err(unreadable)?, Vec::new());
        let collect = |chunk| {
            values.push(chunk);
            Ok(())
        };
        contents.value_pass().expect("it is paged").read(&mut self.reader()?, collect).map_err(unreadable)?;
        Ok((contents, values))
    }

    fn reader(&self) -> Result<Reader<&[u8]>, String> {
        let (pages, _) = self.parts();
        Reader::open(pages, pages.len() as u64).map_err(unreadable)
    }
}

fn unreadable(error: impl Debug) -> String {
    Promise::Backups.broken(format!("the file cannot be read: {error:?}"))
}
