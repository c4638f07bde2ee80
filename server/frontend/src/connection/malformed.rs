//! Logs clients whose requests h2 rejects as malformed.
//!
//! h2 resets such a stream without telling its caller, and has no option to accept an invalid `:authority`. The reset is
//! therefore detected in what h2 writes. Later resets have other causes, so only those before the first valid request count.

use detcd_member::clock::{Clock, RealClock};
use detcd_member::line_limit::LineLimit;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock};
use tracing::warn;

/// The length, type and flags of an RST_STREAM frame. The stream ID and the error code follow.
const RST_STREAM: [u8; 5] = [0, 0, 4, 3, 0];
const PROTOCOL_ERROR: [u8; 4] = [0, 0, 0, 1];

static LINES: LazyLock<(RealClock, LineLimit)> = LazyLock::new(|| (RealClock::start(), LineLimit::new()));

/// Watches one connection.
#[derive(Clone, Debug, Default)]
pub(super) struct MalformedRequests {
    remote: Option<SocketAddr>,
    is_done: Arc<AtomicBool>,
}

impl MalformedRequests {
    pub(super) fn new(remote: Option<SocketAddr>) -> MalformedRequests {
        MalformedRequests { remote, is_done: Arc::default() }
    }

    /// Ends the inspection. Call it when a request is accepted.
    pub(super) fn stop(&self) {
        self.is_done.store(true, Ordering::Relaxed);
    }

    pub(super) fn inspect(&self, frame: &[u8]) {
        if self.is_done.load(Ordering::Relaxed)
            || !frame.starts_with(&RST_STREAM)
            || !frame.ends_with(&PROTOCOL_ERROR)
        {
            return;
        }
        self.stop();
        let (clock, lines) = &*LINES;
        if let Some(left_out) = lines.due(clock.now()) {
            warn!(
                remote_addr = self.remote.map(|remote| remote.to_string()).unwrap_or_default(),
                hint = "the usual cause is an invalid :authority header; upgrade Go's clientv3 from 3.5.0 to 3.5.1 or \
                        later, or give an older client its endpoints as host:port",
                left_out,
                "rejected a malformed HTTP/2 request"
            );
        }
    }
}
