//! Metrics of the memory budget, the value store and repairs.

use super::{MILLISECONDS, Names};
use prometheus::{Histogram, IntCounter, IntGauge};

#[derive(Debug)]
pub(crate) struct StorageMetrics {
    pub(crate) index_bytes: IntGauge,
    pub(crate) index_limit_bytes: IntGauge,
    pub(crate) read_memory_bytes: IntGauge,
    pub(crate) read_memory_waits: IntCounter,
    pub(crate) memory_waiters: IntGauge,
    pub(crate) waiting_writes: IntGauge,
    pub(crate) admission_wait: Histogram,
    pub(crate) cache_bytes: IntGauge,
    pub(crate) pinned_bytes: IntGauge,
    pub(crate) revoked_files: IntCounter,
    pub(crate) revoked_streams: IntCounter,
    pub(crate) reserve_bytes: IntGauge,
    pub(crate) damaged_values: IntGauge,
    pub(crate) fetched_values: IntCounter,
    pub(crate) repaired_files: IntCounter,
    pub(crate) fetched_states: IntCounter,
    pub(crate) repaired_wals: IntCounter,
    pub(crate) scrubs: IntCounter,
}

impl StorageMetrics {
    pub(super) fn new(names: Names<'_>) -> StorageMetrics {
        StorageMetrics {
            scrubs: names.counter(
                "detcd_corruption_checks_total",
                "Total completed checks of memory and all data files.",
            ),
            damaged_values: names.gauge(
                "detcd_damaged_values",
                "Number of values that this member cannot read and no peer has supplied.",
            ),
            fetched_values: names.counter(
                "detcd_repair_values_total",
                "Total unreadable values that were fetched from a peer.",
            ),
            repaired_files: names
                .counter("detcd_repair_files_total", "Total corrupt value files that were replaced."),
            fetched_states: names.counter(
                "detcd_repair_states_total",
                "1 if this start replaced corrupt files with a peer's state.",
            ),
            repaired_wals: names.counter("detcd_repair_wals_total", "1 if this start rewrote a corrupt WAL."),
            index_bytes: names
                .gauge("detcd_index_bytes", "Estimated memory of the key index and the leases."),
            index_limit_bytes: names
                .gauge("detcd_index_limit_bytes", "Size of the index above which writes raise NOSPACE."),
            read_memory_bytes: names.gauge(
                "detcd_read_memory_bytes",
                "Memory that reads have reserved to sort, compare or load records.",
            ),
            read_memory_waits: names.counter(
                "detcd_read_memory_waits_total",
                "Total reads that waited for other reads to release memory.",
            ),
            memory_waiters: names
                .gauge("detcd_memory_waiting_requests", "Number of requests and reads that wait for memory."),
            waiting_writes: names.gauge(
                "detcd_admission_waiting_writes",
                "Number of writes that wait for admission to the log.",
            ),
            admission_wait: names.histogram(
                "detcd_admission_wait_seconds",
                "Time that queued writes waited for admission to the log.",
                MILLISECONDS,
            ),
            cache_bytes: names.gauge("detcd_value_cache_bytes", "Size of the value cache."),
            pinned_bytes: names.gauge(
                "detcd_pinned_file_bytes",
                "Size of the obsolete value files that watches, ranges or backups still use.",
            ),
            revoked_streams: names.counter(
                "detcd_revoked_streams_total",
                "Total stalled responses that were ended because their memory was needed.",
            ),
            revoked_files: names.counter(
                "detcd_revoked_files_total",
                "Total obsolete value files that were deleted although they were still in use.",
            ),
            reserve_bytes: names
                .gauge("detcd_disk_reserve_bytes", "Disk space that is set aside for freeing space."),
        }
    }
}
