//! Generates the self-signed certificate for `--auto-tls` and `--peer-auto-tls`, once per data directory. It
//! encrypts traffic but does not authenticate the member.

use detcd_flags::KeyPair;
use detcd_member::disk::durable;
use rcgen::{BasicConstraints, CertificateParams, DistinguishedName, DnType, IsCa, KeyPair as Key};
use rcgen::{ExtendedKeyUsagePurpose, KeyUsagePurpose};
use std::error::Error;
use std::path::Path;
use std::time::SystemTime;
use tracing::{info, warn};

const DAY_SECS: u64 = 24 * 60 * 60;

/// The certificate and the key in `dir`, made where they are not there: for these hosts, valid for `years`.
pub fn self_signed(dir: &Path, hosts: Vec<String>, years: u32) -> Result<KeyPair, Box<dyn Error>> {
    let pair = KeyPair { certificate: dir.join("cert.pem"), key: dir.join("key.pem") };
    if pair.certificate.exists() && pair.key.exists() {
        return Ok(pair);
    }
    let mut parameters = CertificateParams::new(hosts)?;
    let not_before = SystemTime::now();
    let valid = std::time::Duration::from_secs(u64::from(years) * 365 * DAY_SECS);
    let not_after = not_before.checked_add(valid).ok_or("--self-signed-cert-validity is too long")?;
    parameters.not_before = not_before.into();
    parameters.not_after = not_after.into();
    let mut name = DistinguishedName::new();
    name.push(DnType::OrganizationName, "etcd");
    parameters.distinguished_name = name;
    parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    parameters.key_usages = vec![KeyUsagePurpose::KeyEncipherment, KeyUsagePurpose::DigitalSignature];
    parameters.extended_key_usages =
        vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
    let key = Key::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
    let certificate = parameters.self_signed(&key)?;
    durable::create_dirs(dir)?;
    // The key first: with both there, nothing is made again.
    durable::write(&pair.key, key.serialize_pem().as_bytes())?;
    durable::write(&pair.certificate, certificate.pem().as_bytes())?;
    warn!(years, "automatically generate certificates");
    info!(path = %pair.certificate.display(), "created cert file");
    info!(path = %pair.key.display(), "created key file");
    Ok(pair)
}
