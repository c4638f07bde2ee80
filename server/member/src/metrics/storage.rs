//! Metrics of the memory budget, the value store and repairs.

use super::Names;
use prometheus::{IntCounter, IntGauge};

#[derive(Debug)]
pub(crate) struct StorageMetrics {
    pub(crate) cache_bytes: IntGauge,
    pub(crate) pinned_bytes: IntGauge,
    pub(crate) revoked_files: IntCounter,
    pub(crate) reserve_bytes: IntGauge,
}

impl StorageMetrics {
    pub(super) fn new(names: Names<'_>) -> StorageMetrics {
        StorageMetrics {
            cache_bytes: names.gauge("detcd_value_cache_bytes", "Size of the value cache."),
            pinned_bytes: names.gauge(
                "detcd_pinned_file_bytes",
                "Size of the obsolete value files that watches, ranges or backups still use.",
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
