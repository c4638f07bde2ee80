//! The set workload. Clients add keys under a prefix, never delete them, and read the whole set.

use super::client::{Client, put};
use super::keys::prefix;
use bytes::Bytes;
use detcd_engine::request::{RangeRequest, Request};

/// The maximum number of elements that one client adds, which bounds the size of reads.
const ELEMENTS_MAX: usize = 60;

/// Runs one client until the run ends.
pub async fn run(mut client: Client) {
    let mut added = 0;
    while client.goes_on().await {
        if added == ELEMENTS_MAX || client.stream.happens(300_000) {
            let serializable = client.stream.happens(client.load.serializable_per_million);
            client.read(RangeRequest { serializable, ..RangeRequest::of(prefix(b"set/")) }).await;
            continue;
        }
        added += 1;
        let (element, value) = (Bytes::from(format!("set/{}.{added}", client.place)), client.value());
        client.ask_with_retries(Request::Put(put(&element, value))).await;
    }
}
