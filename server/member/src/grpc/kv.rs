//! The KV service. The handlers of the most frequent RPCs (Range, Put, Txn) take only metadata and messages, so a
//! server can call them without going through tonic.

use super::{CallMetadata, Service};
use crate::handle::MemberHandle;
use crate::pb;
use crate::reads::{Purpose, RangeAnswer, RangeChunks, RangeEncoding, Source};
use crate::replies::Answer;
use crate::wire::error::status;
use crate::wire::{EncodedTxn, Headers, kv, txn};
use detcd_engine::request::{Call, RangeRequest, Reply, RequestError, Txn};
use detcd_engine::txn::{check, is_serializable};
use futures_util::stream;
use std::pin::Pin;
use tokio_stream::Stream;
use tonic::metadata::MetadataMap;
use tonic::{Request, Response, Status};

impl Service {
    /// Answers a Range, for every transport. A large response is found and loaded as `RangeAnswer::into_pieces` is polled.
    ///
    /// # Errors
    /// As etcd: codes and texts are `wire::error`'s.
    #[doc(hidden)]
    pub async fn range_answer(
        &self,
        metadata: &MetadataMap,
        request: pb::RangeRequest,
    ) -> Result<RangeAnswer, Status> {
        // A learner serves serializable reads, as in etcd.
        let metadata = match request.serializable {
            true => self.call_metadata_at_any(metadata)?,
            false => self.call_metadata(metadata)?,
        };
        let range = kv::range_request(request).map_err(status)?;
        let (mut answer, source) = self.find::<RangeAnswer>(metadata, range).await.map_err(status)?;
        answer.load_from(source).await.map_err(status)?;
        Ok(answer)
    }

    async fn find<T: RangeEncoding>(
        &self,
        metadata: CallMetadata,
        range: RangeRequest,
    ) -> Result<(T, Source), RequestError> {
        let member = self.handle_for(&metadata);
        match member.ask_by(&metadata.proof, range.into_request(), metadata.require_leader).await {
            Answer::Read(read) => member.evaluator().range(read, self.headers).await,
            Answer::Done(reply) => {
                Err(reply.expect_err("the engine answers a Range with a view or an error"))
            }
        }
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
            Answer::Read(read) => match Box::pin(self.member.evaluator().reply(read)).await {
                Ok(large) if large.is_large => {
                    let encoded = self.member.elsewhere(move || encode(txn_answer(headers, large.reply)));
                    return encoded.await.map_err(status);
                }
                evaluated => evaluated.map(|small| small.reply),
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
    source: Source,
    mut chunks: RangeChunks,
) -> Result<(Option<pb::RangeStreamResponse>, RangeChunks), RequestError> {
    let (mut chunk, chunks) = match chunks.looks_at_keys() {
        true => member.elsewhere(move || (chunks.next_chunk(), chunks)).await?,
        false => (chunks.next_chunk(), chunks),
    };
    if let Some(response) = chunk.as_mut().and_then(|chunk| chunk.range_response.as_mut()) {
        source.load(response.kvs.as_mut_slice(), Purpose::STREAM).await?;
    }
    Ok((chunk, chunks))
}

#[tonic::async_trait]
impl pb::kv_server::Kv for Service {
    type RangeStreamStream = Pin<Box<dyn Stream<Item = Result<pb::RangeStreamResponse, Status>> + Send>>;

    /// tonic needs the whole message, so this has a memory limit. detcd's own servers send `range_answer` in pieces.
    async fn range(&self, request: Request<pb::RangeRequest>) -> Result<Response<pb::RangeResponse>, Status> {
        let (metadata, _, request) = request.into_parts();
        let answer = self.range_answer(&metadata, request).await?;
        answer.admit_whole().map_err(status)?;
        answer.into_message().await.map(Response::new).map_err(status)
    }

    async fn range_stream(
        &self,
        request: Request<pb::RangeRequest>,
    ) -> Result<Response<Self::RangeStreamStream>, Status> {
        let metadata = self.read_metadata(request.metadata(), request.get_ref().serializable)?;
        let range = kv::range_stream_request(request.into_inner())?;
        let (chunks, source) = self.find::<RangeChunks>(metadata, range).await.map_err(status)?;
        let member = self.member.clone();
        Ok(Response::new(Box::pin(stream::unfold(Some(chunks), move |chunks| {
            let (member, source) = (member.clone(), source.clone());
            async move {
                match next_chunk(member, source, chunks?).await {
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
