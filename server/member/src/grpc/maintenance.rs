//! The Maintenance service.

use super::Service;
use super::backup::Backup;
use crate::clock::Stopwatch;
use crate::handle::Origin;
use crate::pb;
use crate::readers::KEYS_PER_STEP;
use crate::reads::{Holdings, Items, revocable};
use crate::wire::error::status;
use crate::wire::maintenance;
use detcd_engine::etcd_file::{FileHash, HashKv, KvHash};
use detcd_engine::ids::MemberId;
use detcd_engine::mvcc::View;
use detcd_engine::request::{AlarmKind, AlarmRequest, MoveLeader, Reply, RequestError};
use futures_util::stream;
use std::pin::Pin;
use std::sync::Arc;
use tokio_stream::Stream;
use tonic::{Request, Response, Status};

const DEGRADED: &str = "degraded: writes depend on the witness";

impl Service {
    async fn hash_of(&self, view: View, revision: i64) -> Result<KvHash, RequestError> {
        let (began, _held) = (Stopwatch::start(), self.member.metrics().views.hold());
        let hash = self.member.run_on_reader(move || HashKv::begin(&view, revision)).await??;
        let (hash, _) = self.member.run_steps_on_readers(hash, |hash| hash.go_on(KEYS_PER_STEP)).await?;
        self.member.metrics().requests.hashed(began.elapsed());
        Ok(hash)
    }
}

#[tonic::async_trait]
impl pb::maintenance_server::Maintenance for Service {
    type SnapshotStream = Pin<Box<dyn Stream<Item = Result<pb::SnapshotResponse, Status>> + Send>>;

    async fn alarm(&self, request: Request<pb::AlarmRequest>) -> Result<Response<pb::AlarmResponse>, Status> {
        let metadata = self.call_metadata(request.metadata())?;
        let request = request.into_inner();
        let is_read = request.action == i32::from(pb::alarm_request::AlarmAction::Get);
        let Some(asked) = maintenance::alarm_request(request).map_err(status)? else {
            // No alarm can match the request, so it bypasses the engine.
            if is_read {
                self.any_user(metadata).await?
            } else {
                self.administrator(metadata).await?
            }
            let now = self.member.status();
            let header = self.header(now.revision, now.term);
            return Ok(Response::new(maintenance::alarm_response(header, Vec::new())));
        };
        let Reply { revision, term, mut response } = self.call(metadata, asked).await?;
        if matches!(asked, AlarmRequest::List(None | Some(AlarmKind::NoSpace))) {
            self.member.add_disk_alarm(&mut response);
        }
        let response = maintenance::alarm_response(self.header(revision, term), response);
        // etcd commits this request through Raft, so `endpoint health` assumes that writes work if the list
        // is empty. Fail if they do not.
        if is_read && response.alarms.is_empty() && self.member.health().are_writes_blocked() {
            return Err(status(RequestError::Timeout));
        }
        Ok(Response::new(response))
    }

    async fn status(
        &self,
        request: Request<pb::StatusRequest>,
    ) -> Result<Response<pb::StatusResponse>, Status> {
        let metadata = self.call_metadata_without_data(request.metadata())?;
        self.any_user(metadata).await?;
        let mut now = self.member.status();
        self.member.add_disk_alarm(&mut now.alarms);
        let header = self.header(now.revision, now.term);
        let mut response = maintenance::status_response(header, now);
        response.errors.extend(self.member.health().is_degraded.then(|| DEGRADED.to_owned()));
        Ok(Response::new(response))
    }

    async fn hash_kv(
        &self,
        request: Request<pb::HashKvRequest>,
    ) -> Result<Response<pb::HashKvResponse>, Status> {
        let metadata = self.call_metadata(request.metadata())?;
        self.administrator(metadata).await?;
        let view = self.member.state().await.map_err(status)?.store().clone();
        let header = self.header(view.revision(), self.member.status().term);
        let revision = request.into_inner().revision;
        let hash = match self.member.compaction_hashes.of(revision, view.clone()).await {
            Some(remembered) => remembered,
            None => self.hash_of(view, revision).await.map_err(status)?,
        };
        Ok(Response::new(maintenance::hash_kv_response(header, hash)))
    }

    async fn hash(&self, request: Request<pb::HashRequest>) -> Result<Response<pb::HashResponse>, Status> {
        let metadata = self.call_metadata(request.metadata())?;
        self.administrator(metadata).await?;
        let state = self.member.state().await.map_err(status)?;
        let header = self.header(state.store().revision(), self.member.status().term);
        let (began, _held) = (Stopwatch::start(), self.member.metrics().views.hold());
        let hashed =
            self.member.run_steps_on_readers(FileHash::begin(state), |hash| hash.go_on(KEYS_PER_STEP));
        let (hash, _) = hashed.await.map_err(status)?;
        self.member.metrics().requests.hashed_all(began.elapsed());
        Ok(Response::new(pb::HashResponse { header, hash }))
    }

    async fn snapshot(
        &self,
        request: Request<pb::SnapshotRequest>,
    ) -> Result<Response<Self::SnapshotStream>, Status> {
        let metadata = self.call_metadata_allowing_learner(request.metadata())?;
        // Count only application snapshots as backups. An archiver reports its own backups, and a migration's
        // snapshot is not one.
        let diagnostics =
            (metadata.origin == Origin::Application).then(|| Arc::clone(&self.member.diagnostics));
        self.administrator(metadata).await?;
        let backup = Backup::begin(self.member.clone()).await.map_err(status)?;
        let (began, requests) = (Stopwatch::start(), Arc::clone(&self.member.metrics().requests));
        let messages = stream::unfold(Some(backup), move |backup| {
            let (requests, diagnostics) = (Arc::clone(&requests), diagnostics.clone());
            async move {
                let mut backup = backup?;
                match backup.next_message().await {
                    Ok(Some(message)) => Some((Ok(message), Some(backup))),
                    Ok(None) => {
                        requests.backed_up(began.elapsed());
                        if let Some(diagnostics) = diagnostics {
                            diagnostics.backed_up(0);
                        }
                        None
                    }
                    Err(refusal) => Some((Err(refusal.into()), None)),
                }
            }
        });
        Ok(Response::new(revocable(
            &self.member.store,
            Box::pin(messages),
            Items::Messages,
            Holdings::default(),
        )))
    }

    async fn defragment(
        &self,
        request: Request<pb::DefragmentRequest>,
    ) -> Result<Response<pb::DefragmentResponse>, Status> {
        let metadata = self.call_metadata_allowing_learner(request.metadata())?;
        self.administrator(metadata).await?;
        let now = self.member.status();
        tracing::info!(
            bytes = now.state_bytes,
            bytes_being_given_back = now.forgotten_bytes,
            "defragmentation requested: trimming the WAL; compaction frees memory automatically"
        );
        self.member.renew_files(1);
        Ok(Response::new(pb::DefragmentResponse { header: None }))
    }

    async fn move_leader(
        &self,
        request: Request<pb::MoveLeaderRequest>,
    ) -> Result<Response<pb::MoveLeaderResponse>, Status> {
        let metadata = self.call_metadata(request.metadata())?;
        let to = MoveLeader(MemberId(request.into_inner().target_id));
        self.call(metadata, to).await?;
        Ok(Response::new(pb::MoveLeaderResponse { header: None }))
    }

    async fn downgrade(
        &self,
        request: Request<pb::DowngradeRequest>,
    ) -> Result<Response<pb::DowngradeResponse>, Status> {
        let metadata = self.call_metadata(request.metadata())?;
        let asked = match maintenance::downgrade_request(request.get_ref()) {
            Ok(asked) => asked,
            // Authorize first, so that an unauthorized caller does not see validation errors.
            Err(refusal) => {
                self.administrator(metadata).await?;
                return Err(status(refusal));
            }
        };
        let Reply { revision, term, response } = self.call(metadata, asked).await?;
        Ok(Response::new(maintenance::downgrade_response(self.header(revision, term), response)))
    }
}
