//! Tracks whether the outgoing connection to a peer works. Changes are logged with etcd's messages, which
//! alerts match on.

use crate::line_limit::LineLimit;
use detcd_engine::ids::MemberId;
use detcd_engine::time::Time;
use std::error::Error;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use tonic::transport::Channel;
use tracing::{info, warn};

/// The interval between warnings about a persistent failure.
const REPEAT_MS: u64 = 5000;

#[derive(Debug)]
pub(super) struct Link {
    me: MemberId,
    pub(super) peer: MemberId,
    urls: String,
    is_up: AtomicBool,
    /// The channel for snapshot chunks to the working URL, or the error if no URL works. It connects on first
    /// use.
    bulk: Mutex<Result<Channel, String>>,
    up_lines: LineLimit,
    down_lines: LineLimit,
    failures: LineLimit,
}

impl Link {
    pub(super) fn new(me: MemberId, peer: MemberId, urls: &[String]) -> Link {
        let (is_up, up_lines, down_lines, failures) = Default::default();
        let urls = urls.join(",");
        let bulk = Mutex::new(Err(format!("not connected to {urls} yet")));
        Link { me, peer, urls, is_up, bulk, up_lines, down_lines, failures }
    }

    pub(super) fn bulk(&self) -> Result<Channel, String> {
        self.bulk.lock().expect("no panic while it is held").clone()
    }

    pub(super) fn set_bulk(&self, bulk: Result<Channel, String>) {
        *self.bulk.lock().expect("no panic while it is held") = bulk;
    }

    pub(super) fn is_up(&self) -> bool {
        self.is_up.load(Ordering::Relaxed)
    }

    pub(super) fn up(&self, now: Time) {
        if !self.is_up.swap(true, Ordering::Relaxed)
            && let Some(left_out) = self.up_lines.due(now)
        {
            info!(peer_id = %self.peer, address = self.urls, left_out, "peer became active");
        }
    }

    pub(super) fn down(&self, now: Time, address: &str, error: &str) {
        let Link { me, peer, .. } = self;
        self.set_bulk(Err(error.to_owned()));
        if !self.is_up.swap(false, Ordering::Relaxed) {
            if self.failures.due_every(now, REPEAT_MS).is_some() {
                warn!(remote_peer_id = %peer, address, error, "prober detected unhealthy status");
            }
        } else if let Some(left_out) = self.down_lines.due(now) {
            warn!(local_member_id = %me, remote_peer_id = %peer, error, "lost TCP streaming connection with remote peer");
            warn!(peer_id = %peer, address, error, left_out, "peer became inactive (message send to peer failed)");
        }
    }
}

/// The innermost cause. tonic's own message is often just "transport error".
pub(super) fn cause(status: &tonic::Status) -> String {
    let innermost = std::iter::successors(status.source(), |&error| error.source()).last();
    innermost.map_or_else(|| status.message().to_owned(), ToString::to_string)
}
