//! The rules for trust anchors, and damaged input. The comparison with etcd is in `server/tests/go/certificates`.

use super::x509::{Purpose, Roots, parse};
use rcgen::{BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair};
use rustls::pki_types::{CertificateDer, UnixTime};

/// A root, an intermediate and a leaf.
fn chain(change_root: fn(&mut CertificateParams)) -> [CertificateDer<'static>; 3] {
    let mut issuer = None;
    ["anchor", "intermediate", "root"].map(|name| {
        let mut params = CertificateParams::new(["a.test".to_owned()]).unwrap();
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let key = KeyPair::generate().unwrap();
        let certificate = match &issuer {
            Some(issuer) => params.signed_by(&key, issuer),
            None => {
                change_root(&mut params);
                params.self_signed(&key)
            }
        };
        issuer = Some(Issuer::new(params, key));
        certificate.unwrap().der().clone()
    })
}

fn verify(chain: &[CertificateDer<'static>; 3]) -> Result<(), String> {
    let roots = Roots::new(&chain[..1]);
    let verified = roots.verify(&parse(&chain[2])?, &[parse(&chain[1])?], Purpose::Client, UnixTime::now());
    verified.map_err(|error| error.to_string())
}

#[test]
fn a_trust_anchor_is_checked_like_any_issuer() {
    assert_eq!(verify(&chain(|_| {})), Ok(()));
    for (chain, cause) in [
        (chain(|root| root.is_ca = IsCa::ExplicitNoCa), "issuer is not a CA"),
        (chain(|root| root.is_ca = IsCa::NoCa), "no basic constraints"),
        (chain(|root| root.is_ca = IsCa::Ca(BasicConstraints::Constrained(0))), "path length"),
        (chain(|root| root.not_after = rcgen::date_time_ymd(2001, 1, 1)), "expired"),
        (chain(|root| root.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth]), "no clientAuth"),
        (chain(|root| root.key_usages = vec![rcgen::KeyUsagePurpose::CrlSign]), "no keyCertSign"),
    ] {
        let error = verify(&chain).unwrap_err();
        assert!(error.contains(cause) && error.contains("CN=anchor"), "{cause}: {error}");
    }
}

#[test]
fn every_flipped_bit_and_every_truncation_is_rejected() {
    let mut chain = chain(|_| {});
    let leaf = chain[2].to_vec();
    for bit in 0..leaf.len() * 8 {
        let mut damaged = leaf.clone();
        damaged[bit / 8] ^= 1 << (bit % 8);
        chain[2] = damaged.into();
        assert!(verify(&chain).is_err(), "bit {bit} of {leaf:02x?}");
        assert!(parse(&leaf[..bit / 8]).is_err());
    }
}
