//! A private certificate authority for one embedded cluster.

use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose,
};
use std::error::Error;
use std::fmt;
use tempfile::TempDir;

/// The PEM files that a client of an embedded cluster needs. Each [`Builder::start`](super::Builder::start) generates new ones.
#[non_exhaustive]
pub struct Certificates {
    ca: String,
    client_certificate: String,
    client_key: String,
    /// The members' files. Only the owner can enter it.
    dir: TempDir,
}

impl Certificates {
    /// The CA certificate. The members' certificates are valid for `127.0.0.1` and `localhost`.
    pub fn ca_pem(&self) -> &str {
        &self.ca
    }

    /// A client certificate whose common name is `root`.
    pub fn client_cert_pem(&self) -> &str {
        &self.client_certificate
    }

    /// The private key of the client certificate.
    pub fn client_key_pem(&self) -> &str {
        &self.client_key
    }

    pub(super) fn generate(dir: TempDir) -> Result<Certificates, Box<dyn Error>> {
        let mut params = params("detcd embedded CA")?;
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
        let ca = params.self_signed(&key)?.pem();
        let issuer = Issuer::new(params, key);
        let (member_certificate, member_key) = issue("detcd embedded member", &issuer)?;
        let (client_certificate, client_key) = issue("root", &issuer)?;
        for (name, pem) in [("ca.pem", &ca), ("cert.pem", &member_certificate), ("key.pem", &member_key)] {
            detcd_member::disk::durable::write(&dir.path().join(name), pem.as_ref())?;
        }
        Ok(Certificates { ca, client_certificate, client_key, dir })
    }

    /// Peers always authenticate each other.
    pub(super) fn flags(&self, requires_client_certificate: bool) -> Vec<String> {
        let file = |name: &str| self.dir.path().join(name).display().to_string();
        let mut flags = Vec::new();
        for (side, is_mutual) in [("peer-", true), ("", requires_client_certificate)] {
            flags.push(format!("--{side}cert-file={}", file("cert.pem")));
            flags.push(format!("--{side}key-file={}", file("key.pem")));
            if is_mutual {
                flags.push(format!("--{side}trusted-ca-file={}", file("ca.pem")));
                flags.push(format!("--{side}client-cert-auth"));
            }
        }
        flags
    }
}

/// Omits the private key.
impl fmt::Debug for Certificates {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Certificates").finish_non_exhaustive()
    }
}

fn params(common_name: &str) -> Result<CertificateParams, rcgen::Error> {
    let mut params = CertificateParams::new(["127.0.0.1".to_owned(), "localhost".to_owned()])?;
    params.distinguished_name.push(DnType::CommonName, common_name);
    Ok(params)
}

/// Returns a certificate and its key.
fn issue(common_name: &str, issuer: &Issuer<'_, KeyPair>) -> Result<(String, String), rcgen::Error> {
    let mut params = params(common_name)?;
    params.extended_key_usages =
        vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
    Ok((params.signed_by(&key, issuer)?.pem(), key.serialize_pem()))
}
