//! Limits the bytes of writes between admission and response.
//!
//! A small window leaves slow disks and distant peers idle, and a large one becomes a queue in which no write
//! can overtake another. So the window grows only while writes take less than `DELAY_FACTOR` times the
//! latency of an unloaded cluster.

const LIMIT_BYTES_MIN: u64 = 512 * 1024;
/// The maximum window size. Comparable to Raft's send window to a follower, which is 8 to 32 MiB.
const LIMIT_BYTES_MAX: u64 = 16 * 1024 * 1024;
const DELAY_FACTOR: u64 = 3;
/// A write up to this size adds no noticeable latency, so it does not wait for larger ones to leave the
/// window.
const SMALL_BYTES_MAX: u64 = 16 * 1024;

#[derive(Debug)]
pub(super) struct Window {
    limit_bytes: u64,
    used_bytes: u64,
    /// The portion of `used_bytes` that belongs to small writes.
    small_bytes: u64,
    /// An estimate of the latency without queueing.
    base_ms: u64,
}

impl Default for Window {
    fn default() -> Window {
        Window { limit_bytes: LIMIT_BYTES_MIN, used_bytes: 0, small_bytes: 0, base_ms: u64::MAX }
    }
}

fn if_small(bytes: u64) -> u64 {
    if bytes <= SMALL_BYTES_MAX { bytes } else { 0 }
}

impl Window {
    pub(super) fn is_empty(&self) -> bool {
        self.used_bytes == 0
    }

    /// Admits a write of any size as long as the window is not full.
    pub(super) fn try_take(&mut self, bytes: u64) -> bool {
        let competing_bytes = if bytes <= SMALL_BYTES_MAX { self.small_bytes } else { self.used_bytes };
        let fits = competing_bytes < self.limit_bytes;
        if fits {
            self.used_bytes += bytes;
            self.small_bytes += if_small(bytes);
        }
        fits
    }

    pub(super) fn release(&mut self, bytes: u64) {
        self.used_bytes -= bytes;
        self.small_bytes -= if_small(bytes);
    }

    /// Adjusts the limit based on a write's latency. `is_limiting` is true if other writes are waiting for
    /// admission.
    pub(super) fn observe(&mut self, bytes: u64, latency_ms: u64, was_alone: bool, is_limiting: bool) {
        // Only a small write that ran alone may raise the base latency, because its latency includes no
        // queueing.
        let rise_ms = u64::from(was_alone && bytes <= SMALL_BYTES_MAX);
        self.base_ms = latency_ms.min(self.base_ms.saturating_add(rise_ms));
        if latency_ms >= DELAY_FACTOR * self.base_ms {
            self.limit_bytes = self.limit_bytes.saturating_sub(bytes / 4).max(LIMIT_BYTES_MIN);
        } else if is_limiting {
            self.limit_bytes = (self.limit_bytes + bytes / 4).min(LIMIT_BYTES_MAX);
        }
    }
}
