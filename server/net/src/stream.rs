//! The bytes of a connection: of TCP or of a socket's file, with TLS or without, from the first one on.

use detcd_codec::sniff::Rewound;
use tokio::net::{TcpStream, UnixStream};
use tokio_rustls::server::TlsStream;
use tokio_util::either::Either;

/// An accepted socket.
pub type Socket = Either<TcpStream, UnixStream>;
/// A connection once it is open.
pub type Stream = Rewound<Either<Rewound<Socket>, Box<TlsStream<Rewound<Socket>>>>>;
