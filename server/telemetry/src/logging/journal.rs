//! Writes to the systemd journal as etcd does: the log line is the message, with its priority and the fields that
//! `journalctl` filters by.
//!
//! In journald's native protocol, an entry is a datagram with one line per field. This is safe because log lines
//! contain no newlines.

use super::line::caller;
use std::io;
use std::os::unix::net::UnixDatagram;
use std::path::{Path, PathBuf};
use tracing::{Level, Metadata};

/// Where journald listens.
pub(super) const SOCKET: &str = "/run/systemd/journal/socket";

pub(super) struct Journal {
    socket: UnixDatagram,
    path: PathBuf,
    /// What the process was called as: `journalctl -t` looks for it.
    identifier: String,
}

impl Journal {
    /// An error means that nobody listens there.
    pub(super) fn open(path: &Path) -> io::Result<Journal> {
        UnixDatagram::unbound()?.connect(path)?;
        let program = std::env::args_os().next().unwrap_or_default();
        let identifier = Path::new(&program).file_name().unwrap_or_default().to_string_lossy().into_owned();
        Ok(Journal { socket: UnixDatagram::unbound()?, path: path.to_owned(), identifier })
    }

    /// Writes a line that ends as one. Each finds its way anew: journald may have started again. One that is larger than a
    /// datagram can be is refused.
    pub(super) fn write(&self, metadata: &Metadata<'_>, line: &[u8]) -> io::Result<()> {
        // As syslog counts them.
        let priority = match *metadata.level() {
            Level::ERROR => 3,
            Level::WARN => 4,
            Level::INFO => 6,
            Level::DEBUG | Level::TRACE => 7,
        };
        let caller = caller(metadata);
        let package = Path::new(&caller).parent().unwrap_or(Path::new("")).display();
        let identifier = &self.identifier;
        let mut entry =
            format!("PRIORITY={priority}\nPACKAGE={package}\nSYSLOG_IDENTIFIER={identifier}\nMESSAGE=")
                .into_bytes();
        entry.extend_from_slice(line);
        self.socket.send_to(&entry, &self.path).map(drop)
    }
}
