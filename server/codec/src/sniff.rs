//! Detects a connection's protocol from its first bytes, then replays those bytes to the protocol handler.

use bytes::{Buf, Bytes, BytesMut};
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};

/// The first byte of a handshake of TLS: a record of that kind.
const TLS_HANDSHAKE: u8 = 0x16;
const HTTP2_PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// Of HTTP.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Version {
    Http1,
    Http2,
}

/// Whether TLS is spoken; `None` where nothing was said yet.
pub fn is_tls(read: &[u8]) -> Option<bool> {
    read.first().map(|first| *first == TLS_HANDSHAKE)
}

/// Which HTTP is spoken: the second where it begins with its preface, the first with anything else. `None` where what was read
/// could still become the preface.
pub fn version(read: &[u8]) -> Option<Version> {
    if read.starts_with(HTTP2_PREFACE) {
        Some(Version::Http2)
    } else if HTTP2_PREFACE.starts_with(read) {
        None
    } else {
        Some(Version::Http1)
    }
}

/// How much is read at most to see what a connection speaks.
const SNIFFED_BYTES_MAX: usize = 512;

/// A stream of which the first bytes were read and are to be read again.
#[derive(Debug)]
pub struct Rewound<S> {
    first: Bytes,
    rest: S,
}

impl<S: AsyncRead + Unpin> Rewound<S> {
    /// With nothing read.
    pub fn new(stream: S) -> Rewound<S> {
        Rewound { first: Bytes::new(), rest: stream }
    }

    /// Reads until the first bytes say what was asked of them, or there are too many or no more: `None` then.
    pub async fn sniff<T>(&mut self, says: impl Fn(&[u8]) -> Option<T>) -> io::Result<Option<T>> {
        let mut read = BytesMut::from(std::mem::take(&mut self.first));
        let said = loop {
            if let Some(said) = says(&read) {
                break Some(said);
            }
            if read.len() >= SNIFFED_BYTES_MAX || self.rest.read_buf(&mut read).await? == 0 {
                break None;
            }
        };
        self.first = read.freeze();
        Ok(said)
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Rewound<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.first.is_empty() {
            return Pin::new(&mut self.rest).poll_read(cx, buffer);
        }
        let length = self.first.len().min(buffer.remaining());
        buffer.put_slice(&self.first[..length]);
        self.first.advance(length);
        if self.first.is_empty() {
            // Its memory would be held for as long as the connection is open.
            self.first = Bytes::new();
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Rewound<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.rest).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        pieces: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.rest).poll_write_vectored(cx, pieces)
    }

    fn is_write_vectored(&self) -> bool {
        self.rest.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.rest).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.rest).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn sniffed_bytes_are_replayed() {
        let mut stream = Rewound::new(&b"GET / HTTP/1.1"[..]);
        assert_eq!(stream.sniff(|read| read.first().copied()).await.unwrap(), Some(b'G'));
        assert_eq!(stream.sniff(|read| read.starts_with(b"GET").then_some(())).await.unwrap(), Some(()));
        let mut all = String::new();
        stream.read_to_string(&mut all).await.unwrap();
        assert_eq!(all, "GET / HTTP/1.1");
    }

    #[tokio::test]
    async fn sniffing_stops_at_limit_or_eof() {
        let endless = vec![b'P'; 10 * SNIFFED_BYTES_MAX];
        let mut stream = Rewound::new(endless.as_slice());
        assert_eq!(stream.sniff(|_| None::<()>).await.unwrap(), None);
        let mut ended = Rewound::new(&b""[..]);
        assert_eq!(ended.sniff(|read| read.first().copied()).await.unwrap(), None);
    }
}
