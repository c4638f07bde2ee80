//! Sends a large value without keeping it in memory.
//!
//! A response cannot wait for memory that other responses hold, because their clients may never read. If no
//! memory is free, the value is reloaded for each slice. That costs CPU time, because only a whole value can
//! be verified.

use super::error::ReadError;
use super::load::{Held, Purpose, Source};
use crate::wire::KeyValue;
use bytes::{Bytes, BytesMut};
use detcd_engine::mvcc::RecordRef;
use detcd_engine::probe;

/// The part of a record that has not been sent.
#[derive(Clone, Debug)]
pub(super) struct Sliced {
    /// The record's stub, or the loaded record of an event, which all its watchers share.
    stub: RecordRef,
    /// The offset of the next slice in the value.
    offset: usize,
    /// The encoded fields after the value.
    tail: Bytes,
}

impl Sliced {
    /// Splits an encoded chunk that ends with the record. Returns the bytes before the value, and the unsent
    /// rest.
    pub(super) fn split(piece: &BytesMut, stub: RecordRef) -> (Bytes, Sliced) {
        probe!("value_sent_in_slices");
        let (front, tail) = piece.split_at(piece.len() - KeyValue::bytes_after_value(&stub));
        let head = Bytes::copy_from_slice(&front[..front.len() - stub.value_bytes()]);
        (head, Sliced { stub, offset: 0, tail: Bytes::copy_from_slice(tail) })
    }

    /// Returns the next slice, or all of the remainder if memory has become available.
    pub(super) async fn next(
        &mut self,
        source: &Source,
        purpose: Purpose,
    ) -> Result<(Bytes, Option<Held>), ReadError> {
        let (_loading, mut record) = (source.reserve_for_load(&self.stub).await, [self.stub.clone()]);
        source.load(&mut record[..], purpose).await?;
        let rest = &record[0].value()[self.offset..];
        let held = source.try_hold(rest.len());
        let slice = if held.is_some() { rest } else { &rest[..source.window_bytes().clamp(1, rest.len())] };
        self.offset += slice.len();
        Ok(([slice, if self.is_done() { &self.tail } else { &[] }].concat().into(), held))
    }

    pub(super) fn is_done(&self) -> bool {
        self.offset == self.stub.value_bytes()
    }
}
