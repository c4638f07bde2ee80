//! A connection's byte stream from its first byte: TCP or a Unix socket, with or without TLS.

use crate::tls::NameFilter;
use detcd_codec::sniff::Rewound;
use tokio::net::{TcpStream, UnixStream};
use tokio_rustls::server::TlsStream;
use tokio_util::either::Either;

/// An accepted socket.
pub type Socket = Either<TcpStream, UnixStream>;
/// A connection once it is open.
pub type Stream = Rewound<Either<Rewound<Socket>, Box<TlsStream<NameFilter<Rewound<Socket>>>>>>;
