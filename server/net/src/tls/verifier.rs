//! The handshake's decision on the other side's certificates: chain verification, revocation and allowed names.

use super::files::Revoked;
use super::reason::NOT_ALLOWED;
use super::x509::{self, Purpose, Roots, rejection};
use detcd_flags::Allowed;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};
use std::sync::Arc;
use x509_parser::prelude::X509Certificate;

#[derive(Debug)]
pub(super) struct Verifier {
    /// `None` skips chain and host name verification, for auto TLS and `--insecure-skip-tls-verify`.
    roots: Option<Roots>,
    hints: Vec<DistinguishedName>,
    revoked: Arc<Revoked>,
    allowed: Allowed,
}

fn parse(der: &[u8]) -> Result<X509Certificate<'_>, Error> {
    x509::parse(der).map_err(rejection)
}

impl Verifier {
    pub(super) fn new(roots: Option<Roots>, revoked: Arc<Revoked>, allowed: Allowed) -> Verifier {
        Verifier { hints: roots.as_ref().map(Roots::hints).unwrap_or_default(), roots, revoked, allowed }
    }

    fn verify(
        &self,
        leaf: &X509Certificate<'_>,
        intermediates: &[CertificateDer<'_>],
        purpose: Purpose,
        now: UnixTime,
    ) -> Result<(), Error> {
        let intermediates = intermediates.iter().map(|der| parse(der)).collect::<Result<Vec<_>, _>>()?;
        x509::check_key(leaf.public_key()).map_err(rejection)?;
        if let Some(roots) = &self.roots {
            roots.verify(leaf, &intermediates, purpose, now)?;
        }
        let mut serials = intermediates.iter().chain([leaf]).map(|certificate| &certificate.serial);
        if let Some(serial) = serials.find(|serial| self.revoked.contains(serial)) {
            let hex: String = serial.to_bytes_be().iter().map(|byte| format!("{byte:02x}")).collect();
            return Err(rejection(format!("transport: certificate serial {hex} revoked")));
        }
        let is_allowed = match &self.allowed {
            Allowed::Anybody => true,
            Allowed::CommonNames(names) => x509::common_name(leaf).is_some_and(|name| names.contains(&name)),
            Allowed::Hostnames(names) => names.iter().any(|name| x509::matches_host(leaf, name)),
        };
        if is_allowed { Ok(()) } else { Err(NOT_ALLOWED) }
    }
}

/// The methods that rustls' two verifier traits have in common.
macro_rules! handshake_signatures {
    () => {
        fn verify_tls12_signature(
            &self,
            message: &[u8],
            leaf: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            x509::verify_tls12(&super::server_name::restored(message), parse(leaf)?.public_key(), signed)
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            leaf: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            x509::verify_tls13(message, parse(leaf)?.public_key(), signed)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            x509::schemes()
        }
    };
}

impl ClientCertVerifier for Verifier {
    handshake_signatures!();

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.hints
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        assert!(self.roots.is_some(), "a listener never skips verification");
        self.verify(&parse(leaf)?, intermediates, Purpose::Client, now)?;
        Ok(ClientCertVerified::assertion())
    }
}

impl ServerCertVerifier for Verifier {
    handshake_signatures!();

    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let leaf = parse(leaf)?;
        self.verify(&leaf, intermediates, Purpose::Server, now)?;
        if self.roots.is_some() && !x509::matches_host(&leaf, &name.to_str()) {
            let addresses = x509::ip_addresses(&leaf).map(|address| address.to_string());
            let presented = x509::dns_names(&leaf).map(|name| format!("{name:?}")).chain(addresses).collect();
            return Err(
                CertificateError::NotValidForNameContext { expected: name.to_owned(), presented }.into()
            );
        }
        Ok(ServerCertVerified::assertion())
    }
}
