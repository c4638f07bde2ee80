//! The source's history as a sequence of complete revisions.

use super::cluster::{Cluster, ZERO};
use super::error::{self, At, Error, SOURCE};
use crate::client::is_stale_token;
use detcd_member::pb::watch_request::RequestUnion;
use detcd_member::pb::{WatchCreateRequest, WatchRequest, WatchResponse};
use detcd_member::wire::KeyValue;
use futures_util::{FutureExt, StreamExt, stream};
use tonic::Streaming;

/// A batch takes no further response once it has this many events or bytes.
const BATCH_EVENTS: usize = 1024;
const BATCH_BYTES: usize = 16 << 20;
/// etcd sends up to 1,000 revisions in one response. Fragments are requested only after a response exceeds this, because
/// etcd takes quadratic time to fragment many small events.
const RESPONSE_MAX_BYTES: usize = 256 << 20;

pub(crate) struct Revision {
    pub(crate) number: i64,
    /// In the order in which they were made. Never empty.
    pub(crate) changes: Vec<Change>,
}

pub(crate) struct Change {
    pub(crate) is_delete: bool,
    pub(crate) kv: KeyValue,
}

impl Change {
    pub(crate) fn key(&self) -> &[u8] {
        self.kv.key()
    }

    pub(crate) fn bytes(&self) -> usize {
        self.key().len() + self.kv.value().len()
    }
}

pub(crate) struct Feed {
    source: Cluster,
    /// Opened on first use.
    responses: Option<Streaming<WatchResponse>>,
    wants_fragments: bool,
    received: Vec<Revision>,
    /// Whether the next response may continue the last revision.
    is_fragment: bool,
    last: i64,
    /// The newest revision that the source has reported.
    pub(crate) newest: i64,
}

impl Feed {
    pub(crate) fn after(source: Cluster, last: i64) -> Feed {
        Feed {
            source,
            responses: None,
            wants_fragments: false,
            received: Vec::new(),
            is_fragment: false,
            last,
            newest: last,
        }
    }

    async fn open(&self) -> Result<Streaming<WatchResponse>, Error> {
        let (start_revision, fragment) = (self.last + 1, self.wants_fragments);
        let create =
            WatchCreateRequest { key: ZERO, range_end: ZERO, start_revision, fragment, ..Default::default() };
        let create = WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
        let mut client = self.source.watch().max_decoding_message_size(if fragment {
            usize::MAX
        } else {
            RESPONSE_MAX_BYTES
        });
        client.watch(stream::iter([create]).chain(stream::pending())).await.at(SOURCE)
    }

    /// Waits for a revision and returns it with those that have arrived behind it. Cancel safe.
    pub(crate) async fn next_batch(&mut self) -> Result<Vec<Revision>, Error> {
        while self.complete() == 0 {
            self.receive().await?;
        }
        while !self.is_full() && self.receive().now_or_never().transpose()?.is_some() {}
        let complete = self.complete();
        Ok(self.received.drain(..complete).collect())
    }

    fn complete(&self) -> usize {
        self.received.len().saturating_sub(usize::from(self.is_fragment))
    }

    fn is_full(&self) -> bool {
        let changes = || self.received.iter().flat_map(|revision| &revision.changes);
        changes().count() >= BATCH_EVENTS || changes().map(Change::bytes).sum::<usize>() >= BATCH_BYTES
    }

    async fn receive(&mut self) -> Result<(), Error> {
        let responses = match &mut self.responses {
            Some(responses) => responses,
            None => self.responses.insert(self.open().await?),
        };
        let response = match responses.message().await {
            Ok(response) => response.ok_or_else(|| Error::stream_closed(SOURCE))?,
            Err(status) if error::is_oversized(&status) && !self.wants_fragments => {
                (self.responses, self.wants_fragments) = (None, true);
                return Ok(());
            }
            Err(status) => return Err(Error::of(SOURCE, &status)),
        };
        if response.compact_revision > 0 {
            return Err(compacted(response.compact_revision));
        }
        if response.canceled {
            let text = format!("the source canceled the watch: {}", response.cancel_reason);
            return Err(if is_stale_token(&text) { Error::transient(text) } else { Error::Fatal(text) });
        }
        self.newest = self.newest.max(response.header.unwrap_or_default().revision);
        self.is_fragment = response.fragment;
        for event in response.events.iter().map(detcd_member::wire::Event::decoded) {
            let change = Change { is_delete: event.kind == 1, kv: event.kv.unwrap_or_default() };
            let (number, expected) = (change.kv.mod_revision(), self.last + 1);
            match self.received.last_mut() {
                Some(revision) if revision.number == number => revision.changes.push(change),
                _ if number == expected => self.received.push(Revision { number, changes: vec![change] }),
                _ => {
                    return Err(Error::Gap(format!(
                        "the source sent revision {number} instead of {expected}"
                    )));
                }
            }
            self.last = number;
        }
        Ok(())
    }
}

pub(crate) fn compacted(revision: i64) -> Error {
    Error::Gap(format!(
        "the source has compacted up to revision {revision}, which the target has not reached"
    ))
}
