//! HTTP/2 keepalive pings. They detect a dead client whose kernel still acknowledges TCP traffic.

use h2::{Ping, PingPong};
use std::future::pending;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// When a client is asked whether it is there.
#[derive(Clone, Copy, Debug)]
pub struct Pings {
    /// `--grpc-keepalive-interval`.
    pub interval: Duration,
    /// `--grpc-keepalive-timeout`.
    pub answer_max: Duration,
}

/// Ends once a ping was not answered in time; where none are sent, never.
pub(super) async fn unanswered(connection: Option<PingPong>, pings: Option<Pings>) {
    if let (Some(mut connection), Some(pings)) = (connection, pings) {
        loop {
            sleep(pings.interval).await;
            match timeout(pings.answer_max, connection.ping(Ping::opaque())).await {
                Ok(Ok(_)) => {}
                // It ends already.
                Ok(Err(_)) => break,
                Err(_) => return,
            }
        }
    }
    pending().await
}
