//! Combines the writes of one turn.
//!
//! h2 writes and flushes after every DATA frame of 256 bytes or more. That is two system calls for one such response, because
//! its trailers follow, and one for every 16 KiB of a large one. Copying the frames costs much less.

use super::frame_filter::{FrameFilter, Verdict};
use std::cell::Cell;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::{Mutex, MutexGuard};
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// Room for the frames that the filter adds to a full buffer.
const ADDED_BYTES: usize = 64;

thread_local! {
    /// The connections of a thread take turns with one buffer.
    static SPARE_BUFFER: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
}

/// A socket that h2 uses by reference. Flushing it sends nothing, so the owner must call `poll_uncork` whenever it has polled h2.
pub(super) struct Corked<S>(Mutex<Inner<S>>);

struct Inner<S> {
    socket: S,
    /// Has no capacity between turns, unless the socket is full.
    buffer: Vec<u8>,
    sent_bytes: usize,
    buffer_bytes_max: usize,
    needs_flush: bool,
    filter: FrameFilter,
}

impl<S> Corked<S> {
    pub(super) fn new(socket: S, buffer_bytes_max: usize, filter: FrameFilter) -> Corked<S> {
        let buffer = Vec::new();
        Corked(Mutex::new(Inner {
            socket,
            buffer,
            sent_bytes: 0,
            buffer_bytes_max,
            needs_flush: false,
            filter,
        }))
    }

    pub(super) fn with_filter<T>(&self, change: impl FnOnce(&mut FrameFilter) -> T) -> T {
        change(&mut self.lock().filter)
    }

    fn lock(&self) -> MutexGuard<'_, Inner<S>> {
        self.0.lock().expect("only the connection's task uses it")
    }
}

impl<S: AsyncWrite + Unpin> Corked<S> {
    /// Sends all that was written.
    pub(super) fn poll_uncork(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let inner = &mut *self.lock();
        while !inner.buffer.is_empty() {
            ready!(inner.poll_send(cx, [&[]; 2]))?;
        }
        if inner.buffer.capacity() > 0 {
            SPARE_BUFFER.set(std::mem::take(&mut inner.buffer));
        }
        if inner.needs_flush {
            ready!(Pin::new(&mut inner.socket).poll_flush(cx))?;
            inner.needs_flush = false;
        }
        Poll::Ready(Ok(()))
    }
}

fn push(buffer: &mut Vec<u8>, buffer_bytes_max: usize, bytes: &[u8]) {
    if buffer.capacity() == 0 && !bytes.is_empty() {
        *buffer = SPARE_BUFFER.take();
        buffer.reserve_exact(buffer_bytes_max + ADDED_BYTES);
    }
    buffer.extend_from_slice(bytes);
}

impl<S: AsyncWrite + Unpin> Inner<S> {
    /// Buffers or sends `pieces`. Returns how much of them it has taken.
    fn poll_take(&mut self, cx: &mut Context<'_>, pieces: [&[u8]; 2]) -> Poll<io::Result<usize>> {
        let size_bytes = pieces[0].len() + pieces[1].len();
        while self.buffer.len() + size_bytes > self.buffer_bytes_max {
            if let written_bytes @ 1.. = ready!(self.poll_send(cx, pieces))? {
                return Poll::Ready(Ok(written_bytes));
            }
        }
        pieces.iter().for_each(|piece| push(&mut self.buffer, self.buffer_bytes_max, piece));
        Poll::Ready(Ok(size_bytes))
    }

    /// Writes the buffer and then `pieces` in one call. Returns how much of `pieces` was written.
    fn poll_send(&mut self, cx: &mut Context<'_>, pieces: [&[u8]; 2]) -> Poll<io::Result<usize>> {
        let unsent = &self.buffer[self.sent_bytes..];
        let all = [unsent, pieces[0], pieces[1]].map(IoSlice::new);
        let written_bytes = ready!(Pin::new(&mut self.socket).poll_write_vectored(cx, &all))?;
        if written_bytes == 0 {
            return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
        }
        let piece_bytes = written_bytes.saturating_sub(unsent.len());
        self.needs_flush = true;
        self.sent_bytes += written_bytes - piece_bytes;
        if self.sent_bytes == self.buffer.len() {
            self.buffer.clear();
            self.sent_bytes = 0;
        }
        Poll::Ready(Ok(piece_bytes))
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for &Corked<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let (inner, filled_bytes) = (&mut *self.lock(), buffer.filled().len());
        ready!(Pin::new(&mut inner.socket).poll_read(cx, buffer))?;
        inner.filter.note_received(&buffer.filled()[filled_bytes..]);
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for &Corked<S> {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        pieces: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        // h2 passes its buffer, and the payload of the last frame in it.
        let (inner, mut pieces) = (&mut *self.lock(), pieces.iter().filter(|piece| !piece.is_empty()));
        let Some(first) = pieces.next() else { return Poll::Ready(Ok(0)) };
        match inner.filter.inspect(first) {
            Verdict::Replace(replaced_bytes, frames) => {
                push(&mut inner.buffer, inner.buffer_bytes_max, &frames);
                Poll::Ready(Ok(replaced_bytes))
            }
            Verdict::Send(size_bytes) => {
                let first = &first[..size_bytes.min(first.len())];
                let second =
                    pieces.next().map_or(&[][..], |next| &next[..next.len().min(size_bytes - first.len())]);
                let taken_bytes = ready!(inner.poll_take(cx, [first, second]))?;
                inner.filter.note_sent(taken_bytes);
                Poll::Ready(Ok(taken_bytes))
            }
        }
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let Inner { buffer, buffer_bytes_max, filter, .. } = &mut *self.lock();
        // Only a client that reads nothing and ignores its window can make these frames pile up.
        if buffer.len() <= 2 * *buffer_bytes_max {
            filter.add_frames(cx, |bytes| push(buffer, *buffer_bytes_max, bytes));
        }
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_uncork(cx))?;
        Pin::new(&mut self.lock().socket).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::super::frame_filter::tests::{data_header, filter};
    use super::*;
    use bytes::Buf;
    use futures_util::FutureExt;
    use proptest::prelude::*;
    use std::future::poll_fn;
    use tokio::io::{AsyncReadExt, AsyncWriteExt, BufWriter, duplex};

    fn corked<S>(socket: S, buffer_bytes_max: usize) -> Corked<S> {
        Corked::new(socket, buffer_bytes_max, filter(None))
    }

    #[tokio::test]
    async fn writes_are_buffered_until_uncork() {
        let (socket, mut client) = duplex(100);
        // Like TLS, it holds data until it is flushed.
        let (corked, mut received) = (corked(BufWriter::new(socket), 100), Vec::new());
        let frames = [b"data", b"tail"].map(|payload| [&data_header(4)[..], payload].concat());
        for frame in &frames {
            (&corked).write_all(frame).await.unwrap();
            (&corked).flush().await.unwrap();
        }
        assert!(client.read_buf(&mut received).now_or_never().is_none());
        poll_fn(|cx| corked.poll_uncork(cx)).await.unwrap();
        client.read_buf(&mut received).now_or_never().unwrap().unwrap();
        assert_eq!((received, corked.lock().buffer.capacity()), (frames.concat(), 0));
    }

    proptest! {
        #[test]
        fn slow_socket_receives_all_bytes_in_order(
            writes in prop::collection::vec(any::<([Vec<u8>; 3], bool)>(), 0..10),
            socket_bytes in 1..400_usize,
            buffer_bytes_max in 1..400_usize,
        ) {
            let (socket, mut client) = duplex(socket_bytes);
            let (corked, mut received) = (corked(socket, buffer_bytes_max), Vec::new());
            // As h2 writes them: whole frames and the start of another, and then the rest of that.
            let writes = Vec::from_iter(writes.into_iter().map(|([whole, start, rest], ends_turn)| {
                let headers = [whole.len(), start.len() + rest.len()].map(data_header);
                ([[&headers[0][..], &whole, &headers[1], &start].concat(), rest], ends_turn)
            }));
            let write = async {
                for ([first, second], ends_turn) in &writes {
                    let mut pieces = Buf::chain(&first[..], &second[..]);
                    (&corked).write_all_buf(&mut pieces).await?;
                    assert!(corked.lock().buffer.len() <= buffer_bytes_max);
                    if *ends_turn {
                        poll_fn(|cx| corked.poll_uncork(cx)).now_or_never().transpose()?;
                    }
                }
                (&corked).shutdown().await
            };
            let runtime = tokio::runtime::Builder::new_current_thread().build()?;
            runtime.block_on(async { tokio::try_join!(write, client.read_to_end(&mut received)) })?;
            prop_assert_eq!(received, Vec::from_iter(writes.iter().flat_map(|(pieces, _)| pieces.concat())));
        }
    }
}
