//! The files of one side. Each is reloaded separately, so that a half-written key pair does not delay a new CRL.

use super::TlsError;
use super::config::{Configs, Loaded};
use super::expiry::{self, Expiry};
use super::files::{self, Revoked};
use crate::reload::FromFiles;
use detcd_flags::{KeyPair, TlsSettings};
use rustls::pki_types::CertificateDer;
use rustls::sign::CertifiedKey;
use std::path::{Path, PathBuf};

/// `None` if the file is not configured.
type Source<T> = Option<FromFiles<T, TlsError>>;

#[derive(Debug)]
pub(super) struct Sources {
    pair: Source<CertifiedKey>,
    client_pair: Source<CertifiedKey>,
    trusted: Source<Vec<CertificateDer<'static>>>,
    revoked: Source<Revoked>,
}

fn file<T: Send + Sync + 'static>(
    path: Option<PathBuf>,
    read: fn(&Path) -> Result<T, TlsError>,
) -> Result<Source<T>, TlsError> {
    path.map(|path| FromFiles::new("TLS", vec![path.clone()], move || read(&path))).transpose()
}

fn key_pair(pair: Option<KeyPair>) -> Result<Source<CertifiedKey>, TlsError> {
    let Some(pair) = pair else { return Ok(None) };
    FromFiles::new("TLS", vec![pair.certificate.clone(), pair.key.clone()], move || files::key_pair(&pair))
        .map(Some)
}

impl Sources {
    pub(super) fn load(settings: &TlsSettings) -> Result<Sources, TlsError> {
        Ok(Sources {
            pair: key_pair(settings.certificate.clone())?,
            client_pair: key_pair(settings.client_certificate.clone())?,
            trusted: file(settings.trusted_ca.clone(), files::certificates)?,
            revoked: file(settings.revoked.clone(), files::revoked)?,
        })
    }

    /// Returns whether any content was replaced.
    pub(super) fn reload(&self) -> bool {
        self.pair.as_ref().is_some_and(FromFiles::look)
            | self.client_pair.as_ref().is_some_and(FromFiles::look)
            | self.trusted.as_ref().is_some_and(FromFiles::look)
            | self.revoked.as_ref().is_some_and(FromFiles::look)
    }

    pub(super) fn reload_errors(&self) -> Vec<String> {
        let errors = [
            self.pair.as_ref().and_then(FromFiles::failure),
            self.client_pair.as_ref().and_then(FromFiles::failure),
            self.trusted.as_ref().and_then(FromFiles::failure),
            self.revoked.as_ref().and_then(FromFiles::failure),
        ];
        errors.into_iter().flatten().collect()
    }

    pub(super) fn configs(&self, settings: &TlsSettings) -> Result<Configs, TlsError> {
        let loaded = Loaded {
            settings,
            pair: self.pair.as_ref().map(FromFiles::current),
            client_pair: self.client_pair.as_ref().map(FromFiles::current),
            trusted: self.trusted.as_ref().map(FromFiles::current),
            revoked: self.revoked.as_ref().map(FromFiles::current).unwrap_or_default(),
        };
        loaded.configs()
    }

    pub(super) fn expiries(&self) -> Vec<Expiry> {
        let pairs = self.pair.iter().chain(&self.client_pair);
        let chains = pairs.flat_map(|pair| expiry::of_chain(&pair.files()[0], &pair.current().cert));
        let roots =
            self.trusted.iter().flat_map(|roots| expiry::of_roots(&roots.files()[0], &roots.current()));
        chains.chain(roots).collect()
    }
}
