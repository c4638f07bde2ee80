//! Paths and functions that are kept for compatibility with programs written against earlier releases
//! (docs/rust-api.md). Nothing else in this crate depends on them.
//!
//! Each module here is re-exported by the public module of the same name.

pub(crate) mod disk {
    #[doc(hidden)]
    pub use crate::storage::downgrade;
    pub use crate::storage::{at_rest, data_dir, snapshot_file, wal};
}

pub(crate) mod snapshot_file {
    use crate::disk::{Disk, DiskError};
    use crate::storage::snapshot_file::sync_names;
    use std::path::Path;

    /// Kept for programs written against release b3f1ceb.
    #[deprecated(note = "use `sync_names`")]
    pub async fn settle(disk: &dyn Disk, dir: &Path) -> Result<(), DiskError> {
        sync_names(disk, dir).await
    }
}

pub(crate) mod wire {
    pub use crate::reads::{RangeChunks, StreamedResponse as RangeAnswer};
}

pub(crate) mod maintenance {
    use crate::pb;

    /// Kept for programs written against release b3f1ceb.
    #[deprecated(note = "use `Status::storage_version`")]
    pub const STORAGE_VERSION: &str = "3.7.0";

    /// Kept for programs written against release b3f1ceb.
    #[deprecated(note = "use `wire::cluster::listed`")]
    pub fn member_list_response(
        header: Option<pb::ResponseHeader>,
        members: Vec<detcd_engine::membership::Member>,
    ) -> pb::MemberListResponse {
        pb::MemberListResponse { header, members: crate::wire::cluster::listed(members) }
    }
}

pub(crate) mod handle {
    use crate::encoded_events::EncodedEvents;
    use detcd_engine::watch::WatchResponse;

    /// Kept for programs written against release b3f1ceb.
    #[deprecated(note = "use `WatchResponse<EncodedEvents>`")]
    pub type WatchMessage = WatchResponse<EncodedEvents>;
}

pub(crate) mod grpc {
    use crate::grpc::{Service, ServiceConfig};
    use crate::pb;
    use crate::wire::{EncodedTxn, RangeAnswer};
    use tonic::Status;
    use tonic::metadata::MetadataMap;

    impl Service {
        /// Handles a Range, returning the response in chunks with all its values in memory.
        ///
        /// # Errors
        /// Returns etcd's status codes and messages; see `wire::error`.
        pub async fn range_in_pieces(
            &self,
            metadata: &MetadataMap,
            request: pb::RangeRequest,
        ) -> Result<RangeAnswer, Status> {
            self.range_answer(metadata, request).await?.into_loaded().await
        }

        /// Handles a Txn, and passes the whole response through `encode`.
        ///
        /// # Errors
        /// Returns etcd's status codes and messages; see `wire::error`.
        pub async fn txn<T: Send + 'static>(
            &self,
            metadata: &MetadataMap,
            request: EncodedTxn,
            encode: fn(pb::TxnResponse) -> T,
        ) -> Result<T, Status> {
            self.txn_answer(metadata, request).await?.into_admitted_message().await.map(encode)
        }
    }

    /// Kept for programs written against release b3f1ceb.
    #[deprecated(note = "use `ServiceConfig`")]
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub struct Limits {
        /// `--max-txn-ops`.
        pub txn_ops_max: usize,
    }

    #[expect(deprecated, reason = "this is its upgrade path")]
    impl From<Limits> for ServiceConfig {
        fn from(limits: Limits) -> ServiceConfig {
            ServiceConfig { txn_ops_max: limits.txn_ops_max, learner_serves_reads: false }
        }
    }
}

pub(crate) mod member {
    use crate::member::{Deps, Member, MemberConfig, Options, StartError};
    use detcd_engine::config::Config;
    use std::path::PathBuf;

    /// Starts a member: recovers it from its data directory, or bootstraps it as one of its cluster's initial
    /// members.
    ///
    /// `seed` seeds election timeouts, lease IDs and, on a first start, the incarnation. It must never be
    /// reused.
    pub async fn start(config: MemberConfig, deps: Deps, seed: u64) -> Result<Member, StartError> {
        Options::default().start(config, deps, seed).await
    }

    /// Like `start`, for a member that was added to a running cluster. `config.initial_cluster` is the
    /// membership as reported by an existing member.
    pub async fn join(config: MemberConfig, deps: Deps, seed: u64) -> Result<Member, StartError> {
        Options::default().join(config, deps, seed).await
    }

    /// Like `start`, for a member that already has a data directory.
    ///
    /// # Errors
    /// `StartError::NotBegun` if no member has ever started in the directory, which is then left unchanged.
    pub async fn restart(
        engine: Config,
        data_dir: PathBuf,
        wal_segment_bytes: u64,
        deps: Deps,
        seed: u64,
    ) -> Result<Member, StartError> {
        Options::default().restart(engine, data_dir, wal_segment_bytes, deps, seed).await
    }

    /// Like `restart`, for the only member of a cluster that is left. It becomes a single-member cluster, and
    /// the other members are removed permanently. Changes nothing if it is already the only member.
    ///
    /// # Errors
    /// `StartError::NoSurvivor` if it has no state from which a cluster could continue. Otherwise fails like
    /// `restart`.
    pub async fn survive(
        engine: Config,
        data_dir: PathBuf,
        wal_segment_bytes: u64,
        deps: Deps,
        seed: u64,
    ) -> Result<Member, StartError> {
        Options::default().survive(engine, data_dir, wal_segment_bytes, deps, seed).await
    }
}
