//! The KV service. The handlers of the most frequent RPCs (Range, Put, Txn) take only metadata and messages, so a
//! server can call them without going through tonic.

use super::{CallMetadata, Service};
use crate::handle::{MemberHandle, load_failed};
use crate::metrics::HeldView;
use crate::pb;
use crate::reads::{RangeAnswer, RangeChunks};
use crate::replies::Answer;
use crate::storage::value_store::Loader;
use crate::wire::error::status;
use crate::wire::{EncodedTxn, Headers, KeyValue, kv, txn};
use detcd_engine::effects::ReadQuery;
use detcd_engine::mvcc::Scan;
use detcd_engine::request::{Call, RangeRequest, RangeResponse, Reply, RequestError, Txn};
use detcd_engine::storage::Values;
use detcd_engine::txn::{check, is_serializable};
use futures_util::stream;
use std::pin::Pin;
use tokio_stream::Stream;
use tonic::metadata::MetadataMap;
use tonic::{Request, Response, Status};

impl Service {
    /// Answers a Range in pieces, with all its values in memory.
    ///
    /// # Errors
    /// As etcd: codes and texts are `wire::error`'s.
    pub async fn range_in_pieces(
        &self,
        metadata: &MetadataMap,
        request: pb::RangeRequest,
    ) -> Result<RangeAnswer, Status> {
        let metadata = self.range_metadata(metadata, &request)?;
        let range = kv::range_request(request).map_err(status)?;
        let Reply { revision, term, response } = self.call(metadata, range).await?;
        Ok(RangeAnswer::of_found(self.header(revision, term), response))
    }

    /// Like `range_in_pieces`, but a large response is found and loaded as it is sent (`RangeAnswer::needs_values`).
    ///
    /// # Errors
    /// As etcd: codes and texts are `wire::error`'s.
    #[doc(hidden)]
    pub async fn range_streamed(
        &self,
        metadata: &MetadataMap,
        request: pb::RangeRequest,
    ) -> Result<RangeAnswer, Status> {
        let metadata = self.range_metadata(metadata, &request)?;
        let range = kv::range_request(request).map_err(status)?;
        let (mut answer, values) =
            self.found_or_scanned(metadata, range, RangeAnswer::of_found, RangeAnswer::of_scan).await?;
        let size_bytes = answer.encoded_len();
        if !answer.is_all_found() || size_bytes > RangeAnswer::FOUND_BYTES_MAX {
            answer.set_loader(self.member.loader(&values, size_bytes as u64));
        } else if !answer
            .upcoming()
            .iter_mut()
            .all(|record| self.member.store.load_from_memory(&values, record))
        {
            let loader = self.member.loader(&values, size_bytes as u64);
            let loaded = Box::pin(loader.load(answer.upcoming().iter_mut().collect())).await;
            loaded.map_err(load_failed).map_err(status)?;
        }
        Ok(answer)
    }

    /// A learner answers by what it has, to who asks for no more.
    fn range_metadata(
        &self,
        metadata: &MetadataMap,
        request: &pb::RangeRequest,
    ) -> Result<CallMetadata, Status> {
        if request.serializable { self.call_metadata_at_any(metadata) } else { self.call_metadata(metadata) }
    }

    /// What one of the two makes of a range: of the keys, where they are few or must all be found first; else of a scan,
    /// and then on a reader's thread. Its records are not loaded yet.
    async fn found_or_scanned<T: Send + 'static>(
        &self,
        metadata: CallMetadata,
        range: RangeRequest,
        of_found: fn(Option<pb::ResponseHeader>, RangeResponse) -> T,
        of_scan: fn(Option<pb::ResponseHeader>, Scan, HeldView) -> T,
    ) -> Result<(T, Values), Status> {
        let headers = self.headers;
        let of_reply = move |reply: Reply| {
            let Reply { revision, term, response } = reply.to::<RangeRequest>();
            of_found(headers.at(revision, term), response)
        };
        let read = match self
            .handle_for(&metadata)
            .ask_by(&metadata.proof, range.into_request(), metadata.require_leader)
            .await
        {
            Answer::Done(reply) => return Ok((reply.map(of_reply).map_err(status)?, Values::default())),
            Answer::Read(read) => read,
        };
        let values = read.view.values().clone();
        if let Some(reply) = self.member.evaluate_here(&read) {
            return Ok((reply.map(of_reply).map_err(status)?, values));
        }
        let read = Box::pin(self.member.provide(read)).await.map_err(status)?;
        let held = self.member.metrics().views.hold();
        let answer = self.member.evaluate_elsewhere(read, move |read| {
            if let ReadQuery::Range(range) = &read.query
                && let Some(scan) = read.view.scan(range)?
            {
                return Ok(of_scan(headers.at(read.view.revision(), read.term), scan, held));
            }
            read.evaluate().map(of_reply)
        });
        Ok((answer.await.map_err(status)?, values))
    }

    /// Answers a Put.
    ///
    /// # Errors
    /// As etcd: codes and texts are `wire::error`'s.
    pub async fn put(
        &self,
        metadata: &MetadataMap,
        request: pb::PutRequest,
    ) -> Result<pb::PutResponse, Status> {
        let metadata = self.call_metadata(metadata)?;
        let put = kv::put_request(request).map_err(status)?;
        let Reply { revision, term, response } = self.call(metadata, put).await?;
        Ok(kv::put_response(self.header(revision, term), response))
    }

    /// Answers a Txn with what `encode` makes of the answer: where that is large it was found by the readers, and is
    /// encoded there too.
    ///
    /// # Errors
    /// As etcd: codes and texts are `wire::error`'s.
    pub async fn txn<T: Send + 'static>(
        &self,
        metadata: &MetadataMap,
        request: EncodedTxn,
        encode: fn(pb::TxnResponse) -> T,
    ) -> Result<T, Status> {
        let metadata = self.read_metadata(metadata, true)?;
        let ops_max = self.config.txn_ops_max;
        let txn = txn::txn_request(request, ops_max).and_then(|txn| check(txn, ops_max)).map_err(status)?;
        if !is_serializable(&txn) {
            self.refuse_at_learner()?;
        }
        let headers = self.headers;
        let reply = match self
            .handle_for(&metadata)
            .ask_by(&metadata.proof, txn.into_request(), metadata.require_leader)
            .await
        {
            Answer::Done(reply) => reply,
            Answer::Read(read) => match Box::pin(self.member.evaluate(read)).await {
                Ok((reply, true)) => {
                    let encoded = self.member.elsewhere(move || encode(txn_answer(headers, reply)));
                    return encoded.await.map_err(status);
                }
                evaluated => evaluated.map(|(reply, _)| reply),
            },
        };
        reply.map(|reply| encode(txn_answer(headers, reply))).map_err(status)
    }
}

fn txn_answer(headers: Headers, reply: Reply) -> pb::TxnResponse {
    let Reply { revision, term, response } = reply.to::<Txn>();
    txn::txn_response(headers.at(revision, term), response)
}

/// The next chunk, and what is left. One that looks at keys is made on a reader's thread; nothing is done ahead of a client
/// that does not read.
async fn next_chunk(
    member: MemberHandle,
    loader: Loader,
    mut chunks: RangeChunks,
) -> Result<(Option<pb::RangeStreamResponse>, RangeChunks), RequestError> {
    let (mut chunk, chunks) = match chunks.looks_at_keys() {
        true => member.elsewhere(move || (chunks.next_chunk(), chunks)).await?,
        false => (chunks.next_chunk(), chunks),
    };
    if let Some(response) = chunk.as_mut().and_then(|chunk| chunk.range_response.as_mut()) {
        let records = response.kvs.iter_mut().filter_map(KeyValue::valued_record);
        loader.load(records.collect()).await.map_err(load_failed)?;
    }
    Ok((chunk, chunks))
}

#[tonic::async_trait]
impl pb::kv_server::Kv for Service {
    type RangeStreamStream = Pin<Box<dyn Stream<Item = Result<pb::RangeStreamResponse, Status>> + Send>>;

    async fn range(&self, request: Request<pb::RangeRequest>) -> Result<Response<pb::RangeResponse>, Status> {
        let metadata = self.range_metadata(request.metadata(), request.get_ref())?;
        let range = kv::range_request(request.into_inner()).map_err(status)?;
        let Reply { revision, term, response } = self.call(metadata, range).await?;
        Ok(Response::new(kv::range_response(self.header(revision, term), response)))
    }

    async fn range_stream(
        &self,
        request: Request<pb::RangeRequest>,
    ) -> Result<Response<Self::RangeStreamStream>, Status> {
        let metadata = self.read_metadata(request.metadata(), request.get_ref().serializable)?;
        let range = kv::range_stream_request(request.into_inner())?;
        let (chunks, values) =
            self.found_or_scanned(metadata, range, RangeChunks::of_found, RangeChunks::of_scan).await?;
        let (member, loader) = (self.member.clone(), self.member.loader(&values, u64::MAX));
        Ok(Response::new(Box::pin(stream::unfold(Some(chunks), move |chunks| {
            let (member, loader) = (member.clone(), loader.clone());
            async move {
                match next_chunk(member, loader, chunks?).await {
                    Ok((chunk, chunks)) => Some((Ok(chunk?), Some(chunks))),
                    Err(refusal) => Some((Err(status(refusal)), None)),
                }
            }
        }))))
    }

    async fn put(&self, request: Request<pb::PutRequest>) -> Result<Response<pb::PutResponse>, Status> {
        let (metadata, _, request) = request.into_parts();
        Service::put(self, &metadata, request).await.map(Response::new)
    }

    async fn delete_range(
        &self,
        request: Request<pb::DeleteRangeRequest>,
    ) -> Result<Response<pb::DeleteRangeResponse>, Status> {
        let metadata = self.call_metadata(request.metadata())?;
        let delete = kv::delete_range_request(request.into_inner()).map_err(status)?;
        let Reply { revision, term, response } = self.call(metadata, delete).await?;
        Ok(Response::new(kv::delete_range_response(self.header(revision, term), response)))
    }

    async fn txn(&self, request: Request<EncodedTxn>) -> Result<Response<pb::TxnResponse>, Status> {
        let (metadata, _, request) = request.into_parts();
        Service::txn(self, &metadata, request, Response::new).await
    }

    async fn compact(
        &self,
        request: Request<pb::CompactionRequest>,
    ) -> Result<Response<pb::CompactionResponse>, Status> {
        let metadata = self.call_metadata(request.metadata())?;
        let compact = kv::compact_request(request.into_inner());
        let Reply { revision, term, response: () } = self.call(metadata, compact).await?;
        Ok(Response::new(pb::CompactionResponse { header: self.header(revision, term) }))
    }
}
