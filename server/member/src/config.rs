//! A member's configuration. The binary parses it from flags; the simulator constructs it directly.

mod joining;

use detcd_engine::config::{AutoCompaction, Config};
use detcd_engine::ids::{ClusterId, MemberId};
use detcd_engine::membership::{ChangeRules, InitialCluster, member_id};
use std::collections::BTreeMap;
use std::path::PathBuf;

// Re-exported for compatibility with release b3f1ceb, which defined it here.
pub use crate::url::Url;
pub use joining::{JoinError, has_started, listed};

/// Matches etcd's `HealthInterval`.
const HEALTHY_AFTER_MS: u64 = 5000;

/// A member's settings, each validated on its own. `check_first_start` checks their consistency, but only if
/// there is no data directory yet, because a member that has one ignores the `initial-*` flags.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServerConfig {
    /// `--name`.
    pub name: String,
    /// `--data-dir`.
    pub data_dir: PathBuf,
    /// `--wal-dir`. If `None`, the WAL is in the data directory.
    pub wal_dir: Option<PathBuf>,
    /// `--unsafe-no-fsync`.
    pub is_without_syncs: bool,
    /// `--listen-client-urls`.
    pub listen_client_urls: Vec<Url>,
    /// `--advertise-client-urls`.
    pub advertise_client_urls: Vec<Url>,
    /// `--listen-peer-urls`.
    pub listen_peer_urls: Vec<Url>,
    /// `--initial-advertise-peer-urls`.
    pub initial_advertise_peer_urls: Vec<Url>,
    /// `--initial-cluster`: peer URLs by member name.
    pub initial_cluster: BTreeMap<String, Vec<Url>>,
    /// `--initial-cluster-state`.
    pub initial_cluster_state: InitialClusterState,
    /// `--initial-cluster-token`.
    pub initial_cluster_token: String,
    /// `--heartbeat-interval`.
    pub heartbeat_interval_ms: u64,
    /// `--election-timeout`.
    pub election_timeout_ms: u64,
    /// `--pre-vote`.
    pub asks_before_elections: bool,
    /// `--snapshot-count`.
    pub snapshot_commands_min: u64,
    /// `--max-request-bytes`.
    pub request_bytes_max: usize,
    /// `--max-txn-ops`.
    pub txn_ops_max: usize,
    /// `--learner-serves-reads`.
    pub learner_serves_reads: bool,
    /// `--auto-compaction-mode` and `--auto-compaction-retention`.
    pub auto_compaction: AutoCompaction,
    /// `--quota-backend-bytes`, with 0 replaced by the default, and a negative value (no quota) by
    /// `u64::MAX`.
    pub quota_bytes: u64,
    /// `--watch-progress-notify-interval`.
    pub watch_progress_interval_ms: u64,
    /// `--strict-reconfig-check` and `--max-learners`.
    pub change_rules: ChangeRules,
}

/// `--initial-cluster-state`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InitialClusterState {
    /// The members in `--initial-cluster` bootstrap a new cluster.
    New,
    /// This member was added to an existing cluster.
    Existing,
}

/// An inconsistency in the settings that prevents a member from starting.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConfigError {
    /// `--initial-cluster` does not name this member.
    #[error(
        "--name: couldn't find local name {name:?} in the initial cluster configuration (--initial-cluster)"
    )]
    NameNotInCluster {
        /// `--name`.
        name: String,
    },
    /// `--initial-cluster` and `--initial-advertise-peer-urls` disagree about this member.
    #[error(
        "--initial-cluster has {name}={listed} but --initial-advertise-peer-urls is {advertised}: they must match"
    )]
    AdvertisedDiffers {
        /// `--name`.
        name: String,
        /// The URLs in `--initial-cluster`.
        listed: String,
        /// The URLs in `--initial-advertise-peer-urls`.
        advertised: String,
    },
    /// Two members in `--initial-cluster` share a URL, and would receive each other's messages.
    #[error("--initial-cluster: duplicate URL {url}")]
    UrlTwice {
        /// The URL.
        url: String,
    },
}

impl ServerConfig {
    /// Checks that the `initial-*` flags are consistent, for a member without a data directory.
    ///
    /// # Errors
    /// Fails if the flags contradict each other.
    pub fn check_first_start(&self) -> Result<(), ConfigError> {
        match self.initial_cluster_state {
            InitialClusterState::New => self.first_cluster().map(drop),
            // The cluster's membership determines the peer URLs, so the advertised ones are not checked.
            InitialClusterState::Existing => self.own_listed_urls().map(drop),
        }
    }

    /// Returns the cluster that the `initial-*` flags define, and this member's ID in it.
    pub fn first_cluster(&self) -> Result<(InitialCluster, MemberId), ConfigError> {
        let (name, listed) = (self.name.clone(), self.own_listed_urls()?);
        let advertised = sorted_texts(&self.initial_advertise_peer_urls);
        if listed != advertised {
            let (listed, advertised) = (listed.join(","), advertised.join(","));
            return Err(ConfigError::AdvertisedDiffers { name, listed, advertised });
        }
        let token = &self.initial_cluster_token;
        let cluster =
            InitialCluster::new(token, self.initial_cluster.values().map(|urls| sorted_texts(urls)));
        Ok((cluster, member_id(&listed, token)))
    }

    /// This member's URLs in `--initial-cluster`. Fails if the member is not listed or any URL is duplicated.
    fn own_listed_urls(&self) -> Result<Vec<String>, ConfigError> {
        let Some(listed) = self.initial_cluster.get(&self.name) else {
            return Err(ConfigError::NameNotInCluster { name: self.name.clone() });
        };
        let mut all: Vec<&Url> = self.initial_cluster.values().flatten().collect();
        all.sort();
        match all.windows(2).find(|pair| pair[0] == pair[1]) {
            Some(twice) => Err(ConfigError::UrlTwice { url: twice[0].text.clone() }),
            None => Ok(sorted_texts(listed)),
        }
    }

    /// The engine's configuration. The member ID, cluster ID, incarnation and boot are filled in later from
    /// the data directory.
    pub fn engine(&self) -> Config {
        Config {
            name: self.name.clone(),
            client_urls: self.advertise_client_urls.iter().map(|url| url.text.clone()).collect(),
            heartbeat_interval_ms: self.heartbeat_interval_ms,
            election_timeout_ms: self.election_timeout_ms,
            pre_vote: self.asks_before_elections,
            request_timeout_ms: 5000 + 2 * self.election_timeout_ms,
            request_bytes_max: self.request_bytes_max,
            snapshot_commands_min: self.snapshot_commands_min,
            quota_bytes: self.quota_bytes,
            watch_progress_interval_ms: self.watch_progress_interval_ms,
            auto_compaction: self.auto_compaction,
            change_rules: self.change_rules,
            healthy_after_ms: HEALTHY_AFTER_MS,
            ..Config::new(MemberId(0), ClusterId(0))
        }
    }
}

/// Quotes `bytes` as one word for a POSIX shell that supports `$'...'`. Used in suggested commands.
#[doc(hidden)]
pub fn shell_word(bytes: &[u8]) -> String {
    let is_plain = |byte: &u8| byte.is_ascii_alphanumeric() || b"/._-:,".contains(byte);
    if !bytes.is_empty() && bytes.iter().all(is_plain) {
        return String::from_utf8_lossy(bytes).into_owned();
    }
    format!("$'{}'", bytes.escape_ascii())
}

/// The URLs as sorted strings, the form from which member IDs are derived.
pub fn sorted_texts(urls: &[Url]) -> Vec<String> {
    let mut texts: Vec<String> = urls.iter().map(|url| url.text.clone()).collect();
    texts.sort();
    texts
}
