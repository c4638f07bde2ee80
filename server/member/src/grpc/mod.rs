//! The gRPC services: decode a request, pass it to the member, await the result and encode it. They contain no request
//! semantics.
//!
//! The same source compiles against tonic and the simulated tonic, so it uses only what both provide. Listeners,
//! limits, health checks and reflection are outside this crate.

mod auth;
mod backup;
mod call_metadata;
mod cluster;
mod election;
mod kv;
mod lease;
mod lock;
mod maintenance;
mod operations;
mod renewals;
mod watch;

pub use crate::released::grpc::*;
pub use backup::Backup;
#[doc(hidden)]
pub use {crate::reads::Outgoing, lease::KeepAliveStream};

use crate::handle::{MemberHandle, Origin};
use crate::observation::activity::Activity;
use crate::pb;
use crate::recipes::Refusal;
use crate::wire::{self, Headers};
use call_metadata::CallMetadata;
use detcd_engine::request::{Call, Caller, IsSomebody, MayAdminister, Reply, RequestError};
use std::sync::Arc;
use tonic::Status;
use tonic::metadata::MetadataMap;

pub use crate::peer::certificates::CERTIFICATE_NAME;

/// Metadata of the calls of `detcd migrate`, `verify` and `backup`, which release no lease of the standby.
#[doc(hidden)]
pub const MIGRATION: &str = "detcd-migration";
/// Its value in the calls that replay revisions on a shadow.
#[doc(hidden)]
pub const REPLAY: &str = "replay";

/// What the services are told once.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ServiceConfig {
    /// `--max-txn-ops`.
    pub txn_ops_max: usize,
    /// `--learner-serves-reads`.
    pub learner_serves_reads: bool,
}

/// All of a member's services: `pb::kv_server::KvServer::new(service.clone())` and its like make them ready to be
/// added to a server of either world. The two worlds' wrappers have different parameters, so none is named here.
#[derive(Clone, Debug)]
pub struct Service {
    member: MemberHandle,
    member_for_migration: Arc<MemberHandle>,
    member_for_replay: Arc<MemberHandle>,
    headers: Headers,
    config: ServiceConfig,
}

/// The services of this member.
pub fn service(member: MemberHandle, config: impl Into<ServiceConfig>) -> Service {
    let headers = Headers { cluster: member.cluster_id(), member: member.member_id() };
    let (member_for_migration, member_for_replay) =
        (member.for_migration().into(), member.for_replay().into());
    Service { member, member_for_migration, member_for_replay, headers, config: config.into() }
}

/// A recipe's refusal, as etcd sends it: its recipes are a client of its own, whose errors carry no code. Where the
/// member cannot serve, the code says so all the same: clients turn to another member.
fn refused(refusal: Refusal) -> Status {
    match refusal {
        Refusal::Request(error @ (RequestError::Stopped | RequestError::NoLeader)) => {
            wire::error::status(error)
        }
        refusal => Status::unknown(refusal.to_string()),
    }
}

impl Service {
    /// The member that it serves.
    #[doc(hidden)]
    pub fn member(&self) -> &MemberHandle {
        &self.member
    }

    #[doc(hidden)]
    pub fn activity(&self) -> &Arc<Activity> {
        &self.member.diagnostics.activity
    }

    /// The user whose credentials are in a call's metadata, for logs. `None` if auth is off or they are invalid.
    pub fn user_name(&self, metadata: &MetadataMap) -> Option<String> {
        let proof = call_metadata::read(metadata).ok()?.proof;
        match self.member.callers.caller(&proof, &self.member.status()) {
            Ok(Caller::User(identity)) => Some(identity.name),
            _ => None,
        }
    }

    /// Reads a call's metadata. A learner refuses the call: what it answers comes by `call_metadata_at_any`.
    fn call_metadata(&self, metadata: &MetadataMap) -> Result<CallMetadata, Status> {
        self.refuse_at_learner()?;
        self.call_metadata_at_any(metadata)
    }

    /// Likewise, of a call that reads. Where it takes what this member has, however old that is, a learner answers it if its
    /// operator wants that.
    fn read_metadata(&self, metadata: &MetadataMap, is_serializable: bool) -> Result<CallMetadata, Status> {
        if is_serializable && self.config.learner_serves_reads {
            self.call_metadata_at_any(metadata)
        } else {
            self.call_metadata(metadata)
        }
    }

    fn refuse_at_learner(&self) -> Result<(), Status> {
        if self.member.is_learner() {
            return Err(wire::error::status(RequestError::NotSupportedForLearner));
        }
        Ok(())
    }

    /// For a call that learners serve too. A witness returns a learner's error, after which etcd's client tries another endpoint.
    fn call_metadata_at_any(&self, metadata: &MetadataMap) -> Result<CallMetadata, Status> {
        if self.member.me.is_witness() {
            return Err(wire::error::status(RequestError::NotSupportedForLearner));
        }
        self.call_metadata_without_data(metadata)
    }

    /// For a call that a witness serves too. With `hasleader: true`, it fails at once if this member knows no leader.
    fn call_metadata_without_data(&self, metadata: &MetadataMap) -> Result<CallMetadata, Status> {
        let metadata = call_metadata::read(metadata).map_err(wire::error::status)?;
        if metadata.require_leader && self.member.status().leader.is_none() {
            return Err(wire::error::status(RequestError::NoLeader));
        }
        Ok(metadata)
    }

    /// The handle that takes a call's requests.
    fn handle_for(&self, metadata: &CallMetadata) -> &MemberHandle {
        match metadata.origin {
            Origin::Application => &self.member,
            Origin::Tool => &self.member_for_migration,
            Origin::Replay => &self.member_for_replay,
        }
    }

    /// The member, asked on behalf of a caller.
    fn member_for(&self, metadata: &MetadataMap) -> Result<MemberHandle, Status> {
        Ok(self.member.on_behalf_of(self.call_metadata(metadata)?.proof))
    }

    /// One unary request: the caller's metadata has been looked at, the request is well formed.
    async fn call<C: Call>(&self, metadata: CallMetadata, call: C) -> Result<Reply<C::Response>, Status> {
        let member = self.handle_for(&metadata);
        let reply = member.request_by(&metadata.proof, call.into_request(), metadata.require_leader).await;
        Ok(reply?.to::<C>())
    }

    /// For what the engine is not asked: only administrators may.
    async fn administrator(&self, metadata: CallMetadata) -> Result<(), Status> {
        if !self.member.status().auth_enabled {
            return Ok(());
        }
        self.call(metadata, MayAdminister).await.map(drop)
    }

    /// Likewise: every user may.
    async fn somebody(&self, metadata: CallMetadata) -> Result<(), Status> {
        if !self.member.status().auth_enabled {
            return Ok(());
        }
        self.call(metadata, IsSomebody).await.map(drop)
    }

    /// The header of an answer.
    fn header(&self, revision: i64, term: u64) -> Option<pb::ResponseHeader> {
        self.headers.at(revision, term)
    }
}
