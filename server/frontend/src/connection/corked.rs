//! Combines the writes of one turn.
//!
//! h2 writes and flushes after every DATA frame of 256 bytes or more. That is two system calls for one such response, because
//! its trailers follow, and one for every 16 KiB of a large one. Copying the frames costs much less.

use super::bdp_acks::{BDP_ACK, BdpAcks};
use super::call_limit::CallLimit;
use std::cell::Cell;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::{Mutex, MutexGuard};
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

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
    acks: BdpAcks,
    call_limit: CallLimit,
}

impl<S> Corked<S> {
    pub(super) fn new(socket: S, buffer_bytes_max: usize, calls_max: u32) -> Corked<S> {
        let (buffer, acks) = Default::default();
        Corked(Mutex::new(Inner {
            socket,
            buffer,
            sent_bytes: 0,
            buffer_bytes_max,
            needs_flush: false,
            acks,
            call_limit: CallLimit::new(calls_max),
        }))
    }

    pub(super) fn with_call_limit<T>(&self, change: impl FnOnce(&mut CallLimit) -> T) -> T {
        change(&mut self.lock().call_limit)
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
            ready!(inner.poll_send(cx, &[]))?;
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

impl<S: AsyncWrite + Unpin> Inner<S> {
    fn push(&mut self, bytes: &[u8]) {
        if self.buffer.capacity() == 0 {
            self.buffer = SPARE_BUFFER.take();
            self.buffer.reserve_exact(self.buffer_bytes_max + BDP_ACK.len());
        }
        self.buffer.extend_from_slice(bytes);
    }

    /// Writes the buffer and then `pieces` in one call. Returns how much of `pieces` was written.
    fn poll_send(&mut self, cx: &mut Context<'_>, pieces: &[IoSlice<'_>]) -> Poll<io::Result<usize>> {
        let unsent = &self.buffer[self.sent_bytes..];
        // h2 passes a frame's header and its payload.
        let mut all = [IoSlice::new(unsent), IoSlice::new(&[]), IoSlice::new(&[])];
        for (slot, piece) in all[1..].iter_mut().zip(pieces.iter().filter(|piece| !piece.is_empty())) {
            *slot = *piece;
        }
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
        Pin::new(&mut self.lock().socket).poll_read(cx, buffer)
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
        let (inner, size_bytes) = (&mut *self.lock(), pieces.iter().map(|piece| piece.len()).sum::<usize>());
        if let Some((replaced_bytes, frames)) =
            pieces.first().and_then(|start| inner.call_limit.rewrite(start))
        {
            inner.push(&frames);
            return Poll::Ready(Ok(replaced_bytes));
        }
        if pieces.first().is_some_and(|start| inner.acks.holds_back(start, size_bytes)) {
            return Poll::Ready(Ok(BDP_ACK.len()));
        }
        while inner.buffer.len() + size_bytes > inner.buffer_bytes_max {
            if let written_bytes @ 1.. = ready!(inner.poll_send(cx, pieces))? {
                return Poll::Ready(Ok(written_bytes));
            }
        }
        pieces.iter().for_each(|piece| inner.push(piece));
        Poll::Ready(Ok(size_bytes))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let inner = &mut *self.lock();
        inner.call_limit.note_flush();
        if inner.acks.releases(cx) {
            inner.push(&BDP_ACK);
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
    use super::*;
    use bytes::Buf;
    use futures_util::FutureExt;
    use proptest::prelude::*;
    use std::future::poll_fn;
    use tokio::io::{AsyncReadExt, AsyncWriteExt, BufWriter, duplex};

    #[tokio::test]
    async fn writes_are_buffered_until_uncork() {
        let (socket, mut client) = duplex(100);
        // Like TLS, it holds data until it is flushed.
        let (corked, mut received) = (Corked::new(BufWriter::new(socket), 100, u32::MAX), Vec::new());
        for frame in [b"data", b"tail"] {
            (&corked).write_all(frame).await.unwrap();
            (&corked).flush().await.unwrap();
        }
        assert!(client.read_buf(&mut received).now_or_never().is_none());
        poll_fn(|cx| corked.poll_uncork(cx)).await.unwrap();
        client.read_buf(&mut received).now_or_never().unwrap().unwrap();
        assert_eq!((&received[..], corked.lock().buffer.capacity()), (&b"datatail"[..], 0));
    }

    proptest! {
        #[test]
        fn slow_socket_receives_all_bytes_in_order(
            writes in prop::collection::vec(any::<([Vec<u8>; 3], bool)>(), 0..10),
            socket_bytes in 1..400_usize,
            buffer_bytes_max in 1..400_usize,
        ) {
            let (socket, mut client) = duplex(socket_bytes);
            let (corked, mut received) = (Corked::new(socket, buffer_bytes_max, u32::MAX), Vec::new());
            let write = async {
                for ([first, second, third], ends_turn) in &writes {
                    let mut pieces = Buf::chain(Buf::chain(&first[..], &second[..]), &third[..]);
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
