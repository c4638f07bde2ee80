//! The latency of reads whose data is not in the page cache.
//!
//! The gets are for different keys and the pages are disjoint, so that they do not hit a cache inside the server either.

use crate::dataset::Dataset;
use crate::progress::Progress;
use crate::report::Measurements;
use crate::{data_dir, server};
use detcd::pb::{RangeRequest, RangeResponse};
use detcd_testkit::Process;
use detcd_testkit::load::keys::Keys;
use std::time::Instant;

const GETS_MAX: u64 = 200;
const PAGES_MAX: u64 = 20;
/// The default page size of Kubernetes clients.
const PAGE_KEYS: u64 = 500;

pub(crate) async fn measure(member: &Process, dataset: &Dataset, measurements: &mut Measurements) {
    let keys = &dataset.keys;
    let gets = keys.count().min(GETS_MAX);
    let numbers = (0..gets).map(|get| get * keys.count() / gets);
    let requests = numbers.clone().map(|number| RangeRequest { key: keys.key(number), ..Default::default() });
    let responses = time_requests(member, "cold get", requests.collect(), measurements).await;
    for (number, response) in numbers.zip(responses) {
        let is_latest = response.kvs.first().is_some_and(|kv| kv.value() == dataset.latest_value(number));
        assert!(is_latest, "{:?} is missing or has a wrong value", keys.key(number));
    }

    // Keys are hexadecimal hashes, so evenly spaced hashes are about equally many keys apart: here at least two pages.
    let pages = (keys.count() / (2 * PAGE_KEYS)).clamp(1, PAGES_MAX);
    let (prefix, range_end) = Keys::all();
    let requests = (0..pages).map(|page| RangeRequest {
        key: [&prefix, format!("{:016x}", u64::MAX / pages * page).as_bytes()].concat().into(),
        range_end: range_end.clone(),
        limit: PAGE_KEYS as i64,
        ..Default::default()
    });
    let responses = time_requests(member, "cold LIST page", requests.collect(), measurements).await;
    assert_eq!(responses[0].count as u64, keys.count(), "the number of keys is wrong");
    for response in responses {
        assert_eq!(response.kvs.len() as u64, keys.count().min(PAGE_KEYS), "a page has a wrong length");
        let is_complete = response.kvs.iter().all(|kv| kv.value().len() == dataset.value_bytes);
        assert!(is_complete, "a page has a value of a wrong size");
    }
}

async fn time_requests(
    member: &Process,
    name: &'static str,
    requests: Vec<RangeRequest>,
    measurements: &mut Measurements,
) -> Vec<RangeResponse> {
    let progress = Progress::start(name, requests.len() as u64);
    let mut kv = server::kv(member);
    // The channel connects on its first request, which must not be a timed one.
    kv.range(RangeRequest { key: "/connect".into(), ..Default::default() }).await.unwrap();
    let read_before_bytes = member.disk_read_bytes();
    let (mut latencies, mut responses) = (Vec::new(), Vec::new());
    for request in requests {
        // Readahead for one request would otherwise warm the next.
        data_dir::evict(&member.data_dir);
        let started = Instant::now();
        responses.push(kv.range(request).await.unwrap().into_inner());
        latencies.push(started.elapsed());
        progress.advance(1);
    }
    drop(progress);
    let read_bytes = member.disk_read_bytes() - read_before_bytes;
    latencies.sort();
    measurements.milliseconds(&format!("{name}, p50"), latencies[latencies.len() / 2]);
    measurements.milliseconds(&format!("{name}, max"), latencies[latencies.len() - 1]);
    measurements.kilobytes(&format!("read from disk per {name}"), read_bytes / latencies.len() as u64);
    responses
}
