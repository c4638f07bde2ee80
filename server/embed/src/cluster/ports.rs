//! Loopback ports that stay reserved while their member is stopped.

use super::Error;
use std::net::Ipv4Addr;
use std::path::Path;
use std::{fs, io};
use tokio::net::TcpSocket;

/// Whether a member can listen on a port while it is reserved. On macOS, `SO_REUSEADDR` does not allow two sockets with the
/// same address, so a reservation ends when its member first starts.
pub(super) const CAN_LISTEN_WHILE_RESERVED: bool = cfg!(target_os = "linux");

/// A socket that is bound but does not listen. With `SO_REUSEADDR`, Linux lets the member bind the same port explicitly, but
/// gives it to no other socket as an ephemeral port. Connections are refused while the member is stopped.
#[derive(Debug)]
pub(super) struct Reserved {
    _socket: TcpSocket,
    pub(super) port: u16,
}

impl Reserved {
    fn bind(port: u16) -> io::Result<Reserved> {
        let socket = TcpSocket::new_v4()?;
        socket.set_reuseaddr(true)?;
        socket.bind((Ipv4Addr::LOCALHOST, port).into())?;
        Ok(Reserved { port: socket.local_addr()?.port(), _socket: socket })
    }

    /// Any free port.
    pub(super) fn any() -> Result<Reserved, Error> {
        Reserved::bind(0).map_err(|error| Error::of("cannot reserve a port on 127.0.0.1", error))
    }

    /// The port recorded in `file`, or a free one, which is then recorded.
    pub(super) fn recorded(file: &Path) -> Result<Reserved, Error> {
        let failed = |cause: &dyn std::fmt::Display| Error::of(file.display(), cause);
        match fs::read_to_string(file) {
            Ok(text) => {
                let port = text.trim().parse().map_err(|_| failed(&"expected the member's peer port"))?;
                Reserved::bind(port).map_err(|error| {
                    failed(&format!("cannot bind peer port {port}: {error}; stop the process that uses it"))
                })
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                let reserved = Reserved::any()?;
                record(file, reserved.port).map_err(|error| failed(&error))?;
                Ok(reserved)
            }
            Err(error) => Err(failed(&error)),
        }
    }
}

/// Atomic and durable, because the cluster's membership will depend on it.
fn record(file: &Path, port: u16) -> io::Result<()> {
    detcd_member::disk::durable::write(file, format!("{port}\n").as_bytes())
}
