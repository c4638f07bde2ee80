//! The gRPC services: decode a request, pass it to the member, await the result and encode it. They contain
//! no request semantics.
//!
//! The same source compiles against tonic and the simulated tonic, so it uses only what both provide.
//! Listeners, limits, health checks and reflection are outside this crate.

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

/// The metadata key that marks calls from `detcd migrate`, `verify` and `backup`. These calls do not release
/// leases from standby.
#[doc(hidden)]
pub const MIGRATION: &str = "detcd-migration";
/// The value of `MIGRATION` in calls that replay etcd's revisions on a shadow cluster (a migration target).
#[doc(hidden)]
pub const REPLAY: &str = "replay";

/// The static configuration of the services.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ServiceConfig {
    /// `--max-txn-ops`.
    pub txn_ops_max: usize,
    /// `--learner-serves-reads`.
    pub learner_serves_reads: bool,
}

/// Implements all of a member's gRPC services. Wrap it with `pb::kv_server::KvServer::new(service.clone())`
/// and the like to add it to a real or simulated server. The wrappers are left to the caller, because their
/// parameters differ between real and simulated tonic.
#[derive(Clone, Debug)]
pub struct Service {
    member: MemberHandle,
    member_for_migration: Arc<MemberHandle>,
    member_for_replay: Arc<MemberHandle>,
    headers: Headers,
    config: ServiceConfig,
}

/// Creates the services for a member.
pub fn service(member: MemberHandle, config: impl Into<ServiceConfig>) -> Service {
    let headers = Headers { cluster: member.cluster_id(), member: member.member_id() };
    let (member_for_migration, member_for_replay) =
        (member.for_migration().into(), member.for_replay().into());
    Service { member, member_for_migration, member_for_replay, headers, config: config.into() }
}

/// Converts a recipe's error to a status. etcd's recipes use an internal client, so their errors have the
/// code `Unknown`. Errors that mean this member is unavailable keep their code, so that clients fail over.
fn refused(refusal: Refusal) -> Status {
    match refusal {
        Refusal::Request(error @ (RequestError::Stopped | RequestError::NoLeader)) => {
            wire::error::status(error)
        }
        refusal => Status::unknown(refusal.to_string()),
    }
}

impl Service {
    /// The member that these services belong to.
    #[doc(hidden)]
    pub fn member(&self) -> &MemberHandle {
        &self.member
    }

    #[doc(hidden)]
    pub fn activity(&self) -> &Arc<Activity> {
        &self.member.diagnostics.activity
    }

    /// The user whose credentials are in a call's metadata, for logs. `None` if auth is off or they are
    /// invalid.
    pub fn user_name(&self, metadata: &MetadataMap) -> Option<String> {
        let proof = call_metadata::read(metadata).ok()?.proof;
        match self.member.callers.caller(&proof, &self.member.status()) {
            Ok(Caller::User(identity)) => Some(identity.name),
            _ => None,
        }
    }

    /// Parses a call's metadata, and rejects the call on a learner. Calls that learners serve use
    /// `call_metadata_allowing_learner`.
    fn call_metadata(&self, metadata: &MetadataMap) -> Result<CallMetadata, Status> {
        self.reject_on_learner()?;
        self.call_metadata_allowing_learner(metadata)
    }

    /// Like `call_metadata`, for a read. A learner serves a serializable read if `--learner-serves-reads` is
    /// set.
    fn read_metadata(&self, metadata: &MetadataMap, is_serializable: bool) -> Result<CallMetadata, Status> {
        if is_serializable && self.config.learner_serves_reads {
            self.call_metadata_allowing_learner(metadata)
        } else {
            self.call_metadata(metadata)
        }
    }

    fn reject_on_learner(&self) -> Result<(), Status> {
        if self.member.is_learner() {
            return Err(wire::error::status(RequestError::NotSupportedForLearner));
        }
        Ok(())
    }

    /// Like `call_metadata`, but accepts the call on a learner. A witness rejects it with the learner error,
    /// which makes etcd's client try another endpoint.
    fn call_metadata_allowing_learner(&self, metadata: &MetadataMap) -> Result<CallMetadata, Status> {
        if self.member.me.is_witness() {
            return Err(wire::error::status(RequestError::NotSupportedForLearner));
        }
        self.call_metadata_without_data(metadata)
    }

    /// Like `call_metadata`, but accepts the call on a learner or a witness. With `hasleader: true`, fails
    /// immediately if this member has no leader.
    fn call_metadata_without_data(&self, metadata: &MetadataMap) -> Result<CallMetadata, Status> {
        let metadata = call_metadata::read(metadata).map_err(wire::error::status)?;
        if metadata.require_leader && self.member.status().leader.is_none() {
            return Err(wire::error::status(RequestError::NoLeader));
        }
        Ok(metadata)
    }

    /// Selects the member handle for the kind of client that made the call.
    fn handle_for(&self, metadata: &CallMetadata) -> &MemberHandle {
        match metadata.origin {
            Origin::Application => &self.member,
            Origin::Tool => &self.member_for_migration,
            Origin::Replay => &self.member_for_replay,
        }
    }

    /// A handle whose requests carry the caller's credentials.
    fn member_for(&self, metadata: &MetadataMap) -> Result<MemberHandle, Status> {
        Ok(self.member.on_behalf_of(self.call_metadata(metadata)?.proof))
    }

    /// Executes a unary request whose metadata and message have been validated.
    async fn call<C: Call>(&self, metadata: CallMetadata, call: C) -> Result<Reply<C::Response>, Status> {
        let member = self.handle_for(&metadata);
        let reply = member.request_as(&metadata.proof, call.into_request(), metadata.require_leader).await;
        Ok(reply?.to::<C>())
    }

    /// Requires the caller to be an administrator. For calls that bypass the engine, which authorizes the
    /// others.
    async fn administrator(&self, metadata: CallMetadata) -> Result<(), Status> {
        if !self.member.status().auth_enabled {
            return Ok(());
        }
        self.call(metadata, MayAdminister).await.map(drop)
    }

    /// Like `administrator`, but accepts any authenticated user.
    async fn any_user(&self, metadata: CallMetadata) -> Result<(), Status> {
        if !self.member.status().auth_enabled {
            return Ok(());
        }
        self.call(metadata, IsSomebody).await.map(drop)
    }

    /// Builds a response header.
    fn header(&self, revision: i64, term: u64) -> Option<pb::ResponseHeader> {
        self.headers.at(revision, term)
    }
}
