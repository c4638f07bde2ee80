//! The TLS state of the client or the peer side: the configuration for each handshake, and the additional checks.

use super::common_name::{all_names, is_of_witness};
use super::config::Configs;
use super::expiry::Expiry;
use super::server_name::NameFilter;
use super::sources::Sources;
use super::{TlsError, cipher_suites};
use crate::reload::poll;
use detcd_flags::TlsSettings;
use rustls::pki_types::CertificateDer;
use rustls::{ClientConfig, ServerConfig};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use tracing::warn;

/// TLS of one side. What changes with its files is taken by each handshake anew.
#[derive(Debug)]
pub struct Tls {
    settings: TlsSettings,
    sources: Sources,
    configs: Mutex<Configs>,
    /// See `expect_name`.
    name: OnceLock<String>,
}

impl Tls {
    /// Reads the files for the first time.
    pub fn new(settings: TlsSettings) -> Result<Tls, TlsError> {
        let sources = Sources::load(&settings)?;
        let configs = Mutex::new(sources.configs(&settings)?);
        Ok(Tls { settings, sources, configs, name: OnceLock::new() })
    }

    /// For a handshake with one that connects; `None` without a certificate.
    pub fn server(&self) -> Option<Arc<ServerConfig>> {
        self.configs().server.clone()
    }

    /// Like `server`, for the connection whose first record this filter has read.
    #[doc(hidden)]
    pub fn server_for<S>(&self, filter: &NameFilter<S>) -> Option<Arc<ServerConfig>> {
        if filter.has_hidden_name() { self.configs().server_without_name.clone() } else { self.server() }
    }

    /// For a handshake with one to whom we connect.
    pub fn client(&self) -> Result<Arc<ClientConfig>, String> {
        self.configs().client.clone()
    }

    /// From now on, those to whom we connect must show a certificate for this name, whatever the URL's host is.
    pub fn expect_name(&self, name: &str) {
        self.name.get_or_init(|| name.to_owned());
    }

    /// The name that the certificate of a host must be for.
    pub(crate) fn name_of<'a>(&'a self, host: &'a str) -> &'a str {
        self.name.get().map_or(host, String::as_str)
    }

    /// See `TlsSettings::checks_address`.
    pub fn checks_address(&self) -> bool {
        self.settings.checks_address
    }

    /// Whether the common name of a certificate says whose calls they are: only where `--client-cert-auth` is given, as with
    /// etcd.
    pub fn names_users(&self) -> bool {
        self.settings.client_cert_auth
    }

    /// The names that tell a peer from this member: none if their certificates have the same ones.
    #[doc(hidden)]
    pub fn names_of_peer(&self, leaf: &CertificateDer<'_>) -> Vec<String> {
        let (own, names) = (self.configs().own.clone(), all_names(leaf));
        let is_shared = own.is_some_and(|own| own.cert.first().is_some_and(|own| all_names(own) == names));
        if is_shared { Vec::new() } else { names }
    }

    /// Whether this member's certificate is marked as a witness's; `None` without mutual TLS.
    #[doc(hidden)]
    pub fn has_witness_mark(&self) -> Option<bool> {
        let own = self.configs().own.clone().filter(|_| self.settings.client_cert_auth)?;
        own.cert.first().map(is_of_witness)
    }

    /// All loaded certificates.
    pub fn expiries(&self) -> Vec<Expiry> {
        self.sources.expiries()
    }

    /// Why changed files are not in use.
    pub fn reload_errors(&self) -> Vec<String> {
        self.sources.reload_errors()
    }

    /// Problems that do not prevent a start.
    pub fn warnings(&self) -> Vec<String> {
        let skipped = cipher_suites::unsupported(&self.settings.cipher_suites).join(",");
        let skipped = (!skipped.is_empty()).then(|| format!("ignoring unsupported cipher suites {skipped}"));
        self.expiries().into_iter().filter_map(|expiry| expiry.problem).chain(skipped).collect()
    }

    /// Logs the warnings, then reloads changed files for as long as it is polled.
    pub async fn keep_current(self: Arc<Tls>) {
        self.log_warnings();
        if !self.settings.files().is_empty() {
            poll(self, Tls::look).await;
        }
    }

    /// Reloads changed files now.
    #[doc(hidden)]
    pub fn look(&self) {
        if self.sources.reload() {
            let configs =
                self.sources.configs(&self.settings).expect("only the settings can be invalid here");
            *self.configs() = configs;
            self.log_warnings();
        }
    }

    /// Logs what is questionable about the certificates.
    #[doc(hidden)]
    pub fn log_warnings(&self) {
        self.warnings().iter().for_each(|warning| warn!("{warning}"));
    }

    fn configs(&self) -> MutexGuard<'_, Configs> {
        self.configs.lock().expect("no panic while it is held")
    }
}
