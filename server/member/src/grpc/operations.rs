//! The Operations service, a detcd extension to etcd's API.

mod cutover;
mod members;
mod times;

use super::{CallMetadata, Service};
use crate::clock::unix_ms;
use crate::observation::activity::{RECORDINGS_MAX, ROWS_MAX};
use crate::observation::doctor;
use crate::observation::key_scan::history::HistoryScan;
use crate::observation::key_scan::usage::UsageScan;
use crate::pb::detcdpb::operations_server::Operations;
use crate::pb::detcdpb::{
    AddWitnessRequest, AddWitnessResponse, BucketEntry, DiagnoseRequest, DiagnoseResponse, GateRequest,
    GateResponse, HistoryRequest, HistoryResponse, HoldAddressesRequest, HoldAddressesResponse, KeyVersion,
    LaggingWatcher, ListRequest, ListResponse, ReplaceMemberRequest, ReplaceMemberResponse,
    RevisionAtRequest, RevisionAtResponse, RevisionHashes, SampleRequest, SampleResponse, TopRequest,
    TopResponse, UsageRequest, UsageResponse,
};
use crate::reads::{Purpose, Source};
use crate::storage::data_dir::fingerprint;
use crate::wire::error::status;
use bytes::Bytes;
use detcd_engine::etcd_file::Metadata;
use detcd_engine::key_range::KeyRange;
use detcd_engine::mvcc::RecordRef;
use detcd_engine::request::{RangeRequest, RequestError};
use futures_util::stream::{self, BoxStream, StreamExt};
use std::ops::RangeInclusive;
use tonic::{Request, Response, Status, Streaming};

const LIMITS: RangeInclusive<u32> = 1..=10_000;
const INTERVALS_MS: RangeInclusive<u32> = 100..=60_000;
const HISTORY_BYTES_MAX: usize = 16 << 20;

fn check_bounds(field: &str, value: u32, bounds: RangeInclusive<u32>) -> Result<(), Status> {
    if bounds.contains(&value) {
        return Ok(());
    }
    let (min, max) = bounds.into_inner();
    Err(Status::invalid_argument(format!("{field} must be between {min} and {max}, but is {value}")))
}

fn key_range(key: Bytes, range_end: Bytes) -> Result<KeyRange, Status> {
    if key.is_empty() { Err(status(RequestError::EmptyKey)) } else { Ok(KeyRange::parse(key, range_end)) }
}

fn key_version(record: &RecordRef, keys_only: bool) -> KeyVersion {
    KeyVersion {
        key: Bytes::copy_from_slice(record.key()),
        create_revision: record.create_revision(),
        mod_revision: record.mod_revision(),
        version: record.version(),
        value: if keys_only { Bytes::new() } else { Bytes::copy_from_slice(record.value()) },
        lease: record.lease().0,
    }
}

impl Service {
    /// Authorizes a linearizable read of `range`, and returns its revision.
    async fn read_barrier(&self, metadata: CallMetadata, range: KeyRange) -> Result<i64, Status> {
        Ok(self.call(metadata, RangeRequest { count_only: true, ..RangeRequest::of(range) }).await?.revision)
    }

    async fn record_interval(
        &self,
        metadata: CallMetadata,
        request: TopRequest,
    ) -> Result<TopResponse, Status> {
        self.administrator(metadata).await?;
        let recording = self.activity().start(request).ok_or_else(|| {
            Status::resource_exhausted(format!(
                "{RECORDINGS_MAX} Top calls are already running; end one of them"
            ))
        })?;
        let (clock, began) = (&self.member.clock, self.member.clock.now());
        tokio::select! {
            biased;
            () = self.member.stopped() => return Err(status(RequestError::Stopped)),
            () = clock.sleep_until(began.plus_ms(request.interval_ms.into())) => {}
        }
        let (response, elapsed_ms) = (recording.finish(), clock.now().ms_since(began));
        let watchers =
            self.member.lagging_watchers(ROWS_MAX).await.map_err(status)?.into_iter().map(|watcher| {
                let ((address, user), (key, range_end)) =
                    (self.activity().watch_client(watcher.stream), watcher.range.into_pair());
                let (revisions_behind, is_blocked) = (watcher.revisions_behind, watcher.is_blocked);
                LaggingWatcher {
                    address,
                    user,
                    watch_id: watcher.id.0,
                    key,
                    range_end,
                    revisions_behind,
                    is_blocked,
                }
            });
        Ok(TopResponse {
            member_id: self.member.member_id().0,
            elapsed_ms,
            watchers: watchers.collect(),
            ..response
        })
    }

    async fn take_sample(
        &self,
        metadata: CallMetadata,
        before: Metadata,
        past_revision: i64,
    ) -> Result<(SampleResponse, Metadata), Status> {
        self.administrator(metadata.clone()).await?;
        self.read_barrier(metadata, KeyRange::One(Bytes::from_static(b"\0"))).await?;
        let (state, cluster_id) = (self.member.state().await.map_err(status)?, self.member.cluster_id().0);
        let time_ms = unix_ms();
        let sample = move || {
            let after = Metadata::of(&state);
            let entries =
                after.changes_since(&before).into_iter().map(|((bucket, key), value)| BucketEntry {
                    bucket: bucket.into(),
                    key: key.into(),
                    is_deleted: value.is_none(),
                    value: value.unwrap_or_default().into(),
                });
            let fingerprints =
                state.members().values().filter_map(|member| member.incarnation).map(fingerprint);
            let hashes_at = |revision| {
                let bytes = |hash: u128| hash.to_le_bytes().to_vec().into();
                let (store_hash, live_hash) = state.hashes_at(revision)?;
                Some(RevisionHashes { store_hash: bytes(store_hash), live_hash: bytes(live_hash) })
            };
            let response = SampleResponse {
                cluster_id,
                fingerprints: fingerprints.collect(),
                revision: state.store().revision(),
                compacted_revision: state.store().compacted_revision(),
                store_hash: state.store_hash().to_le_bytes().to_vec().into(),
                entries: entries.collect(),
                time_ms,
                hashes: hashes_at(state.store().revision()),
                past_hashes: hashes_at(past_revision),
            };
            (response, after)
        };
        self.member.run_on_reader(sample).await.map_err(status)
    }
}

#[tonic::async_trait]
impl Operations for Service {
    type TopStream = BoxStream<'static, Result<TopResponse, Status>>;
    type SampleStream = BoxStream<'static, Result<SampleResponse, Status>>;
    type HoldAddressesStream = BoxStream<'static, Result<HoldAddressesResponse, Status>>;

    async fn gate(&self, request: Request<GateRequest>) -> Result<Response<GateResponse>, Status> {
        let metadata = self.call_metadata(request.metadata())?;
        self.read_or_set_gate(metadata, request.into_inner()).await.map(Response::new)
    }

    async fn hold_addresses(
        &self,
        request: Request<HoldAddressesRequest>,
    ) -> Result<Response<Self::HoldAddressesStream>, Status> {
        self.administrator(self.call_metadata(request.metadata())?).await?;
        Ok(Response::new(self.hold_addresses_for(request.get_ref().attempt)))
    }

    async fn add_witness(
        &self,
        request: Request<AddWitnessRequest>,
    ) -> Result<Response<AddWitnessResponse>, Status> {
        let (metadata, _, request) = request.into_parts();
        self.add_witness_at(&metadata, request).await.map(Response::new)
    }

    async fn replace_member(
        &self,
        request: Request<ReplaceMemberRequest>,
    ) -> Result<Response<ReplaceMemberResponse>, Status> {
        let (metadata, _, request) = request.into_parts();
        self.replace(&metadata, request).await.map(Response::new)
    }

    async fn diagnose(
        &self,
        request: Request<DiagnoseRequest>,
    ) -> Result<Response<DiagnoseResponse>, Status> {
        self.administrator(self.call_metadata_allowing_learner(request.metadata())?).await?;
        check_bounds("interval_ms", request.get_ref().interval_ms, doctor::INTERVALS_MS)?;
        tokio::select! {
            biased;
            () = self.member.stopped() => Err(status(RequestError::Stopped)),
            response = doctor::diagnose(&self.member, request.into_inner()) => response.map(Response::new).map_err(status),
        }
    }

    async fn revision_at(
        &self,
        request: Request<RevisionAtRequest>,
    ) -> Result<Response<RevisionAtResponse>, Status> {
        // Look up the revision before authorizing, because the age is relative to the request's arrival.
        let revision = self.revision_of_age(request.get_ref().age_ms);
        self.any_user(self.call_metadata_allowing_learner(request.metadata())?).await?;
        Ok(Response::new(RevisionAtResponse { revision: revision? }))
    }

    async fn usage(&self, request: Request<UsageRequest>) -> Result<Response<UsageResponse>, Status> {
        self.administrator(self.call_metadata_allowing_learner(request.metadata())?).await?;
        let request = request.into_inner();
        check_bounds("limit", request.limit, LIMITS)?;
        let (view, _held) =
            (self.member.state().await.map_err(status)?.store().clone(), self.member.metrics().views.hold());
        let scanned = self.member.run_steps_on_readers(UsageScan::new(view, request), UsageScan::step).await;
        Ok(Response::new(scanned.map_err(status)?.0))
    }

    async fn top(&self, request: Request<TopRequest>) -> Result<Response<Self::TopStream>, Status> {
        let (metadata, request) =
            (self.call_metadata_allowing_learner(request.metadata())?, request.into_inner());
        check_bounds("interval_ms", request.interval_ms, INTERVALS_MS)?;
        let responses = stream::try_unfold((self.clone(), metadata), move |(service, metadata)| async move {
            let response = service.record_interval(metadata.clone(), request).await?;
            Ok(Some((response, (service, metadata))))
        });
        Ok(Response::new(responses.boxed()))
    }

    async fn history(&self, request: Request<HistoryRequest>) -> Result<Response<HistoryResponse>, Status> {
        let metadata = self.call_metadata(request.metadata())?;
        let HistoryRequest { key, range_end, min_revision, max_revision, limit, keys_only } =
            request.into_inner();
        check_bounds("limit", limit, LIMITS)?;
        let range = key_range(key, range_end)?;
        // Cap the results at this revision. The view may be newer, but permission was checked only up to
        // here.
        let revision = self.read_barrier(metadata, range.clone()).await?;
        let revisions = min_revision..=if max_revision > 0 { max_revision.min(revision) } else { revision };
        let (view, _held) =
            (self.member.state().await.map_err(status)?.store().clone(), self.member.metrics().views.hold());
        let scan = HistoryScan::new(view.clone(), range, revisions, limit as usize + 1);
        let (mut records, _) =
            self.member.run_steps_on_readers(scan, HistoryScan::step).await.map_err(status)?;
        let mut size_bytes = 0;
        let fitting = records.iter().take(limit as usize).take_while(|record| {
            let fits = size_bytes < HISTORY_BYTES_MAX;
            size_bytes += record.key().len() + if keys_only { 0 } else { record.value_bytes() };
            fits
        });
        let count = fitting.count();
        let more = count < records.len();
        records.truncate(count);
        if !keys_only {
            let (source, response_bytes) =
                (Source::new(&self.member.store, view.values()), size_bytes as u64);
            source.load(records.as_mut_slice(), Purpose::Part { response_bytes }).await?;
        }
        let changes = records.iter().map(|record| key_version(record, keys_only)).collect();
        Ok(Response::new(HistoryResponse {
            revision,
            compacted_revision: view.compacted_revision(),
            changes,
            more,
            ages: self.ages_of(&records),
        }))
    }

    async fn list(&self, request: Request<ListRequest>) -> Result<Response<ListResponse>, Status> {
        let metadata = self.read_metadata(request.metadata(), request.get_ref().serializable)?;
        let ListRequest { key, range_end, limit, serializable } = request.into_inner();
        check_bounds("limit", limit, LIMITS)?;
        let range = RangeRequest::of(key_range(key, range_end)?);
        let found =
            self.call(metadata, RangeRequest { limit: limit.into(), serializable, keys_only: true, ..range });
        let found = found.await?.response;
        let kvs = found.kvs.iter().map(|record| key_version(record, true)).collect();
        Ok(Response::new(ListResponse { kvs, more: found.more, count: found.count as i64 }))
    }

    async fn sample(
        &self,
        request: Request<Streaming<SampleRequest>>,
    ) -> Result<Response<Self::SampleStream>, Status> {
        let metadata = self.call_metadata(request.metadata())?;
        self.administrator(metadata.clone()).await?;
        let open = (self.clone(), metadata, request.into_inner(), Metadata::default());
        let responses = stream::try_unfold(open, |(service, metadata, mut requests, before)| async move {
            let request = tokio::select! {
                biased;
                () = service.member.stopped() => return Err(status(RequestError::Stopped)),
                request = requests.message() => request?,
            };
            let Some(SampleRequest { is_full, backup_age_ms, interval_ms, past_revision }) = request else {
                return Ok(None);
            };
            if let Some(age_ms) = backup_age_ms {
                service.member.diagnostics.archived(age_ms, interval_ms);
            }
            let before = if is_full { Metadata::default() } else { before };
            let (response, after) = service.take_sample(metadata.clone(), before, past_revision).await?;
            Ok(Some((response, (service, metadata, requests, after))))
        });
        Ok(Response::new(responses.boxed()))
    }
}
