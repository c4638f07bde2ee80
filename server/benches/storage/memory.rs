//! Samples the members' anonymous memory. Linux keeps a high-water mark only for the total, which includes mapped files.

use crate::progress::Progress;
use detcd_testkit::Process;
use std::time::Duration;

const SAMPLE_INTERVAL: Duration = Duration::from_millis(10);
/// Lets background snapshots finish and allocators return memory.
const SETTLE_TIME: Duration = Duration::from_secs(5);

/// Runs `work`, and returns its output and the peak of the largest member in bytes.
///
/// Panics if a member exits, so `work` can retry requests without a limit.
pub(crate) async fn peak_during<T>(members: &[Process], work: impl Future<Output = T>) -> (T, u64) {
    let sample = || members.iter().map(Process::anonymous_bytes).max().unwrap();
    let mut work = std::pin::pin!(work);
    let mut peak_bytes = 0;
    loop {
        let result = tokio::time::timeout(SAMPLE_INTERVAL, &mut work).await;
        peak_bytes = peak_bytes.max(sample());
        if let Ok(output) = result {
            return (output, peak_bytes);
        }
    }
}

pub(crate) async fn settle() {
    let _progress = Progress::wait("settling");
    tokio::time::sleep(SETTLE_TIME).await;
}
