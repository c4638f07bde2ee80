//! The section of a manifest that names the files of a paged store.

use super::sections::{Sections, read_counter};
use super::{MAGIC, MANIFEST_MAGIC, SnapshotError, section};
use crate::codec::{DecodeError, Decoder, Encode};
use crate::mvcc::Values;

/// The files that a manifest names.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct FileList {
    /// Each value file's number and the offset of its footer, in address order.
    pub values: Vec<(u64, u64)>,
    /// The numbers of the index runs.
    pub runs: Vec<u64>,
    pub(super) next_address: u64,
}

impl FileList {
    pub(super) fn encode(values: &Values) -> Vec<u8> {
        let files = values.files.as_ref().expect("only a paged store has a manifest");
        assert_eq!(values.buffered_bytes(), 0, "a manifest is written after the flush");
        let count = |length: usize| u32::try_from(length).expect("fewer than 2^32 files");
        let mut out = Vec::new();
        out.put_u64_field(values.next_address);
        out.put_u32_field(count(files.values.len()));
        for file in &files.values {
            out.put_u64_field(file.id.number());
            out.put_u64_field(file.data_bytes);
        }
        out.put_u32_field(count(files.runs.len()));
        files.runs.iter().for_each(|run| out.put_u64_field(run.id.number()));
        out
    }

    pub(super) fn decode(mut from: Decoder) -> Result<FileList, DecodeError> {
        let next_address = read_counter(&mut from, "next value address")?;
        let mut list = FileList { next_address, ..FileList::default() };
        for _ in 0..from.count("value files", 16)? {
            list.values.push((from.u64("value file number")?, from.u64("value file length")?));
        }
        for _ in 0..from.count("index runs", 8)? {
            list.runs.push(from.u64("index run number")?);
        }
        from.finish("file list")?;
        Ok(list)
    }
}

/// Returns the files that a `.snap` file names, given a prefix of it. `None` if more bytes are needed.
///
/// # Errors
/// The bytes are corrupt.
pub fn named_files(prefix: &[u8]) -> Result<Option<FileList>, SnapshotError> {
    if prefix.starts_with(&MAGIC) {
        return Ok(Some(FileList::default()));
    }
    let mut list = None;
    Sections::accepting(&[MANIFEST_MAGIC]).push(prefix, |kind, payload| {
        if kind == section::FILES {
            list = Some(FileList::decode(Decoder::new(payload)).map_err(|error| error.to_string())?);
        }
        Ok(())
    })?;
    Ok(list)
}
