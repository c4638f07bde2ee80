//! A prefix watcher that checks the events of a large delete.

use crate::dataset::Dataset;
use crate::progress::Progress;
use crate::server;
use detcd::pb::watch_client::WatchClient;
use detcd::pb::{WatchCreateRequest, WatchRequest, WatchResponse, watch_request};
use detcd_testkit::Process;
use detcd_testkit::load::keys::Keys;
use futures_util::{StreamExt, stream};
use std::collections::HashSet;
use std::hash::{BuildHasher, RandomState};
use std::time::{Duration, Instant};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tonic::Streaming;

/// `mvccpb.Event.EventType.DELETE`.
const DELETE: i32 = 1;
const PROGRESS_INTERVAL: Duration = Duration::from_millis(200);

/// The task is aborted when this is dropped.
pub(crate) struct Watcher {
    task: JoinSet<Delivery>,
    received: watch::Receiver<u64>,
    expected: u64,
}

pub(crate) struct Delivery {
    /// Each is the deletion of a different key, with its previous value.
    pub(crate) events: u64,
    pub(crate) finished: Instant,
}

impl Watcher {
    /// Returns once the server has created the watcher.
    pub(crate) async fn start(member: &Process, dataset: &Dataset, fragment: bool) -> Watcher {
        let (key, range_end) = Keys::all();
        let create = WatchCreateRequest { key, range_end, prev_kv: true, fragment, ..Default::default() };
        let request =
            WatchRequest { request_union: Some(watch_request::RequestUnion::CreateRequest(create)) };
        // The server may end a stream whose client has finished sending.
        let requests = stream::iter([request]).chain(stream::pending());
        let mut client = WatchClient::new(server::connect(member)).max_decoding_message_size(usize::MAX);
        let mut responses = client.watch(requests).await.unwrap().into_inner();
        let response = responses.message().await.unwrap().expect("the watch stream is open");
        assert!(response.created && !response.canceled, "the watch was rejected: {}", response.cancel_reason);
        let (sender, received) = watch::channel(0);
        let mut task = JoinSet::new();
        task.spawn(receive(responses, dataset.value_bytes, sender));
        Watcher { task, received, expected: dataset.keys.count() }
    }

    /// Waits for the last fragment of the delete's revision, or for the end of the stream.
    pub(crate) async fn finish(mut self) -> Delivery {
        let progress = Progress::start("receiving events", self.expected);
        let mut shown = 0;
        loop {
            if let Ok(delivery) = tokio::time::timeout(PROGRESS_INTERVAL, self.task.join_next()).await {
                return delivery.unwrap().unwrap();
            }
            let received = *self.received.borrow();
            progress.advance(received - shown);
            shown = received;
        }
    }
}

async fn receive(
    mut responses: Streaming<WatchResponse>,
    value_bytes: usize,
    received: watch::Sender<u64>,
) -> Delivery {
    // Hashes detect duplicates without keeping the responses in memory.
    let (hasher, mut seen) = (RandomState::new(), HashSet::new());
    loop {
        let response = match responses.message().await {
            Ok(Some(response)) if !response.canceled => response,
            end => {
                eprintln!("  the watch ended early: {end:?}");
                break;
            }
        };
        for event in &response.events {
            let event = event.decoded();
            assert_eq!(event.kind, DELETE, "an event is not a deletion");
            let (kv, previous) = (event.kv.unwrap(), event.prev_kv.expect("every event has prev_kv"));
            assert_eq!((previous.key(), previous.value().len()), (kv.key(), value_bytes), "prev_kv is wrong");
            assert!(seen.insert(hasher.hash_one(kv.key())), "an event was delivered twice: {kv:?}");
        }
        received.send_replace(seen.len() as u64);
        if !response.fragment && !response.events.is_empty() {
            break;
        }
    }
    Delivery { events: seen.len() as u64, finished: Instant::now() }
}
