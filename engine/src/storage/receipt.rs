//! A receipt lists the versions in a value file of an unfinished snapshot, so that a later transfer can omit
//! their values.
//!
//! Versions are identified by position and hash, which are the same on every member. The later snapshot may
//! therefore be newer, and come from another leader.

use crate::codec::{Decoder, Encode};
use crate::mvcc::{Received, ReceivedValue, RecordRef, ValueFile};
use bytes::Bytes;

const MAGIC: [u8; 8] = *b"DETCDRCV";
const VERSION: u32 = 1;

/// The receipt of one value file.
#[derive(Debug, Default)]
pub struct Receipt {
    /// Addresses are relative to the start of the file.
    values: Vec<ReceivedValue>,
    data_bytes: u64,
}

impl Receipt {
    /// Notes that the value of a stub was appended.
    pub fn push(&mut self, stub: &RecordRef) {
        self.values.push(ReceivedValue {
            position: stub.position(),
            hash: stub.hash() as u64,
            address: self.data_bytes,
        });
        self.data_bytes += stub.value_bytes() as u64;
    }

    /// The offset of the value file's footer.
    pub fn data_bytes(&self) -> u64 {
        self.data_bytes
    }

    /// Encodes the receipt for the value file with this number.
    pub fn encode(&self, number: u64) -> Vec<u8> {
        let mut out = MAGIC.to_vec();
        out.put_u32_field(VERSION);
        out.put_u64_field(number);
        out.put_u64_field(self.data_bytes);
        for ReceivedValue { position: (main, sub), hash, address } in &self.values {
            out.put_i64_field(*main);
            out.put_u32_field(*sub);
            out.put_u64_field(*hash);
            out.put_u64_field(*address);
        }
        out.put_u32_field(crc32c::crc32c(&out));
        out
    }

    /// Decodes a receipt. Returns `None` if it is incomplete, corrupt or for another file; its values are
    /// then resent.
    pub fn decode(number: u64, bytes: Bytes) -> Option<Receipt> {
        let (body, checksum) = bytes.split_last_chunk()?;
        let mut from = Decoder::new(bytes.slice_ref(body));
        let head =
            (from.array("magic number").ok()?, from.u32("version").ok()?, from.u64("file number").ok()?);
        if crc32c::crc32c(body).to_le_bytes() != *checksum || head != (MAGIC, VERSION, number) {
            return None;
        }
        let mut receipt = Receipt { values: Vec::new(), data_bytes: from.u64("length").ok()? };
        while from.remaining() > 0 {
            let position = (from.i64("revision").ok()?, from.u32("sub revision").ok()?);
            let hash = from.u64("hash").ok()?;
            let address = from.u64("offset").ok().filter(|offset| *offset < receipt.data_bytes)?;
            receipt.values.push(ReceivedValue { position, hash, address });
        }
        Some(receipt)
    }

    /// Adds the file's values to those received so far. Returns false unless its addresses follow theirs
    /// without a gap.
    #[must_use]
    pub fn add_to(self, received: &mut Received, file: &ValueFile) -> bool {
        let span = file.span();
        if span.start != received.next_address || span.end - span.start != self.data_bytes {
            return false;
        }
        let placed = |value: ReceivedValue| ReceivedValue { address: span.start + value.address, ..value };
        received.values.extend(self.values.into_iter().map(placed));
        received.next_address = span.end;
        true
    }
}
