//! Attributes the time that reads take to evaluate to the calls that requested them, for `ctl top`.
//!
//! The calls of a connection share one task, so the time is collected around each poll of a call's future.

use std::cell::Cell;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

thread_local! {
    static CHARGED_US: Cell<u64> = const { Cell::new(0) };
}

/// Adds `took` to the cost of the call that is being polled, if there is one.
pub(crate) fn charge(took: Duration) {
    CHARGED_US.set(CHARGED_US.get().saturating_add(took.as_micros() as u64));
}

/// Runs `call`, and adds the time that it passes to `charge` to `total_us`.
pub fn metered<F: Future>(mut call: Pin<&mut F>, total_us: &AtomicU64) -> impl Future<Output = F::Output> {
    poll_fn(move |cx| {
        CHARGED_US.set(0);
        let polled = call.as_mut().poll(cx);
        if let charged_us @ 1.. = CHARGED_US.take() {
            total_us.fetch_add(charged_us, Ordering::Relaxed);
        }
        polled
    })
}
