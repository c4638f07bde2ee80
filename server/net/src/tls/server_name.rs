//! Serves clients that send an invalid server name (SNI), such as `host:port`. etcd accepts it, and neither server uses the name.
//!
//! rustls rejects such a hello and has no setting for that. [`NameFilter`] therefore gives the extension a private type, which rustls
//! ignores, and [`restored`] undoes that wherever the handshake is hashed or its signature is verified. So the transcript is of the
//! bytes that the client has sent, and protects them as in any handshake.

use rustls::crypto::CryptoProvider;
use rustls::crypto::hash::{self, Hash, HashAlgorithm, Output};
use rustls::crypto::{CipherSuiteCommon, aws_lc_rs};
use rustls::pki_types::ServerName;
use rustls::{SupportedCipherSuite, Tls12CipherSuite, Tls13CipherSuite};
use std::borrow::Cow;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::LazyLock;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

const RECORD_HEADER_BYTES: usize = 5;
const CHANGE_CIPHER_SPEC_RECORD: u8 = 20;
const HANDSHAKE_RECORD: u8 = 22;
const CLIENT_HELLO: u8 = 1;
const SERVER_NAME: [u8; 2] = [0, 0];
/// From the range for private use.
const HIDDEN_NAME: [u8; 2] = [0xff, 0x53];

/// The offset of an extension's type in a ClientHello message, and its data. The rest of the message may be missing.
fn find_extension(message: &[u8], wanted: [u8; 2]) -> Option<(usize, &[u8])> {
    let skip_vector = |at: usize, length_bytes: usize| {
        let length = message
            .get(at..at + length_bytes)?
            .iter()
            .fold(0, |length, byte| length << 8 | usize::from(*byte));
        Some(at + length_bytes + length)
    };
    let (&[CLIENT_HELLO, high, middle, low], _) = message.split_first_chunk()? else { return None };
    let end = 4 + u32::from_be_bytes([0, high, middle, low]) as usize;
    // After the header, the version and the random number come the session ID, the cipher suites and the compression methods.
    let mut at = [1, 2, 1].into_iter().try_fold(4 + 2 + 32, skip_vector)? + 2;
    while at < end {
        let next = skip_vector(at + 2, 2)?;
        if message[at..at + 2] == wanted {
            return Some((at, message.get(at + 4..next)?));
        }
        at = next;
    }
    None
}

/// Returns whether the message is a ClientHello with an invalid name.
fn hide_invalid_name(message: &mut [u8]) -> bool {
    // The name follows the list's length, its type and its own length.
    let is_invalid = |data: &[u8]| data.get(5..).is_some_and(|name| ServerName::try_from(name).is_err());
    let found = find_extension(message, SERVER_NAME).filter(|(_, data)| is_invalid(data)).map(|(at, _)| at);
    found.inspect(|at| message[*at..at + 2].copy_from_slice(&HIDDEN_NAME)).is_some()
}

/// Handshake messages as they were sent. Only the first may be a ClientHello.
pub(super) fn restored(messages: &[u8]) -> Cow<'_, [u8]> {
    match find_extension(messages, HIDDEN_NAME) {
        Some((at, _)) => [&messages[..at], &SERVER_NAME, &messages[at + 2..]].concat().into(),
        None => messages.into(),
    }
}

/// Hides an invalid name in the hellos that are read from a socket. All other bytes pass unchanged.
#[derive(Debug)]
pub struct NameFilter<S> {
    socket: S,
    /// A second hello may follow the first, after a ChangeCipherSpec.
    records_left: u8,
    has_hidden_name: bool,
    record: Vec<u8>,
    /// How much of `record` was passed on. `None` while it is incomplete.
    passed_bytes: Option<usize>,
}

impl<S> NameFilter<S> {
    pub fn new(socket: S) -> NameFilter<S> {
        NameFilter { socket, records_left: 3, has_hidden_name: false, record: Vec::new(), passed_bytes: None }
    }

    pub(super) fn has_hidden_name(&self) -> bool {
        self.has_hidden_name
    }

    fn missing_bytes(&self) -> usize {
        match self.record[..] {
            [HANDSHAKE_RECORD | CHANGE_CIPHER_SPEC_RECORD, _, _, high, low, ..] => {
                RECORD_HEADER_BYTES + usize::from(u16::from_be_bytes([high, low])) - self.record.len()
            }
            [] | [HANDSHAKE_RECORD | CHANGE_CIPHER_SPEC_RECORD, ..] => {
                RECORD_HEADER_BYTES - self.record.len()
            }
            // rustls judges it.
            _ => 0,
        }
    }
}

impl<S: AsyncRead + Unpin> NameFilter<S> {
    fn poll_record(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut space = [0; 2048];
        while let missing_bytes @ 1.. = self.missing_bytes() {
            let mut piece = ReadBuf::new(&mut space[..missing_bytes.min(2048)]);
            ready!(Pin::new(&mut self.socket).poll_read(cx, &mut piece))?;
            if piece.filled().is_empty() {
                break;
            }
            self.record.extend_from_slice(piece.filled());
        }
        if let [HANDSHAKE_RECORD, _, _, _, _, message @ ..] = &mut self.record[..] {
            self.has_hidden_name |= hide_invalid_name(message);
        }
        let is_handshake =
            matches!(self.record.first(), Some(&(HANDSHAKE_RECORD | CHANGE_CIPHER_SPEC_RECORD)));
        self.records_left = if self.has_hidden_name && is_handshake { self.records_left - 1 } else { 0 };
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for NameFilter<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let filter = self.get_mut();
        let start = match filter.passed_bytes {
            Some(passed_bytes) => passed_bytes,
            None if filter.records_left == 0 => return Pin::new(&mut filter.socket).poll_read(cx, buffer),
            None => ready!(filter.poll_record(cx)).map(|()| 0)?,
        };
        let end = filter.record.len().min(start + buffer.remaining());
        buffer.put_slice(&filter.record[start..end]);
        filter.passed_bytes = Some(end).filter(|end| *end < filter.record.len());
        if filter.passed_bytes.is_none() {
            filter.record = Vec::new();
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for NameFilter<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.socket).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        pieces: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.socket).poll_write_vectored(cx, pieces)
    }

    fn is_write_vectored(&self) -> bool {
        self.socket.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(cx)
    }
}

/// A hash, or a running one, of `restored` messages.
struct Restoring<T>(T);

impl Hash for Restoring<&'static dyn Hash> {
    fn start(&self) -> Box<dyn hash::Context> {
        Box::new(Restoring(self.0.start()))
    }

    fn hash(&self, data: &[u8]) -> Output {
        self.0.hash(data)
    }

    fn output_len(&self) -> usize {
        self.0.output_len()
    }

    fn algorithm(&self) -> HashAlgorithm {
        self.0.algorithm()
    }
}

impl hash::Context for Restoring<Box<dyn hash::Context>> {
    fn fork_finish(&self) -> Output {
        self.0.fork_finish()
    }

    fn fork(&self) -> Box<dyn hash::Context> {
        Box::new(Restoring(self.0.fork()))
    }

    fn finish(self: Box<Self>) -> Output {
        self.0.finish()
    }

    /// rustls passes whole messages.
    fn update(&mut self, data: &[u8]) {
        self.0.update(&restored(data));
    }
}

/// The same provider, with transcripts that restore a hidden name.
pub(super) fn restoring(provider: &CryptoProvider) -> CryptoProvider {
    // rustls needs static suites, so they are leaked, once.
    static SUITES: LazyLock<Vec<SupportedCipherSuite>> = LazyLock::new(|| {
        let wrap = |common: &CipherSuiteCommon| CipherSuiteCommon {
            hash_provider: Box::leak(Box::new(Restoring(common.hash_provider))),
            ..*common
        };
        let suites = aws_lc_rs::ALL_CIPHER_SUITES.iter().map(|suite| match *suite {
            SupportedCipherSuite::Tls12(suite) => {
                SupportedCipherSuite::Tls12(Box::leak(Box::new(Tls12CipherSuite {
                    common: wrap(&suite.common),
                    ..*suite
                })))
            }
            SupportedCipherSuite::Tls13(suite) => {
                SupportedCipherSuite::Tls13(Box::leak(Box::new(Tls13CipherSuite {
                    common: wrap(&suite.common),
                    ..*suite
                })))
            }
        });
        suites.collect()
    });
    let wrapped = |suite: &SupportedCipherSuite| {
        SUITES.iter().copied().find(|wrapped| wrapped.suite() == suite.suite())
    };
    CryptoProvider {
        cipher_suites: provider.cipher_suites.iter().filter_map(wrapped).collect(),
        ..provider.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    fn vector(length_bytes: usize, data: &[u8]) -> Vec<u8> {
        [&data.len().to_be_bytes()[size_of::<usize>() - length_bytes..], data].concat()
    }

    fn hello(name: &str) -> Vec<u8> {
        let names = vector(2, &[&[0], &vector(2, name.as_bytes())[..]].concat());
        let extensions = [&[0, 23, 0, 0], &SERVER_NAME[..], &vector(2, &names)].concat();
        let body =
            [&[3; 34], &vector(1, &[1; 32])[..], &[0, 2, 0x13, 1, 1, 0], &vector(2, &extensions)].concat();
        [&[CLIENT_HELLO], &vector(3, &body)[..]].concat()
    }

    fn record(kind: u8, data: &[u8]) -> Vec<u8> {
        [&[kind, 3, 1], &vector(2, data)[..]].concat()
    }

    /// What is read through the filter if the socket delivers so many bytes at a time.
    #[tokio::main(flavor = "current_thread")]
    async fn filtered(bytes: &[u8], piece_bytes: usize) -> (Vec<u8>, bool) {
        let ((mut client, socket), mut read) = (tokio::io::duplex(piece_bytes), Vec::new());
        let mut filter = NameFilter::new(socket);
        let (written, ended) =
            tokio::join!(async move { client.write_all(bytes).await }, filter.read_to_end(&mut read));
        written.and(ended).unwrap();
        (read, filter.has_hidden_name)
    }

    proptest! {
        #[test]
        fn only_invalid_server_name_is_hidden_and_restored(
            (name, is_invalid) in prop_oneof![("[a-z]{1,9}:[0-9]{1,5}", Just(true)), ("[a-z]{1,9}|127[.]0[.]0[.]1", Just(false))],
            piece_bytes in 1..300_usize,
        ) {
            let (first, data) = (record(HANDSHAKE_RECORD, &hello(&name)), record(23, &hello(&name)));
            let sent = [&first[..], &record(CHANGE_CIPHER_SPEC_RECORD, &[1]), &first, &data].concat();
            let (read, is_hidden) = filtered(&sent, piece_bytes);
            prop_assert_eq!((is_hidden, read == sent, read.len()), (is_invalid, !is_invalid, sent.len()));
            for start in [0, first.len() + 6].map(|start| start + RECORD_HEADER_BYTES) {
                let message = &read[start..][..hello(&name).len()];
                prop_assert_eq!(find_extension(message, SERVER_NAME).is_none(), is_invalid);
                prop_assert_eq!(restored(message), hello(&name));
            }
            prop_assert!(read.ends_with(&data));
        }

        #[test]
        fn corrupt_or_truncated_hello_loses_no_bytes(at in 0..105_usize, byte: u8, length in 0..110_usize) {
            let mut sent = record(HANDSHAKE_RECORD, &hello("host:2379"));
            sent[at] = byte;
            sent.truncate(length);
            let (read, is_hidden) = filtered(&sent, 7);
            prop_assert_eq!(read.len(), sent.len());
            prop_assert!(is_hidden || read == sent);
        }
    }
}
