//! The KV service. The handlers of the most frequent RPCs (Range, Put, DeleteRange, Txn) take only metadata
//! and messages, so a server can call them without going through tonic.

use super::{CallMetadata, Service};
use crate::handle::MemberHandle;
use crate::pb;
use crate::reads::{
    Items, MaybeLoaded, Outgoing, RangeChunks, RangeEncoding, ReadError, Source, StreamedResponse, Unloaded,
    is_quick_to_lay_out, is_small, revocable,
};
use crate::replies::Completion;
use crate::wire::error::status;
use crate::wire::{EncodedTxn, kv, txn};
use detcd_engine::request::{Call, RangeRequest, Reply};
use detcd_engine::txn::{check, is_serializable};
use futures_util::TryStreamExt;
use futures_util::stream::{self, BoxStream};
use std::pin::Pin;
use tokio_stream::Stream;
use tonic::metadata::MetadataMap;
use tonic::{Request, Response, Status};

impl Service {
    /// Handles a Range on any transport. A large response is evaluated and loaded as
    /// `StreamedResponse::into_pieces` is polled.
    ///
    /// # Errors
    /// Returns etcd's status codes and messages; see `wire::error`.
    #[doc(hidden)]
    pub async fn range_answer(
        &self,
        metadata: &MetadataMap,
        request: pb::RangeRequest,
    ) -> Result<StreamedResponse, Status> {
        // A learner serves serializable reads, as in etcd.
        let metadata = match request.serializable {
            true => self.call_metadata_allowing_learner(metadata)?,
            false => self.call_metadata(metadata)?,
        };
        let range = kv::range_request(request).map_err(status)?;
        let (mut answer, source) = self.find::<StreamedResponse>(metadata, range).await?;
        answer.load_from(source).await?;
        Ok(answer)
    }

    /// Handles a RangeStream on any transport. Each item is one `RangeStreamResponse`.
    ///
    /// # Errors
    /// Returns etcd's status codes and messages; see `wire::error`.
    #[doc(hidden)]
    pub async fn range_stream_answers(
        &self,
        metadata: &MetadataMap,
        request: pb::RangeRequest,
    ) -> Result<BoxStream<'static, Result<StreamedResponse, Status>>, Status> {
        let metadata = self.read_metadata(metadata, request.serializable)?;
        let range = kv::range_stream_request(request)?;
        let (chunks, source) = self.find::<RangeChunks>(metadata, range).await?;
        let source = source.for_messages();
        let (member, holdings, open) = (self.member.clone(), source.stream_holdings(), source.open_stream());
        let chunks = stream::try_unfold(chunks, move |chunks| {
            let _counted_until_dropped = &open;
            next_chunk(member.clone(), source.clone(), chunks)
        });
        Ok(revocable(&self.member.store, Box::pin(chunks.err_into()), Items::Messages, holdings))
    }

    async fn find<T: RangeEncoding>(
        &self,
        metadata: CallMetadata,
        range: RangeRequest,
    ) -> Result<(T, Source), ReadError> {
        let member = self.handle_for(&metadata);
        match member.submit_as(&metadata.proof, range.into_request(), metadata.require_leader).await {
            Completion::Read(read) => member.evaluator().range(read, self.headers).await,
            Completion::Done(Err(error)) => Err(error.into()),
            Completion::Done(Ok(_)) | Completion::Unloaded(_) => {
                unreachable!("the engine answers a Range with a view or an error")
            }
        }
    }

    /// Handles a Put.
    ///
    /// # Errors
    /// Returns etcd's status codes and messages; see `wire::error`.
    pub async fn put(
        &self,
        metadata: &MetadataMap,
        request: pb::PutRequest,
    ) -> Result<pb::PutResponse, Status> {
        self.put_answer(metadata, request).await?.into_message().await
    }

    /// Handles a Put on any transport.
    ///
    /// # Errors
    /// Returns etcd's status codes and messages; see `wire::error`.
    #[doc(hidden)]
    pub async fn put_answer(
        &self,
        metadata: &MetadataMap,
        request: pb::PutRequest,
    ) -> Result<Outgoing<pb::PutResponse>, Status> {
        let metadata = self.call_metadata(metadata)?;
        let put = kv::put_request(request).map_err(status)?;
        Ok(self.call_outgoing(metadata, put, kv::put_response).await?)
    }

    /// Handles a DeleteRange on any transport.
    ///
    /// # Errors
    /// Returns etcd's status codes and messages; see `wire::error`.
    #[doc(hidden)]
    pub async fn delete_range_answer(
        &self,
        metadata: &MetadataMap,
        request: pb::DeleteRangeRequest,
    ) -> Result<Outgoing<pb::DeleteRangeResponse>, Status> {
        let metadata = self.call_metadata(metadata)?;
        let delete = kv::delete_range_request(request).map_err(status)?;
        Ok(self.call_outgoing(metadata, delete, kv::delete_range_response).await?)
    }

    /// Handles a Txn on any transport.
    ///
    /// # Errors
    /// Returns etcd's status codes and messages; see `wire::error`.
    #[doc(hidden)]
    pub async fn txn_answer(
        &self,
        metadata: &MetadataMap,
        request: EncodedTxn,
    ) -> Result<Outgoing<pb::TxnResponse>, Status> {
        let metadata = self.read_metadata(metadata, true)?;
        let ops_max = self.config.txn_ops_max;
        let txn = txn::txn_request(request, ops_max).and_then(|txn| check(txn, ops_max)).map_err(status)?;
        if !is_serializable(&txn) {
            self.reject_on_learner()?;
        }
        Ok(self.call_outgoing(metadata, txn, txn::txn_response).await?)
    }

    /// Like `call`, but streams a large response. `convert` builds the message for a small one.
    async fn call_outgoing<C: Call, M>(
        &self,
        metadata: CallMetadata,
        call: C,
        convert: fn(Option<pb::ResponseHeader>, C::Response) -> M,
    ) -> Result<Outgoing<M>, ReadError> {
        let member = self.handle_for(&metadata);
        let reply =
            match member.dispatch_as(&metadata.proof, call.into_request(), metadata.require_leader).await? {
                Ok(reply) => reply,
                Err(read) => {
                    let response = Box::pin(member.evaluator().txn(read, self.headers)).await?;
                    return Ok(Outgoing::Streamed(Box::new(response)));
                }
            };
        match reply {
            MaybeLoaded::Unloaded(large) if !is_small(&large.item.response) => {
                Ok(Outgoing::Streamed(Box::new(Box::pin(self.stream(*large)).await?)))
            }
            small => {
                let Reply { revision, term, response } = small.load().await?.to::<C>();
                Ok(Outgoing::Whole(convert(self.header(revision, term), response)))
            }
        }
    }

    async fn stream(
        &self,
        Unloaded { item, source }: Unloaded<Reply>,
    ) -> Result<StreamedResponse, ReadError> {
        let header = self.header(item.revision, item.term);
        let is_quick = is_quick_to_lay_out(&item.response);
        let lay_out = move || StreamedResponse::of_reply(header, item.response);
        let measured = if is_quick { Ok(lay_out()) } else { self.member.run_on_reader(lay_out).await };
        let mut response = measured.map_err(|error| source.reported(error.into()))?;
        response.load_from(source).await?;
        Ok(response)
    }
}

/// Returns the next chunk and the remaining ones. A chunk that scans keys is built on a reader thread.
/// Nothing is computed ahead of the client.
async fn next_chunk(
    member: MemberHandle,
    source: Source,
    mut chunks: RangeChunks,
) -> Result<Option<(StreamedResponse, RangeChunks)>, ReadError> {
    let size_bytes = source.share_bytes();
    let (chunk, chunks) = match chunks.looks_at_keys() {
        true => member.run_on_reader(move || (chunks.next_streamed(size_bytes), chunks)).await?,
        false => (chunks.next_streamed(size_bytes), chunks),
    };
    let Some(mut chunk) = chunk else { return Ok(None) };
    chunk.load_from(source).await?;
    Ok(Some((chunk, chunks)))
}

#[tonic::async_trait]
impl pb::kv_server::Kv for Service {
    type RangeStreamStream = Pin<Box<dyn Stream<Item = Result<pb::RangeStreamResponse, Status>> + Send>>;

    /// Builds the whole response in memory, subject to a size limit, because tonic cannot send a message
    /// incrementally. detcd's own servers call `range_answer` and send its result in chunks.
    async fn range(&self, request: Request<pb::RangeRequest>) -> Result<Response<pb::RangeResponse>, Status> {
        let (metadata, _, request) = request.into_parts();
        let answer = self.range_answer(&metadata, request).await?;
        Outgoing::Streamed(Box::new(answer)).into_admitted_message().await.map(Response::new)
    }

    async fn range_stream(
        &self,
        request: Request<pb::RangeRequest>,
    ) -> Result<Response<Self::RangeStreamStream>, Status> {
        let (metadata, _, request) = request.into_parts();
        let chunks = self.range_stream_answers(&metadata, request).await?;
        Ok(Response::new(Box::pin(
            chunks.and_then(|chunk| Outgoing::Streamed(Box::new(chunk)).into_message()),
        )))
    }

    async fn put(&self, request: Request<pb::PutRequest>) -> Result<Response<pb::PutResponse>, Status> {
        let (metadata, _, request) = request.into_parts();
        Service::put(self, &metadata, request).await.map(Response::new)
    }

    async fn delete_range(
        &self,
        request: Request<pb::DeleteRangeRequest>,
    ) -> Result<Response<pb::DeleteRangeResponse>, Status> {
        let (metadata, _, request) = request.into_parts();
        self.delete_range_answer(&metadata, request).await?.into_message().await.map(Response::new)
    }

    async fn txn(&self, request: Request<EncodedTxn>) -> Result<Response<pb::TxnResponse>, Status> {
        let (metadata, _, request) = request.into_parts();
        self.txn_answer(&metadata, request).await?.into_admitted_message().await.map(Response::new)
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
