//! Evaluates reads: small ones on the client's task, and large ones on the reader threads.

use super::error::ReadError;
use super::load::{MaybeLoaded, Source};
use super::streamed::StreamedResponse;
use crate::clock::Stopwatch;
use crate::metrics::{HeldView, Metrics};
use crate::observation::cost;
use crate::pb;
use crate::readers::{KEYS_HERE_MAX, Readers, run_on};
use crate::storage::value_store::ValueStore;
use crate::wire::Headers;
use detcd_engine::effects::{Read, ReadQuery};
use detcd_engine::mvcc::Scan;
use detcd_engine::request::{RangeRequest, RangeResponse, Reply, RequestError, Response};
use detcd_engine::{probe, tunable, txn};
use std::sync::Arc;

/// A Range response that is encoded as the client reads it.
pub(crate) trait RangeEncoding: Send + 'static {
    /// Builds the response for a range that is small, or whose keys must all be found before the first can be
    /// sent.
    fn of_found(header: Option<pb::ResponseHeader>, found: RangeResponse) -> Self;

    /// Builds the response for a range whose keys are scanned as they are sent. Called on a reader thread.
    fn of_scan(header: Option<pb::ResponseHeader>, scan: Scan, held: HeldView) -> Self;
}

impl RangeEncoding for StreamedResponse {
    fn of_found(header: Option<pb::ResponseHeader>, found: RangeResponse) -> Self {
        StreamedResponse::of_found(header, found)
    }

    fn of_scan(header: Option<pb::ResponseHeader>, scan: Scan, held: HeldView) -> Self {
        StreamedResponse::of_scan(header, scan, held)
    }
}

/// The parts of a member that are needed to evaluate a read.
#[derive(Clone, Copy)]
pub(crate) struct Evaluator<'a> {
    pub(crate) store: &'a Arc<ValueStore>,
    pub(crate) readers: &'a dyn Readers,
    pub(crate) metrics: &'a Metrics,
}

impl Evaluator<'_> {
    /// Evaluates a small read, and loads the values of a small reply if that takes no I/O. `None` for a large
    /// read.
    pub(crate) fn small_reply(self, read: &Read) -> Option<Result<MaybeLoaded<Reply>, RequestError>> {
        let reply = self.evaluate_small(read)?;
        Some(reply.map(|reply| MaybeLoaded::of_reply(reply, self.store, read.view.values())))
    }

    /// Finds all records of a large read.
    pub(crate) async fn reply(self, read: Box<Read>) -> Result<MaybeLoaded<Reply>, ReadError> {
        let mut source = self.source(&read);
        let reply = Box::pin(self.evaluate_large(read, &mut source, false, |read, _| read.evaluate())).await;
        Ok(MaybeLoaded::deferred(reply.map_err(|error| source.reported(error))?, source))
    }

    /// Evaluates a large Txn. Ranges that are sorted by key are scanned lazily, as they are sent.
    pub(crate) async fn txn(self, read: Box<Read>, headers: Headers) -> Result<StreamedResponse, ReadError> {
        let (mut source, header) = (self.source(&read), headers.at(read.view.revision(), read.term));
        let list =
            move |read: Read, held| Ok(StreamedResponse::of_listed_txn(header, read.list_txn()?, held));
        let listed = self.evaluate_large(read, &mut source, true, list).await;
        let mut response = listed.map_err(|error| source.reported(error))?;
        response.load_from(source).await?;
        Ok(response)
    }

    fn source(self, read: &Read) -> Source {
        Source::new(self.store, read.view.values()).after_write(matches!(read.query, ReadQuery::Rest(_)))
    }

    /// Evaluates a Range whose response is streamed. Its records are loaded from the returned source as they
    /// are sent.
    pub(crate) async fn range<T: RangeEncoding>(
        self,
        read: Box<Read>,
        headers: Headers,
    ) -> Result<(T, Source), ReadError> {
        let of_reply = move |reply: Reply| {
            let Reply { revision, term, response } = reply.to::<RangeRequest>();
            T::of_found(headers.at(revision, term), response)
        };
        let mut source = Source::new(self.store, read.view.values());
        if let Some(reply) = self.evaluate_small(&read) {
            return Ok((of_reply(reply?), source));
        }
        let response = Box::pin(self.evaluate_large(read, &mut source, true, move |read, held| {
            if let ReadQuery::Range(range) = &read.query
                && let Some(scan) = read.view.scan(range)?
            {
                probe!("range_scanned");
                return Ok(T::of_scan(headers.at(read.view.revision(), read.term), scan, held));
            }
            read.evaluate().map(of_reply)
        }))
        .await?;
        Ok((response, source))
    }

    /// Returns `None` if the read scans too many keys, or needs a value that is not in memory.
    fn evaluate_small(self, read: &Read) -> Option<Result<Reply, RequestError>> {
        let (Read { view, query, term, .. }, began) = (read, Stopwatch::start());
        let mut keys_max = tunable!(SmallReadKeys, KEYS_HERE_MAX);
        let response = match query {
            ReadQuery::Range(range) => {
                view.small_range(range, &mut keys_max)?.map(Response::Range).map_err(RequestError::from)
            }
            ReadQuery::Txn(txn) => txn::evaluate_small(view, txn, keys_max)?.map(Response::Txn),
            // The engine has already evaluated the small ranges.
            ReadQuery::Rest(_) => return None,
        };
        let took = began.elapsed();
        cost::charge(took);
        self.metrics.requests.evaluated(response.is_ok(), took);
        Some(response.map(|response| Reply { revision: view.revision(), term: *term, response }))
    }

    /// Reserves memory, loads the values that the read compares or sorts, and then runs `evaluate` on a
    /// reader thread. `source` keeps the reservation for the resulting records. `scans` means that `evaluate`
    /// scans ranges in key order lazily, so they need no reservation.
    async fn evaluate_large<T: Send + 'static>(
        self,
        mut read: Box<Read>,
        source: &mut Source,
        scans: bool,
        evaluate: impl FnOnce(Read, HeldView) -> Result<T, RequestError> + Send + 'static,
    ) -> Result<T, ReadError> {
        let (held, listing, mut provided_bytes) = (self.metrics.views.hold(), read.listing_bytes(scans), 0);
        let mut memory = source.reserve(listing.peak_bytes, 0).await?;
        while read.may_read_values() {
            let missing;
            (missing, read) = run_on(self.readers, move || (read.missing_values(), read)).await?;
            let Some(missing) = missing else { break };
            provided_bytes += missing.size_bytes() as u64;
            // Release before reserving more. Two reads that each held a reservation while waiting could
            // deadlock.
            drop(memory);
            memory = source.reserve(listing.peak_bytes, provided_bytes).await?;
            read.view.provide(source.provide(missing).await?);
        }
        let metrics = Arc::clone(&self.metrics.requests);
        let timed = move || {
            let began = Stopwatch::start();
            let evaluated = evaluate(*read, held);
            metrics.evaluated(evaluated.is_ok(), began.elapsed());
            // The job owns the reservation, because it keeps running if the client disconnects.
            (evaluated, memory)
        };
        let (evaluated, memory) = run_on(self.readers, timed).await?;
        source.keep(memory, listing.kept_bytes);
        Ok(evaluated?)
    }
}
