//! A member's configuration. The binary parses it from flags; the simulator constructs it directly.

mod joining;

use detcd_engine::config::{AutoCompaction, Config};
use detcd_engine::ids::{ClusterId, MemberId};
use detcd_engine::membership::{ChangeRules, InitialCluster, member_id};
use std::collections::BTreeMap;
use std::path::PathBuf;

// Release b3f1ceb defined it here.
pub use crate::url::Url;
pub use joining::{JoinError, has_started, listed};

/// As etcd's `HealthInterval`.
const HEALTHY_AFTER_MS: u64 = 5000;

/// One member's settings, checked one by one; what depends on each other is checked by `check_first_start`, and
/// only where there is no data directory yet: a member that has one ignores the `initial-*` flags.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServerConfig {
    /// `--name`.
    pub name: String,
    /// `--data-dir`.
    pub data_dir: PathBuf,
    /// `--wal-dir`; `None`: the log is in the data directory.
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
    /// `--quota-backend-bytes`, its 0 replaced by the default; `u64::MAX` where it was negative (no quota).
    pub quota_bytes: u64,
    /// `--watch-progress-notify-interval`.
    pub watch_progress_interval_ms: u64,
    /// `--strict-reconfig-check` and `--max-learners`.
    pub change_rules: ChangeRules,
}

/// `--initial-cluster-state`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InitialClusterState {
    /// The members of `--initial-cluster` found a cluster.
    New,
    /// They have one already, to which this member was added.
    Existing,
}

/// Why no member can begin by these settings.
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
        /// By `--initial-cluster`.
        listed: String,
        /// By `--initial-advertise-peer-urls`.
        advertised: String,
    },
    /// Two members of `--initial-cluster` have a URL in common, and would have each other's messages.
    #[error("--initial-cluster: duplicate URL {url}")]
    UrlTwice {
        /// The URL.
        url: String,
    },
}

impl ServerConfig {
    /// Whether a member without a data directory could start by the `initial-*` flags, as far as they say it themselves.
    ///
    /// # Errors
    /// They contradict each other.
    pub fn check_first_start(&self) -> Result<(), ConfigError> {
        match self.initial_cluster_state {
            InitialClusterState::New => self.first_cluster().map(drop),
            // Where it is reached is what the cluster says.
            InitialClusterState::Existing => self.own_listed_urls().map(drop),
        }
    }

    /// The cluster that the `initial-*` flags found, and who this member is in it.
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

    /// This member's URLs by `--initial-cluster`, which names it and no URL twice.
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

    /// What the engine is told. Member, cluster, incarnation and boot are the data directory's to say.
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

/// A word that a POSIX shell with `$'...'` reads back as `bytes`, for a suggested command.
#[doc(hidden)]
pub fn shell_word(bytes: &[u8]) -> String {
    let is_plain = |byte: &u8| byte.is_ascii_alphanumeric() || b"/._-:,".contains(byte);
    if !bytes.is_empty() && bytes.iter().all(is_plain) {
        return String::from_utf8_lossy(bytes).into_owned();
    }
    format!("$'{}'", bytes.escape_ascii())
}

/// The URLs as member ids are derived from them.
pub fn sorted_texts(urls: &[Url]) -> Vec<String> {
    let mut texts: Vec<String> = urls.iter().map(|url| url.text.clone()).collect();
    texts.sort();
    texts
}
