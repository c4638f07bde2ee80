//! Answers a client that has closed its sending side after the request, as `nc -N` does.
//!
//! A socket shows no difference between that client and one that has gone. hyper either drops the request at once, or never
//! notices, which would keep the watches and lock requests of dead clients. The end of the input is therefore reported late.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Sleep, sleep};

/// How long a response may take to begin or to continue.
const GRACE_MS: u64 = 10_000;
/// The same for a call that can wait for ever. A lock must not go to a client that has given up.
const WAITING_GRACE_MS: u64 = 250;
const WAITING_ROUTES: [&str; 4] = ["/watch", "/lock/lock", "/election/campaign", "/election/observe"];
/// For a request whose body is cut short, and which may hold memory that others need. It is not 0, because hyper reads the end of
/// the input before the handler has taken the last chunk.
const TRUNCATED_GRACE_MS: u64 = 20;

/// How late the end of the input is reported.
#[derive(Clone, Debug, Default)]
pub(super) struct Grace(Arc<Progress>);

#[derive(Debug, Default)]
struct Progress {
    /// The grace of the request that is being answered, or 0.
    grace_ms: AtomicU64,
    awaits_body: AtomicBool,
}

/// Ends the grace when it is dropped with the response.
pub(super) struct Answering(Grace);

impl Grace {
    pub(super) fn begin(&self, path: &str) -> Answering {
        let may_wait = WAITING_ROUTES.iter().any(|route| path.ends_with(route));
        self.0.grace_ms.store(if may_wait { WAITING_GRACE_MS } else { GRACE_MS }, Ordering::Relaxed);
        self.set_awaits_body(false);
        Answering(self.clone())
    }

    /// Says whether the handler waits for more of the request's body.
    pub(super) fn set_awaits_body(&self, awaits_body: bool) {
        self.0.awaits_body.store(awaits_body, Ordering::Relaxed);
    }

    fn current_ms(&self) -> u64 {
        let grace_ms = self.0.grace_ms.load(Ordering::Relaxed);
        if self.0.awaits_body.load(Ordering::Relaxed) { grace_ms.min(TRUNCATED_GRACE_MS) } else { grace_ms }
    }
}

impl Drop for Answering {
    fn drop(&mut self) {
        self.0.0.grace_ms.store(0, Ordering::Relaxed);
    }
}

pub(super) struct HalfClose<S> {
    socket: S,
    grace: Grace,
    /// The end of a response waits for the socket. That fails by itself if the client has gone.
    is_blocked: bool,
    /// When the input ended or the response last made progress, and the timer for the grace after that.
    ended: Option<(Instant, Pin<Box<Sleep>>)>,
}

impl<S> HalfClose<S> {
    pub(super) fn new(socket: S, grace: Grace) -> HalfClose<S> {
        HalfClose { socket, grace, is_blocked: false, ended: None }
    }

    fn note_write<T>(&mut self, cx: &Context<'_>, polled: Poll<T>) -> Poll<T> {
        self.is_blocked = polled.is_pending();
        // The reader must look again, because the response may be complete now.
        if polled.is_ready() && self.ended.take().is_some() {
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
        if !has_ended {
            // This may complete the body while the handler waits for memory and does not poll it.
            self.grace.set_awaits_body(false);
        }
        let grace_ms = if self.is_blocked { GRACE_MS } else { self.grace.current_ms() };
        if has_ended && grace_ms > 0 {
            let (since, timer) =
                self.ended.get_or_insert_with(|| (Instant::now(), Box::pin(sleep(Duration::ZERO))));
            let ends_at = *since + Duration::from_millis(grace_ms);
            if timer.deadline() != ends_at {
                timer.as_mut().reset(ends_at);
            }
            ready!(timer.as_mut().poll(cx));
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
