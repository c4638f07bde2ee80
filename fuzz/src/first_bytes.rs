//! What a connection speaks, by its first bytes: the same in whatever pieces they come, and not one of them is lost.

use detcd_codec::sniff::{Rewound, Version, is_tls, version};
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use tokio::io::{AsyncRead, AsyncReadExt, ReadBuf};

const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// A connection on which pieces of this size come.
struct InPieces<'a> {
    rest: &'a [u8],
    piece_bytes: usize,
}

impl AsyncRead for InPieces<'_> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let length = self.piece_bytes.min(self.rest.len()).min(buffer.remaining());
        let (piece, rest) = self.rest.split_at(length);
        buffer.put_slice(piece);
        self.rest = rest;
        Poll::Ready(Ok(()))
    }
}

/// The first byte says how large the pieces are in which the others come.
pub fn run(input: &[u8]) {
    let [piece_bytes, said @ ..] = input else { return };
    let runtime = tokio::runtime::Builder::new_current_thread().build().expect("it needs nothing");
    runtime.block_on(async {
        let mut stream = Rewound::new(InPieces { rest: said, piece_bytes: usize::from(*piece_bytes).max(1) });
        let found = stream.sniff(is_tls).await.expect("no piece is an error");
        assert_eq!(found, said.first().map(|first| *first == 0x16), "TLS");
        let found = stream.sniff(version).await.expect("no piece is an error");
        let expected = match said {
            [] => None,
            _ if said.starts_with(PREFACE) => Some(Version::Http2),
            _ if PREFACE.starts_with(said) => None,
            _ => Some(Version::Http1),
        };
        assert_eq!(found, expected, "HTTP");
        let mut served = Vec::new();
        stream.read_to_end(&mut served).await.expect("no piece is an error");
        assert!(served == said, "{} bytes came, and {} are served", said.len(), served.len());
    });
}
