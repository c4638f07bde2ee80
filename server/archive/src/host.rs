//! The clocks and the output of the process that uses an archive.

use crate::error::Error;
use async_trait::async_trait;

const RESPONSE_TIMEOUT_MS: i64 = 30_000;

/// The clocks of this machine.
#[async_trait]
pub trait Clock: Send + Sync {
    /// Milliseconds since 1970. It may be wrong, and may step in either direction.
    fn wall_ms(&self) -> i64;
    /// Milliseconds since an arbitrary start. It never steps.
    fn monotonic_ms(&self) -> i64;
    /// Sleeps by the monotonic clock.
    async fn sleep(&self, duration_ms: i64);
}

/// Receives messages for the operator.
pub trait Reporter: Send + Sync {
    /// A permanent line.
    fn say(&self, text: &str);
    /// The state of long work. The reporter calls `text` only as often as it shows it.
    fn progress(&self, text: &dyn Fn() -> String);
}

/// Fails if a member stalls without closing its connection.
pub(crate) async fn in_time<T>(
    clock: &dyn Clock,
    response: impl Future<Output = Result<T, Error>>,
) -> Result<T, Error> {
    tokio::select! {
        biased;
        response = response => response,
        () = clock.sleep(RESPONSE_TIMEOUT_MS) => {
            Err(Error::Transient(format!("the cluster did not respond within {} s", RESPONSE_TIMEOUT_MS / 1000)))
        }
    }
}
