//! Creates, signs and reads X.509 certificates with ECDSA P-256 keys. A key is beside its certificate, as `.key`.

use super::files::{At, create_secret, read, replace};
use detcd_member::clock::unix_secs;
use rcgen::ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, IsCa, Issuer, KeyPair, KeyUsagePurpose,
    PKCS_ECDSA_P256_SHA256, PublicKeyData, SignatureAlgorithm,
};
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};
use x509_parser::prelude::{GeneralName, X509Name, parse_x509_pem};

const DAY_SECS: u64 = 86_400;
const DAY_MINUTES: u64 = DAY_SECS / 60;
/// A certificate is valid this long before it is issued, in case another host's clock is behind.
const BACKDATE_SECS: u64 = 3600;

#[derive(Clone, Copy)]
pub(crate) enum Usage {
    /// It cannot authenticate a client, so a member's name is never taken for a user's.
    Server,
    Peer,
    Client,
}

pub(super) struct Subject<'a> {
    pub(super) name: &'a str,
    pub(super) hosts: &'a [String],
    pub(super) usage: Usage,
}

pub(crate) struct Certificate {
    pub(crate) path: PathBuf,
    /// The common names of the subject and the issuer.
    pub(crate) name: String,
    pub(crate) issuer: String,
    pub(crate) hosts: Vec<String>,
    pub(crate) not_after_secs: i64,
    /// `None` if the end of the CA shortened it.
    pub(crate) lifetime_days: Option<u32>,
    public_key: Vec<u8>,
}

impl Certificate {
    pub(crate) fn load(path: &Path) -> Result<Certificate, String> {
        const INVALID: &str =
            "not a certificate that `detcd init` or `detcd cert` wrote; restore it from a copy";
        let (_, pem) = parse_x509_pem(read(path)?.as_bytes()).map_err(|_| INVALID).at(path)?;
        let parsed = pem.parse_x509().map_err(|_| INVALID).at(path)?;
        let common_name =
            |name: &X509Name<'_>| Some(name.iter_common_name().next()?.as_str().ok()?.to_owned());
        let host = |name: &GeneralName<'_>| match *name {
            GeneralName::DNSName(name) => Some(name.to_owned()),
            GeneralName::IPAddress(&[a, b, c, d]) => Some(IpAddr::from([a, b, c, d]).to_string()),
            GeneralName::IPAddress(bytes) => {
                Some(IpAddr::from(<[u8; 16]>::try_from(bytes).ok()?).to_string())
            }
            _ => None,
        };
        let names = parsed.subject_alternative_name().at(path)?;
        let not_after_secs = parsed.validity().not_after.timestamp();
        let minutes = not_after_secs
            .abs_diff(parsed.validity().not_before.timestamp())
            .saturating_sub(BACKDATE_SECS)
            .div_ceil(60);
        let certificate = Certificate {
            path: path.to_owned(),
            name: common_name(parsed.subject()).ok_or(INVALID).at(path)?,
            issuer: common_name(parsed.issuer()).ok_or(INVALID).at(path)?,
            hosts: names.iter().flat_map(|names| &names.value.general_names).filter_map(host).collect(),
            not_after_secs,
            lifetime_days: u32::try_from(minutes / DAY_MINUTES)
                .ok()
                .filter(|days| *days > 0 && minutes % DAY_MINUTES == 0),
            public_key: parsed.public_key().subject_public_key.data.to_vec(),
        };
        let is_p256 = certificate.subject_public_key_info() == parsed.public_key().raw;
        is_p256.then_some(certificate).ok_or(INVALID).at(path)
    }
}

/// A renewal needs no private key but the CA's.
impl PublicKeyData for Certificate {
    fn der_bytes(&self) -> &[u8] {
        &self.public_key
    }

    fn algorithm(&self) -> &'static SignatureAlgorithm {
        &PKCS_ECDSA_P256_SHA256
    }
}

/// Generates and writes the key of the certificate at `path`.
pub(super) fn create_key(path: &Path) -> Result<KeyPair, String> {
    let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).at(path)?;
    create_secret(&path.with_extension("key"), &key.serialize_pem())?;
    Ok(key)
}

fn random_bytes<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    aws_lc_rs::rand::fill(&mut bytes).expect("the system has a random number generator");
    bytes
}

fn parameters(name: &str, hosts: &[String], not_after_secs: u64) -> Result<CertificateParams, rcgen::Error> {
    let (mut parameters, time) =
        (CertificateParams::new(hosts)?, |secs| UNIX_EPOCH + Duration::from_secs(secs));
    parameters.distinguished_name = DistinguishedName::new();
    parameters.distinguished_name.push(DnType::CommonName, name);
    // The default is derived from the key, so a renewal would repeat it.
    parameters.serial_number = Some(random_bytes::<16>().to_vec().into());
    parameters.not_before = time(unix_secs().saturating_sub(BACKDATE_SECS)).into();
    parameters.not_after = time(not_after_secs).into();
    Ok(parameters)
}

fn after_days(days: u32) -> u64 {
    unix_secs() + u64::from(days) * DAY_SECS
}

pub(super) struct Authority {
    certificate: Certificate,
    issuer: Issuer<'static, KeyPair>,
}

impl Authority {
    /// The name gets a random suffix, so that the CAs of two clusters can be told apart.
    pub(super) fn create(path: &Path, name: &str, days: u32) -> Result<(), String> {
        let name = format!("{name} {:08x}", u32::from_le_bytes(random_bytes()));
        let mut parameters = parameters(&name, &[], after_days(days)).at(path)?;
        parameters.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        parameters.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        replace(path, &parameters.self_signed(&create_key(path)?).at(path)?.pem())
    }

    pub(super) fn load(path: &Path) -> Result<Authority, String> {
        let (certificate, key_path) = (Certificate::load(path)?, path.with_extension("key"));
        let key =
            KeyPair::from_pem(&read(&key_path)?).ok().filter(|key| key.der_bytes() == certificate.public_key);
        let key =
            key.ok_or("not the key of the CA certificate beside it; restore it from a copy").at(&key_path)?;
        if certificate.not_after_secs <= unix_secs().cast_signed() {
            return Err("the CA has expired; check the clock, or replace it with `detcd cert add-ca`")
                .at(path);
        }
        Ok(Authority {
            issuer: Issuer::new(parameters(&certificate.name, &[], 0).at(path)?, key),
            certificate,
        })
    }

    /// Returns the PEM of a certificate that does not outlive the CA.
    pub(super) fn sign(
        &self,
        subject: &Subject<'_>,
        key: &impl PublicKeyData,
        days: u32,
    ) -> Result<String, String> {
        let Certificate { path, not_after_secs, .. } = &self.certificate;
        let mut parameters =
            parameters(subject.name, subject.hosts, after_days(days).min(not_after_secs.cast_unsigned()))
                .at(path)?;
        (parameters.is_ca, parameters.use_authority_key_identifier_extension) = (IsCa::ExplicitNoCa, true);
        parameters.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        parameters.extended_key_usages = match subject.usage {
            Usage::Server => vec![ServerAuth],
            Usage::Peer => vec![ServerAuth, ClientAuth],
            Usage::Client => vec![ClientAuth],
        };
        Ok(parameters.signed_by(key, &self.issuer).at(path)?.pem())
    }
}
