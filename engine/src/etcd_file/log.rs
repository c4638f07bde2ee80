//! Reads enough of etcd's WAL (`member/wal`) for an in-place migration: which member it belongs to, and
//! whether the database includes all of its requests.
//!
//! ```text
//!   file      frame ...  then zeros, or nothing
//!   frame     length of the record (7 bytes, little endian), 0x80 + length of the padding or 0 (1 byte),
//!             record, padding
//!   record    protobuf: kind, checksum, data
//!   checksum  CRC32C of the data of all records up to and including this one, across all files
//! ```

use super::protobuf::{RaftEntry, WalMetadata, WalRecord, decode};
use crate::ids::{ClusterId, MemberId};

/// Record types (`walpb.Record.type`).
const METADATA: u64 = 1;
const ENTRY: u64 = 2;
/// The first record of each file, which holds the running checksum.
const CHECKSUM: u64 = 4;

/// A summary of an etcd WAL. Push each of its files whole, in name order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct EtcdLog {
    owner: Option<(ClusterId, MemberId)>,
    newest_request: u64,
    checksum: u32,
}

impl EtcdLog {
    /// Reads the next file.
    ///
    /// # Errors
    /// The file is corrupt, truncated or not etcd's. The message includes the offset.
    pub fn push(&mut self, file: &[u8]) -> Result<(), String> {
        self.push_visiting(file, &mut |_, _, _| Ok(()))
    }

    /// Like `push`, but also calls `visit` with the type, index and data of each entry that has data.
    ///
    /// # Errors
    /// Same as `push`, or the first error from `visit`.
    pub fn push_visiting(
        &mut self,
        file: &[u8],
        visit: &mut impl FnMut(u64, u64, &[u8]) -> Result<(), String>,
    ) -> Result<(), String> {
        let mut rest = file;
        while let Some((length, after)) = rest.split_first_chunk::<8>() {
            let length = u64::from_le_bytes(*length);
            // The rest of the file is preallocated space.
            if length == 0 {
                break;
            }
            let at = file.len() - rest.len();
            let damaged = |problem: &str| format!("the record at byte {at} {problem}");
            let padding = if length >> 63 == 1 { (length >> 56) as usize & 7 } else { 0 };
            let length = usize::try_from(length & ((1 << 56) - 1)).unwrap_or(usize::MAX);
            let taken = after.split_at_checked(length).and_then(|(record, after)| {
                let (_, after) = after.split_at_checked(padding)?;
                Some((record, after))
            });
            let (record, after) = taken.ok_or_else(|| damaged("is truncated"))?;
            self.record(record, visit).map_err(|problem| damaged(&problem))?;
            rest = after;
        }
        Ok(())
    }

    fn record(
        &mut self,
        record: &[u8],
        visit: &mut impl FnMut(u64, u64, &[u8]) -> Result<(), String>,
    ) -> Result<(), String> {
        let WalRecord { kind, checksum, data } = decode(record)?;
        // The first file starts at checksum 0. If earlier files were removed, adopt their checksum from this
        // record.
        if kind == CHECKSUM && self.checksum == 0 {
            self.checksum = checksum as u32;
        }
        self.checksum = crc32c::crc32c_append(self.checksum, &data);
        if u64::from(self.checksum) != checksum {
            return Err(format!(
                "has a checksum mismatch: {:08x} computed, {checksum:08x} stored",
                self.checksum
            ));
        }
        match kind {
            METADATA => {
                let WalMetadata { member, cluster } = decode(&data)?;
                self.owner = Some((ClusterId(cluster), MemberId(member)));
            }
            ENTRY => {
                // A new leader's entry has no data.
                if let RaftEntry { kind, index, data: Some(data) } = decode(&data)? {
                    // Type 0 is a normal entry. The other types are membership changes.
                    if kind == 0 {
                        self.newest_request = self.newest_request.max(index);
                    }
                    visit(kind, index, &data)?;
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// The cluster and member that the WAL belongs to; `None` if it has no metadata record.
    pub fn owner(&self) -> Option<(ClusterId, MemberId)> {
        self.owner
    }

    /// The index of the newest entry that holds a request, or 0 if there is none.
    pub fn newest_request(&self) -> u64 {
        self.newest_request
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use prost::Message;

    /// Writes a WAL file in etcd's format.
    #[derive(Default)]
    struct Writer {
        file: Vec<u8>,
        checksum: u32,
    }

    impl Writer {
        fn record(&mut self, kind: u64, data: &[u8]) {
            self.checksum = crc32c::crc32c_append(self.checksum, data);
            let record =
                WalRecord { kind, checksum: self.checksum.into(), data: data.to_vec() }.encode_to_vec();
            let padding = (8 - record.len() % 8) % 8;
            let marked = if padding == 0 { 0 } else { (0x80 | padding as u64) << 56 };
            self.file.extend_from_slice(&(record.len() as u64 | marked).to_le_bytes());
            self.file.extend_from_slice(&record);
            self.file.resize(self.file.len() + padding, 0);
        }

        fn entry(&mut self, kind: u64, index: u64, data: &[u8]) {
            let data = (!data.is_empty()).then(|| data.to_vec());
            self.record(ENTRY, &RaftEntry { kind, index, data }.encode_to_vec());
        }

        fn begin(&mut self) {
            self.record(CHECKSUM, &[]);
            self.record(METADATA, &WalMetadata { member: 0xa, cluster: 0xc }.encode_to_vec());
        }
    }

    #[test]
    fn log_reports_owner_and_newest_request() {
        let mut writer = Writer::default();
        writer.begin();
        writer.entry(1, 1, b"a member");
        let mut log = EtcdLog::default();
        log.push(&writer.file).expect("a good file");
        assert_eq!((log.owner(), log.newest_request()), (Some((ClusterId(0xc), MemberId(0xa))), 0));

        // The next file, which ends in preallocated space.
        writer.file.clear();
        writer.begin();
        writer.entry(0, 2, b"");
        writer.entry(0, 3, b"a request");
        writer.entry(0, 4, b"");
        writer.file.resize(writer.file.len() + 64, 0);
        let mut later = EtcdLog::default();
        for log in [&mut log, &mut later] {
            log.push(&writer.file).expect("a good file");
            assert_eq!(log.newest_request(), 3);
        }
    }

    #[test]
    fn corruption_is_reported_with_offset() {
        let mut writer = Writer::default();
        writer.begin();
        let whole = writer.file.len();
        writer.entry(0, 2, b"a request");
        let cut = EtcdLog::default()
            .push(&writer.file[..writer.file.len() - 9])
            .expect_err("the file is truncated");
        assert_eq!(cut, format!("the record at byte {whole} is truncated"));
        for at in 0..writer.file.len() {
            let mut damaged = writer.file.clone();
            damaged[at] ^= 0x10;
            // Some bytes are ignored, and some lengths end the file early, so only check that nothing panics.
            drop(EtcdLog::default().push(&damaged));
        }
        let at = writer
            .file
            .windows(9)
            .position(|bytes| bytes == b"a request")
            .expect("the file contains the request");
        writer.file[at] ^= 1;
        let problem = EtcdLog::default().push(&writer.file).expect_err("the file is corrupt");
        assert!(problem.contains("has a checksum mismatch"), "{problem}");
    }
}
