//! Limits the stored values that this member's pending writes copy or compare.
//!
//! Such a write is small in the log, so the other limits do not catch it. Every member would run out of
//! memory applying many of them, and would do so again at each restart. Writes that exceed the limit wait
//! here, before they get a command number.

use super::Engine;
use super::pending::WaitsFor;
use crate::command::Command;
use crate::ids::RequestId;
use crate::request::{Caller, RequestError};
use crate::storage::used_index_bytes;
use std::collections::VecDeque;

/// The smallest read that counts towards the limit. Any request takes this much memory anyway.
pub(super) const COUNTED_BYTES_MIN: u64 = 4096;
/// The maximum total size of the values that queued commands read. More would only wait in the log and delay
/// all other writes.
const SHARED_BYTES_MAX: u64 = 512 * 1024 * 1024;
/// The number of copies of a value in memory: it is read, provided, copied and buffered.
const COPIES: u64 = 4;

#[derive(Debug, Default)]
pub(super) struct ValueReads {
    /// The waiting commands, each with the number of bytes that it reads.
    deferred: VecDeque<(RequestId, Caller, Command, u64)>,
    /// The number and the read size of each queued command. `queued_bytes` is the sum of those sizes.
    queued: VecDeque<(u64, u64)>,
    queued_bytes: u64,
}

impl Engine {
    pub(super) fn defer_value_reads(
        &mut self,
        id: RequestId,
        caller: Caller,
        command: Command,
        size_bytes: u64,
    ) {
        let alone_bytes = self.limits.spare_bytes(used_index_bytes(&self.state)) / COPIES;
        if size_bytes > alone_bytes.max(self.shared_value_bytes()) {
            return self.push_reply(id, Err(RequestError::RequestTooLarge));
        }
        self.wait_for(id, WaitsFor::Memory);
        self.value_reads.deferred.push_back((id, caller, command, size_bytes));
        self.resume_value_reads();
    }

    fn shared_value_bytes(&self) -> u64 {
        self.limits.queue_bytes.min(SHARED_BYTES_MAX).max(2 * self.config.request_bytes_max as u64)
    }

    /// Queues the deferred commands that fit, and returns whether there were any. A command that exceeds the
    /// limit runs alone.
    pub(super) fn resume_value_reads(&mut self) -> bool {
        let ValueReads { queued, queued_bytes, .. } = &mut self.value_reads;
        while let Some((_, bytes)) =
            queued.pop_front_if(|(number, _)| !self.pending.waits_for_command(*number))
        {
            *queued_bytes -= bytes;
        }
        let mut has_resumed = false;
        while let Some(&(id, _, _, size_bytes)) = self.value_reads.deferred.front() {
            let queued_bytes = self.value_reads.queued_bytes;
            if queued_bytes > 0
                && queued_bytes + size_bytes > self.shared_value_bytes()
                && self.pending.contains(id)
            {
                break;
            }
            let (_, caller, command, _) = self.value_reads.deferred.pop_front().expect("it is the first");
            let times = self.pending.take_times(id);
            if let Some(number) = times.and_then(|times| self.queue_request(id, caller, command, times)) {
                self.value_reads.queued.push_back((number, size_bytes));
                self.value_reads.queued_bytes += size_bytes;
                has_resumed = true;
            }
        }
        has_resumed
    }
}
