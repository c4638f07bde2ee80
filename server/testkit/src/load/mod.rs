//! Clients that load a member. Tests check that it keeps serving in bounded memory, and the `isolation` benchmark measures how
//! long other clients wait.

pub mod cancels;
pub mod floods;
pub mod keys;
pub mod large;

use crate::raw::Connection;
use std::time::{Duration, Instant};

/// The latency of one small put.
pub async fn time_put(connection: &mut Connection) -> Duration {
    let since = Instant::now();
    connection.still_serves().await;
    since.elapsed()
}
