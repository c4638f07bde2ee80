//! Builds rustls' configurations from the settings and the loaded files.

use super::files::Revoked;
use super::server_name;
use super::verifier::Verifier;
use super::x509::Roots;
use super::{TlsError, cipher_suites};
use detcd_flags::{TlsSettings, Versions};
use rustls::client::Resumption;
use rustls::crypto::{CryptoProvider, aws_lc_rs};
use rustls::pki_types::CertificateDer;
use rustls::server::NoServerSessionStorage;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::version::{TLS12, TLS13};
use rustls::{ClientConfig, ServerConfig, SupportedProtocolVersion};
use std::sync::{Arc, LazyLock};

/// Read once, as in Go, and only if no CA file is configured.
static SYSTEM_ROOTS: LazyLock<Vec<CertificateDer<'static>>> =
    LazyLock::new(|| rustls_native_certs::load_native_certs().certs);

/// The configurations for new handshakes.
#[derive(Debug)]
pub(super) struct Configs {
    /// `None` without a certificate.
    pub(super) server: Option<Arc<ServerConfig>>,
    /// For clients whose server name was hidden from rustls.
    pub(super) server_without_name: Option<Arc<ServerConfig>>,
    /// An error if no server could be verified.
    pub(super) client: Result<Arc<ClientConfig>, String>,
    /// The certificate that this side presents when it connects.
    pub(super) own: Option<Arc<CertifiedKey>>,
}

/// The last valid content of each configured file.
pub(super) struct Loaded<'a> {
    pub(super) settings: &'a TlsSettings,
    pub(super) pair: Option<Arc<CertifiedKey>>,
    pub(super) client_pair: Option<Arc<CertifiedKey>>,
    pub(super) trusted: Option<Arc<Vec<CertificateDer<'static>>>>,
    pub(super) revoked: Arc<Revoked>,
}

impl Loaded<'_> {
    pub(super) fn configs(&self) -> Result<Configs, TlsError> {
        let cipher_suites = cipher_suites::named(&self.settings.cipher_suites)?;
        let provider = Arc::new(CryptoProvider { cipher_suites, ..aws_lc_rs::default_provider() });
        let has_files = self.pair.is_some() || self.client_pair.is_some() || self.trusted.is_some();
        let client = match (has_files || self.settings.trusts_system).then(|| self.client(&provider)) {
            None => Err("no certificates are configured".to_owned()),
            // Not fatal: this side may never dial.
            Some(Err(error @ TlsError::NoRoots)) => Err(error.to_string()),
            Some(client) => Ok(client?),
        };
        Ok(Configs {
            own: self.client_pair.clone().or_else(|| self.pair.clone()),
            server: self.server(&provider)?,
            server_without_name: self.server(&Arc::new(server_name::restoring(&provider)))?,
            client,
        })
    }

    fn roots(&self) -> Result<Roots, TlsError> {
        match &self.trusted {
            Some(trusted) => Ok(Roots::new(trusted)),
            None if SYSTEM_ROOTS.is_empty() => Err(TlsError::NoRoots),
            None => Ok(Roots::new(&SYSTEM_ROOTS)),
        }
    }

    fn verifier(&self, roots: Option<Roots>) -> Arc<Verifier> {
        Arc::new(Verifier::new(roots, Arc::clone(&self.revoked), self.settings.allowed.clone()))
    }

    fn server(&self, provider: &Arc<CryptoProvider>) -> Result<Option<Arc<ServerConfig>>, TlsError> {
        let Some(pair) = self.pair.clone() else { return Ok(None) };
        let pair = Arc::new(SingleCertAndKey::from(pair));
        let builder = ServerConfig::builder_with_provider(Arc::clone(provider))
            .with_protocol_versions(&self.versions())
            .map_err(TlsError::Versions)?;
        let mut config = if self.settings.needs_client_certificate() {
            let verifier = self.verifier(Some(self.roots()?));
            let mut config = builder.with_client_cert_verifier(verifier).with_cert_resolver(pair);
            // A resumed session skips verification, so it would outlive the certificate.
            config.session_storage = Arc::new(NoServerSessionStorage {});
            config.send_tls13_tickets = 0;
            config
        } else {
            builder.with_no_client_auth().with_cert_resolver(pair)
        };
        config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
        Ok(Some(Arc::new(config)))
    }

    fn client(&self, provider: &Arc<CryptoProvider>) -> Result<Arc<ClientConfig>, TlsError> {
        let roots = if self.settings.is_self_signed { None } else { Some(self.roots()?) };
        let builder = ClientConfig::builder_with_provider(Arc::clone(provider))
            .with_protocol_versions(&self.versions())
            .map_err(TlsError::Versions)?
            .dangerous()
            .with_custom_certificate_verifier(self.verifier(roots));
        let mut config = match self.client_pair.clone().or_else(|| self.pair.clone()) {
            Some(pair) => builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(pair))),
            None => builder.with_no_client_auth(),
        };
        config.resumption = Resumption::disabled();
        Ok(Arc::new(config))
    }

    fn versions(&self) -> Vec<&'static SupportedProtocolVersion> {
        match self.settings.versions {
            Versions::All => vec![&TLS13, &TLS12],
            Versions::Tls12 => vec![&TLS12],
            Versions::Tls13 => vec![&TLS13],
        }
    }
}
