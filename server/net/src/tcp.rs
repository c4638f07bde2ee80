//! Opens outgoing TCP connections. A name's addresses are tried concurrently, so one that drops packets costs little time.

use crate::listen::prepare;
use detcd_member::clock::RealClock;
use detcd_member::peer::race::first_success;
use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;
use tokio::net::{TcpSocket, TcpStream, lookup_host};
use tokio::time::{Instant, timeout};

/// A timeout that several steps share.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Deadline {
    began: Instant,
    timeout: Duration,
}

impl Deadline {
    pub(crate) fn after(timeout: Duration) -> Deadline {
        Deadline { began: Instant::now(), timeout }
    }

    /// The earlier of this deadline and `timeout` from now.
    pub(crate) fn at_most(self, timeout: Duration) -> Deadline {
        if timeout < self.remaining() { Deadline::after(timeout) } else { self }
    }

    /// Runs a step. The error names it, so that an operator can tell slow DNS from a firewall.
    pub(crate) async fn limit<T>(self, step: &str, work: impl Future<Output = T>) -> io::Result<T> {
        let late =
            |_| io::Error::new(ErrorKind::TimedOut, format!("{step} timed out after {:?}", self.timeout));
        timeout(self.remaining(), work).await.map_err(late)
    }

    fn remaining(self) -> Duration {
        self.timeout.saturating_sub(self.began.elapsed())
    }
}

/// Connects to `host:port`. `timeout` includes the DNS lookup.
#[doc(hidden)]
pub async fn connect(address: &str, timeout: Duration) -> io::Result<TcpStream> {
    let deadline = Deadline::after(timeout);
    connect_any(&resolve(address, None, deadline).await?, None, deadline).await
}

/// The addresses of `host:port` that are in the address family of `from`. There is at least one. A failed lookup is `NotFound`.
pub(crate) async fn resolve(
    address: &str,
    from: Option<IpAddr>,
    deadline: Deadline,
) -> io::Result<Vec<SocketAddr>> {
    let found = deadline.limit("DNS lookup", lookup_host(address)).await?;
    let mut addresses = Vec::from_iter(found.map_err(|error| io::Error::new(ErrorKind::NotFound, error))?);
    addresses.retain(|address| from.is_none_or(|from| from.is_ipv4() == address.is_ipv4()));
    if addresses.is_empty() {
        let from = from.map_or_else(|| "this host".to_owned(), |from| from.to_string());
        let error = format!("{address} has no address that is reachable from {from}");
        return Err(io::Error::new(ErrorKind::AddrNotAvailable, error));
    }
    Ok(addresses)
}

pub(crate) async fn connect_any(
    addresses: &[SocketAddr],
    from: Option<IpAddr>,
    deadline: Deadline,
) -> io::Result<TcpStream> {
    let attempt = |address: SocketAddr| async move {
        let socket = if address.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
        if let Some(from) = from {
            socket.bind(SocketAddr::new(from, 0))?;
        }
        let stream = deadline.limit("TCP handshake", socket.connect(address)).await??;
        prepare(&stream)?;
        Ok(stream)
    };
    let attempts = addresses.iter().copied().map(attempt).collect();
    first_success(&RealClock::start(), attempts).await.map_err(most_relevant)
}

/// A refusal says that nothing listens, so it is reported only if no other address may have a listener. An address that
/// this host cannot use at all, typically IPv6, says the least.
fn most_relevant(errors: Vec<io::Error>) -> io::Error {
    let rank = |error: &io::Error| match error.kind() {
        ErrorKind::ConnectionRefused => 1,
        ErrorKind::AddrNotAvailable | ErrorKind::NetworkUnreachable => 2,
        _ if error.raw_os_error() == Some(rustix::io::Errno::AFNOSUPPORT.raw_os_error()) => 2,
        _ => 0,
    };
    errors.into_iter().min_by_key(rank).expect("there is at least one address")
}

#[cfg(test)]
mod tests {
    use super::*;
    use detcd_testkit::PATIENCE;
    use detcd_testkit::network::BlackHole;
    use tokio::net::TcpListener;

    #[tokio::test]
    async fn blackholed_address_falls_back_to_next() {
        let (hole, listener) = (BlackHole::new().await, TcpListener::bind("127.0.0.1:0").await.unwrap());
        let live = listener.local_addr().unwrap();
        let stream = connect_any(&[hole.address, live], None, Deadline::after(PATIENCE)).await.unwrap();
        assert_eq!(stream.peer_addr().unwrap(), live);
    }

    #[tokio::test]
    #[cfg_attr(not(target_os = "linux"), ignore = "needs an address that drops SYNs")]
    async fn timeout_error_takes_precedence_over_refusal() {
        let (hole, closed) = (BlackHole::new().await, ([127, 0, 0, 1], detcd_testkit::free_port()).into());
        let deadline = Deadline::after(Duration::from_millis(20));
        let error = connect_any(&[closed, hole.address], None, deadline).await.unwrap_err();
        assert_eq!(error.to_string(), "TCP handshake timed out after 20ms");
    }
}
