//! Reads what a handler has left of a request body, so that the connection can serve the next request.
//!
//! The gateway stops at the end of a JSON value, which comes before the last chunk of a chunked body. hyper closes a connection
//! whose body was dropped unfinished, without telling the client.

use super::half_close::Grace;
use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};
use http_body_util::{BodyExt, Limited};
use hyper::body::Incoming;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::time::timeout;

/// As in Go's server.
const DISCARDED_BYTES_MAX: usize = 256 * 1024;
/// The response waits meanwhile, and some clients end their body only after it.
const DISCARD_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Clone)]
pub(super) struct SharedBody {
    body: Arc<Mutex<Incoming>>,
    grace: Grace,
}

impl SharedBody {
    pub(super) fn new(body: Incoming, grace: Grace) -> SharedBody {
        SharedBody { body: Arc::new(Mutex::new(body)), grace }
    }

    /// Returns false if the connection has to be closed. A body that a streaming call still reads is left alone.
    pub(super) async fn discard_rest(self) -> bool {
        if Arc::strong_count(&self.body) > 1 || self.is_end_stream() {
            return true;
        }
        matches!(timeout(DISCARD_TIMEOUT, Limited::new(self, DISCARDED_BYTES_MAX).collect()).await, Ok(Ok(_)))
    }

    fn lock(&self) -> MutexGuard<'_, Incoming> {
        self.body.lock().expect("no panic while it is held")
    }
}

impl Body for SharedBody {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, hyper::Error>>> {
        let polled = Pin::new(&mut *self.lock()).poll_frame(cx);
        self.grace.set_awaits_body(polled.is_pending());
        polled
    }

    fn is_end_stream(&self) -> bool {
        self.lock().is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.lock().size_hint()
    }
}
