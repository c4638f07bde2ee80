//! Changes the flow-control window of all streams of a connection.
//!
//! A request that waits for memory holds one window, so a smaller window lets more of them wait. A large message that is being
//! read needs a wide one, and h2 cannot widen the window of a single stream.

use super::limits::WIDE_WINDOW_KEPT;
use bytes::Bytes;
use h2::server::Connection;
use h2::{FlowControl, RecvStream};
use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Poll};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::{Sleep, sleep};

/// The streams that have released capacity, by ID.
///
/// h2 postpones a small WINDOW_UPDATE until more data arrives, and does not reconsider that when the window shrinks. The
/// client may then have no capacity left, so the connection must prompt these streams.
#[derive(Clone, Debug, Default)]
struct Released(Arc<Mutex<BTreeMap<u32, FlowControl>>>);

impl Released {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<u32, FlowControl>> {
        self.0.lock().expect("no panic while it is held")
    }
}

/// One connection's SETTINGS_INITIAL_WINDOW_SIZE.
#[derive(Debug)]
pub(super) struct StreamWindow {
    size_bytes: u32,
    /// The last change was a decrease, and the streams have not been prompted since.
    has_shrunk: bool,
    released: Released,
    /// The streams that are reading a large message.
    wide_streams: Arc<AtomicUsize>,
    was_wide: bool,
    /// Ends the wide window after the last of them.
    kept_until: Option<Pin<Box<Sleep>>>,
}

impl StreamWindow {
    pub(super) fn new(size_bytes: u32) -> StreamWindow {
        let (has_shrunk, released, wide_streams, was_wide, kept_until) = Default::default();
        StreamWindow { size_bytes, has_shrunk, released, wide_streams, was_wide, kept_until }
    }

    pub(super) fn size_bytes(&self) -> u32 {
        self.size_bytes
    }

    pub(super) fn frames(&self, stream: RecvStream) -> Frames {
        let (released, wide_streams) = (self.released.clone(), Arc::clone(&self.wide_streams));
        Frames { stream, released, wide_streams, is_listed: false, is_wide: false }
    }

    pub(super) fn is_reading_large_message(&self) -> bool {
        self.wide_streams.load(Ordering::Relaxed) > 0
    }

    /// Whether a stream needs a wide window. If it `may_keep` that, also whether one has needed it recently.
    pub(super) fn is_wide(&mut self, cx: &mut Context<'_>, may_keep: impl FnOnce() -> bool) -> bool {
        let is_needed = self.is_reading_large_message();
        if std::mem::replace(&mut self.was_wide, is_needed) && !is_needed {
            self.kept_until = Some(Box::pin(sleep(WIDE_WINDOW_KEPT)));
        }
        self.kept_until.take_if(|until| !may_keep() || until.as_mut().poll(cx).is_ready());
        is_needed || self.kept_until.is_some()
    }

    /// Call it after each read from the socket. With `needs_frame`, it also sets an unchanged size. Returns whether the connection has
    /// something to write.
    pub(super) fn resize<S>(
        &mut self,
        connection: &mut Connection<S, Bytes>,
        size_bytes: u32,
        needs_frame: bool,
    ) -> bool
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        // h2 rejects a change until the client has acknowledged the previous one, and has no other way to report that.
        if size_bytes == self.size_bytes && !self.has_shrunk && !needs_frame
            || connection.set_initial_window_size(size_bytes).is_err()
        {
            return false;
        }
        if self.has_shrunk {
            self.released.lock().values_mut().for_each(|stream| _ = stream.release_capacity(0));
        }
        (self.has_shrunk, self.size_bytes) = (size_bytes < self.size_bytes, size_bytes);
        true
    }
}

/// The DATA frames of one request.
#[derive(Debug)]
pub(super) struct Frames {
    stream: RecvStream,
    released: Released,
    wide_streams: Arc<AtomicUsize>,
    is_listed: bool,
    is_wide: bool,
}

impl Frames {
    pub(super) fn poll_data(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes, h2::Error>>> {
        self.stream.poll_data(cx)
    }

    /// Says whether this stream is reading a message that exceeds the idle window.
    pub(super) fn set_wide(&mut self, is_wide: bool) {
        if std::mem::replace(&mut self.is_wide, is_wide) != is_wide {
            self.wide_streams.fetch_add(if is_wide { 1 } else { usize::MAX }, Ordering::Relaxed);
        }
    }

    /// Lets the client send this much more. It fails if the stream was reset.
    pub(super) fn release(&mut self, size_bytes: usize) -> Result<(), h2::Error> {
        if !std::mem::replace(&mut self.is_listed, true) {
            let (id, flow) = (self.stream.stream_id().as_u32(), self.stream.flow_control().clone());
            self.released.lock().insert(id, flow);
        }
        self.stream.flow_control().release_capacity(size_bytes)
    }
}

impl Drop for Frames {
    fn drop(&mut self) {
        self.set_wide(false);
        if self.is_listed {
            self.released.lock().remove(&self.stream.stream_id().as_u32());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::future::poll_fn;
    use std::time::Duration;

    const WINDOW_BYTES: u32 = 65_535;
    /// Too little for a WINDOW_UPDATE, but more than the smaller window.
    const FIRST_BYTES: usize = 10_000;
    const SECOND_BYTES: usize = 100_000;

    #[tokio::test]
    async fn stream_continues_after_window_shrinks_below_sent_bytes() {
        let (client_end, server_end) = tokio::io::duplex(1 << 20);
        let client = async {
            let (mut requests, connection) = h2::client::handshake(client_end).await.unwrap();
            tokio::spawn(connection);
            let request = http::Request::post("http://localhost/").body(()).unwrap();
            let (response, mut body) = requests.send_request(request, false).unwrap();
            body.send_data(vec![0; FIRST_BYTES].into(), false).unwrap();
            let _response = response.await.unwrap();
            body.send_data(vec![0; SECOND_BYTES].into(), true).unwrap();
            std::future::pending().await
        };
        let server = async {
            let mut connection = h2::server::handshake(server_end).await.unwrap();
            let (request, mut respond) = connection.accept().await.unwrap().unwrap();
            let mut window = StreamWindow::new(WINDOW_BYTES);
            let (mut frames, mut received_bytes, mut response) =
                (window.frames(request.into_body()), 0, None);
            poll_fn(|cx| {
                _ = connection.poll_accept(cx);
                while let Poll::Ready(data) = frames.poll_data(cx) {
                    let Some(data) = data else { return Poll::Ready(received_bytes) };
                    let size_bytes = data.unwrap().len();
                    frames.release(size_bytes).unwrap();
                    received_bytes += size_bytes;
                }
                if received_bytes > 0 && window.resize(&mut connection, 4096, false) {
                    response.get_or_insert_with(|| respond.send_response(http::Response::new(()), false));
                    cx.waker().wake_by_ref();
                }
                Poll::Pending
            })
            .await
        };
        let received = async {
            tokio::select! {
                biased;
                received_bytes = server => received_bytes,
                never = client => never,
            }
        };
        assert_eq!(
            tokio::time::timeout(Duration::from_secs(30), received).await,
            Ok(FIRST_BYTES + SECOND_BYTES)
        );
    }
}
