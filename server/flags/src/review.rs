//! Describes the settings and finds their risks, for `--check-config` and `detcd doctor`.

use super::auth_settings::TokenKind;
use super::settings::Settings;
use detcd_engine::config::AutoCompaction;
use detcd_member::pb::detcdpb::{Configuration, Finding};
use detcd_member::url::Url;
use std::net::IpAddr;

const TLS_REMEDY: &str = "use https URLs with certificates from a private CA, which `detcd init` creates; see docs/security.md#tls";

/// Whether other hosts can connect to a listen URL.
fn is_exposed(url: &&Url) -> bool {
    let is_loopback =
        |host: &str| host.parse().map_or(host == "localhost", |ip: IpAddr| ip.to_canonical().is_loopback());
    url.host().is_some_and(|host| !is_loopback(host))
}

impl Settings {
    /// Without the certificates, which are read from files.
    pub fn review(&self) -> Configuration {
        let checks_clients = self.client_tls.settings.needs_client_certificate();
        Configuration {
            version: crate::build_info::full_version(),
            flags: self.masked_flags.iter().cloned().collect(),
            cluster_flags: self
                .cluster_flags()
                .into_iter()
                .map(|(flag, value)| (flag.to_owned(), value))
                .collect(),
            findings: [self.client_risk(), self.peer_risk()]
                .into_iter()
                .flatten()
                .chain(self.unsafe_flags())
                .collect(),
            certificates: Vec::new(),
            has_auto_compaction: self.server.auto_compaction != AutoCompaction::Off,
            is_open_to_network: self.exposed_client_urls().any(|url| !url.is_tls || !checks_clients),
        }
    }

    fn exposed_client_urls(&self) -> impl Iterator<Item = &Url> {
        let more = self.listen_client_http_urls.iter().chain(&self.take_over_client_urls);
        self.server.listen_client_urls.iter().chain(more).filter(is_exposed)
    }

    fn client_risk(&self) -> Option<Finding> {
        let url = self.exposed_client_urls().min_by_key(|url| url.is_tls)?;
        if !url.is_tls {
            let cause = format!("clients send data and passwords in plaintext to {url}");
            return Some(Finding::critical("client_tls", &cause, TLS_REMEDY));
        }
        (self.client_tls.is_automatic && self.client_tls.settings.certificate.is_none()).then(|| {
            Finding::warning("client_tls", "clients cannot verify the certificate of --auto-tls", TLS_REMEDY)
        })
    }

    fn peer_risk(&self) -> Option<Finding> {
        let url = self.server.listen_peer_urls.iter().filter(is_exposed).min_by_key(|url| url.is_tls)?;
        if !url.is_tls {
            let cause = format!("peers replicate in plaintext, and without authentication, to {url}");
            return Some(Finding::critical("peer_tls", &cause, TLS_REMEDY));
        }
        let cause = format!("{url} does not require a certificate from a private CA");
        let remedy = "set --peer-trusted-ca-file; see docs/security.md#tls";
        self.peer_tls.settings.trusted_ca.is_none().then(|| Finding::warning("peer_tls", &cause, remedy))
    }

    fn unsafe_flags(&self) -> impl Iterator<Item = Finding> {
        let (server, remedy) = (&self.server, "remove the flag");
        [
            (
                server.is_without_syncs,
                Finding::critical(
                    "no_fsync",
                    "--unsafe-no-fsync loses acknowledged writes in a power failure",
                    remedy,
                ),
            ),
            (
                self.is_survivor,
                Finding::critical(
                    "unsafe_flag",
                    "--force-new-cluster removes all other members at every start",
                    "remove the flag after the first start",
                ),
            ),
            (
                !server.change_rules.is_strict,
                Finding::warning(
                    "unsafe_flag",
                    "--strict-reconfig-check=false allows membership changes that lose the quorum",
                    remedy,
                ),
            ),
        ]
        .into_iter()
        .filter_map(|(applies, finding)| applies.then_some(finding))
    }

    /// Where these differ, the cluster's behavior depends on which member leads or is asked.
    fn cluster_flags(&self) -> [(&'static str, String); 12] {
        let server = &self.server;
        let retention = match server.auto_compaction {
            AutoCompaction::Off => "off".to_owned(),
            AutoCompaction::PeriodMs(period_ms) => format!("{}s", period_ms as f64 / 1000.0),
            AutoCompaction::Revisions(count) => format!("{count} revisions"),
        };
        let tokens = match self.auth.tokens {
            TokenKind::Simple => "simple",
            TokenKind::None => "none",
            TokenKind::Signed(_) => "jwt",
        };
        [
            ("auth-token", tokens.to_owned()),
            ("auto-compaction-retention", retention),
            ("client-cert-auth", self.client_tls.settings.client_cert_auth.to_string()),
            ("compact-on-pressure", self.compacts_on_pressure.to_string()),
            ("election-timeout", server.election_timeout_ms.to_string()),
            ("heartbeat-interval", server.heartbeat_interval_ms.to_string()),
            ("max-learners", server.change_rules.learners_max.to_string()),
            ("max-request-bytes", server.request_bytes_max.to_string()),
            ("max-txn-ops", server.txn_ops_max.to_string()),
            ("pre-vote", server.asks_before_elections.to_string()),
            ("quota-backend-bytes", server.quota_bytes.cast_signed().to_string()),
            ("watch-progress-notify-interval", format!("{}ms", server.watch_progress_interval_ms)),
        ]
    }
}
