//! Logs the effective configuration at startup: etcd's log line, limited to the settings that apply to detcd.

use detcd_flags::Settings;
use detcd_member::config::{InitialClusterState, ServerConfig};
use detcd_member::url::Url;
use detcd_member::wire::maintenance::ETCD_VERSION;
use tracing::info;

fn texts<'a>(urls: impl IntoIterator<Item = &'a Url>) -> String {
    let texts: Vec<&str> = urls.into_iter().map(|url| url.text.as_str()).collect();
    texts.join(",")
}

/// Logs it.
pub(crate) fn log(settings: &Settings) {
    let ServerConfig { name, data_dir, wal_dir, initial_cluster, .. } = &settings.server;
    let config = &settings.server;
    let listed = initial_cluster.iter().flat_map(|(name, urls)| urls.iter().map(move |url| (name, url)));
    let listed: Vec<String> = listed.map(|(name, url)| format!("{name}={}", url.text)).collect();
    let state = match config.initial_cluster_state {
        InitialClusterState::New => "new",
        InitialClusterState::Existing => "existing",
    };
    info!(
        etcd_version = ETCD_VERSION,
        detcd_version = env!("CARGO_PKG_VERSION"),
        git_sha = detcd_flags::build_info::commit(),
        member_initialized = data_dir.join("member").exists(),
        name,
        data_dir = %data_dir.display(),
        wal_dir = wal_dir.as_ref().map(|dir| dir.display().to_string()).unwrap_or_default(),
        force_new_cluster = settings.is_survivor,
        heartbeat_interval = format!("{}ms", config.heartbeat_interval_ms),
        election_timeout = format!("{}ms", config.election_timeout_ms),
        snapshot_count = config.snapshot_commands_min,
        snapshot_catchup_entries = settings.catchup_entries,
        initial_advertise_peer_urls = texts(&config.initial_advertise_peer_urls),
        listen_peer_urls = texts(&config.listen_peer_urls),
        advertise_client_urls = texts(&config.advertise_client_urls),
        listen_client_urls = texts(&config.listen_client_urls),
        listen_metrics_urls = texts(&settings.listen_metrics_urls),
        initial_cluster = listed.join(","),
        initial_cluster_state = state,
        initial_cluster_token = config.initial_cluster_token,
        quota_backend_bytes = config.quota_bytes,
        max_request_bytes = config.request_bytes_max,
        max_concurrent_streams = settings.calls_max,
        pre_vote = config.asks_before_elections,
        max_learners = config.change_rules.learners_max,
        v2_deprecation = "write-only",
        "starting an etcd server"
    );
}
