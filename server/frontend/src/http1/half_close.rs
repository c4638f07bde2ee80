//! Answers a client that has closed its sending side after the request, as `nc -N` does.
//!
//! A socket shows no difference between that client and one that has gone. hyper either drops the request at once, or never
//! notices, which would keep the watches and lock requests of dead clients. The end of the input is therefore reported late.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Sleep, sleep};

/// How long a response may take to begin or to continue.
const GRACE_MS: u64 = 10_000;
/// The same for a call that can wait for ever. A lock must not go to a client that has given up.
const WAITING_GRACE_MS: u64 = 250;
const WAITING_ROUTES: [&str; 4] = ["/watch", "/lock/lock", "/election/campaign", "/election/observe"];

/// The grace of the request that is being answered, or 0.
#[derive(Clone, Debug, Default)]
pub(super) struct Grace(Arc<AtomicU64>);

/// Ends the grace when it is dropped with the response.
pub(super) struct Answering(Grace);

impl Grace {
    pub(super) fn begin(&self, path: &str) -> Answering {
        let may_wait = WAITING_ROUTES.iter().any(|route| path.ends_with(route));
        self.0.store(if may_wait { WAITING_GRACE_MS } else { GRACE_MS }, Ordering::Relaxed);
        Answering(self.clone())
    }
}

impl Drop for Answering {
    fn drop(&mut self) {
        self.0.0.store(0, Ordering::Relaxed);
    }
}

pub(super) struct HalfClose<S> {
    socket: S,
    grace: Grace,
    /// The end of a response waits for the socket. That fails by itself if the client has gone.
    is_blocked: bool,
    ends_at: Option<Pin<Box<Sleep>>>,
}

impl<S> HalfClose<S> {
    pub(super) fn new(socket: S, grace: Grace) -> HalfClose<S> {
        HalfClose { socket, grace, is_blocked: false, ends_at: None }
    }

    fn note_write<T>(&mut self, cx: &Context<'_>, polled: Poll<T>) -> Poll<T> {
        self.is_blocked = polled.is_pending();
        // The reader must look again, because the response may be complete now.
        if polled.is_ready() && self.ends_at.take().is_some() {
            cx.waker().wake_by_ref();
        }
        polled
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for HalfClose<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let filled_bytes = buffer.filled().len();
        let read = ready!(Pin::new(&mut self.socket).poll_read(cx, buffer));
        let has_ended = match &read {
            Ok(()) => buffer.filled().len() == filled_bytes,
            // A TLS client has sent no close_notify.
            Err(error) => error.kind() == io::ErrorKind::UnexpectedEof,
        };
        let grace_ms = if self.is_blocked { GRACE_MS } else { self.grace.0.load(Ordering::Relaxed) };
        if has_ended && grace_ms > 0 {
            let ends_at =
                self.ends_at.get_or_insert_with(|| Box::pin(sleep(Duration::from_millis(grace_ms))));
            ready!(ends_at.as_mut().poll(cx));
        }
        Poll::Ready(read)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for HalfClose<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let polled = Pin::new(&mut self.socket).poll_write(cx, bytes);
        self.note_write(cx, polled)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        pieces: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let polled = Pin::new(&mut self.socket).poll_write_vectored(cx, pieces);
        self.note_write(cx, polled)
    }

    fn is_write_vectored(&self) -> bool {
        self.socket.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let polled = Pin::new(&mut self.socket).poll_flush(cx);
        self.is_blocked = polled.is_pending();
        polled
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(cx)
    }
}
