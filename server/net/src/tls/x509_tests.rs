//! The rules for trust anchors, the bounds on work, and malformed input. The comparison with etcd is in `server/tests/compat/go/certificates`.

use super::x509::{Purpose, Roots, check_key, common_name, parse};
use rcgen::{
    BasicConstraints, CertificateParams, CustomExtension, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer,
    KeyPair, SanType,
};
use rustls::pki_types::{CertificateDer, UnixTime};
use x509_parser::prelude::{FromDer, SubjectPublicKeyInfo};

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
fn trust_anchor_is_validated_like_other_issuers() {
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

fn named(common_name: &str, is_ca: IsCa) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, common_name);
    params.is_ca = is_ca;
    params
}

const CA: IsCa = IsCa::Ca(BasicConstraints::Unconstrained);

/// Thirty CAs with one subject and key, so that each verifies all the others. The first is issued by `issuer`.
fn mutual_issuers(issuer: &Issuer<'_, KeyPair>) -> Vec<CertificateDer<'static>> {
    let key = KeyPair::generate().unwrap();
    let first = named("mutual", CA).signed_by(&key, issuer).unwrap().der().clone();
    let others = (1..30).map(|number| {
        let mut params = named("mutual", CA);
        params.subject_alt_names = vec![SanType::DnsName(format!("{number}.test").try_into().unwrap())];
        params.self_signed(&key).unwrap().der().clone()
    });
    [first].into_iter().chain(others).collect()
}

/// The validator copies the path at each step of its search. If the search ran, it would reach the signature limit.
#[test]
fn path_search_skips_untrusted_certificates() {
    let (root_key, client_key) = (KeyPair::generate().unwrap(), KeyPair::generate().unwrap());
    let roots = Roots::new(&[named("root", CA).self_signed(&root_key).unwrap().der().clone()]);
    let root = Issuer::new(named("root", CA), root_key);
    let client = named("client", IsCa::ExplicitNoCa).signed_by(&client_key, &root).unwrap();
    for (issuer, cause) in [
        (Issuer::new(named("root", CA), KeyPair::generate().unwrap()), "UnknownIssuer"),
        (Issuer::new(named("client", CA), client_key), "issuer is not a CA"),
    ] {
        let presented = mutual_issuers(&issuer);
        let mut presented: Vec<_> = presented.iter().map(|der| parse(der).unwrap()).collect();
        let leaf = presented.pop().unwrap();
        presented.push(parse(client.der()).unwrap());
        let error = roots.verify(&leaf, &presented, Purpose::Client, UnixTime::now()).unwrap_err();
        assert!(error.to_string().contains(cause), "{error}");
    }
}

#[test]
fn duplicate_intermediates_do_not_exhaust_signature_limit() {
    let [root, intermediate, leaf] = chain(|_| {});
    let (roots, copies) = (Roots::new(&[root]), vec![parse(&intermediate).unwrap(); 120]);
    assert_eq!(roots.verify(&parse(&leaf).unwrap(), &copies, Purpose::Client, UnixTime::now()), Ok(()));
}

fn self_signed(params: &CertificateParams) -> Vec<u8> {
    params.self_signed(&KeyPair::generate().unwrap()).unwrap().der().to_vec()
}

/// Replaces the last occurrence of `old`, which leaves the signature invalid.
fn patched(mut der: Vec<u8>, old: &[u8], new: &[u8]) -> Vec<u8> {
    let at = der.windows(old.len()).rposition(|window| window == old).unwrap();
    der[at..at + old.len()].copy_from_slice(new);
    der
}

/// `x509-parser` ends a name at the first component that it cannot read. Go skips an empty one, and takes the last CN.
#[test]
fn malformed_component_does_not_truncate_subject() {
    let mut params = named("root", IsCa::NoCa);
    params.distinguished_name.push(DnType::OrganizationName, "o");
    params.distinguished_name.push(DnType::CustomDnType(vec![2, 5, 4, 3]), "alice");
    let der = self_signed(&params);
    assert_eq!(common_name(&parse(&der).unwrap()).unwrap(), "alice");
    for malformed in [
        b"\x31\x00\x31\x00\x31\x00\x31\x00\x31\x00\x31\x00", // empty sets
        b"\x30\x0a\x30\x08\x06\x03\x55\x04\x0a\x0c\x01o",    // not a set
        b"\x31\x0a\x30\x06\x06\x01\x55\x0c\x01o\x05\x00",    // NULL after an attribute
        b"\x31\x0a\x30\x08\x04\x03\x55\x04\x03\x0c\x01o",    // the type is not an OID
        b"\x31\x0a\x30\x08\x06\x03\x55\x80\x03\x0c\x01o",    // the OID is not minimal
    ] {
        let der = patched(der.clone(), b"\x31\x0a\x30\x08\x06\x03\x55\x04\x0a\x0c\x01o", malformed);
        assert_eq!(parse(&der).map(|parsed| common_name(&parsed)).ok(), None, "{malformed:02x?}");
    }
}

#[test]
fn attribute_that_is_not_a_string_is_accepted_but_names_nobody() {
    let mut params = named("root", IsCa::NoCa);
    params.distinguished_name.push(DnType::OrganizationName, "o");
    let der = self_signed(&params);
    for (attribute, expected) in [
        (b"\x55\x04\x2d\x03\x01\x00", Ok(Some("root"))), // a unique identifier, which is a bit string
        (b"\x55\x04\x03\x04\x01o", Ok(None)),            // a second CN, as an octet string
        (b"\x55\x04\x0a\x0c\x01\xff", Err(())),          // invalid UTF-8
    ] {
        let der = patched(der.clone(), b"\x55\x04\x0a\x0c\x01o", attribute);
        let found = parse(&der).map(|parsed| common_name(&parsed)).map_err(drop);
        assert_eq!(found, expected.map(|name| name.map(str::to_owned)), "{attribute:02x?}");
    }
}

/// `x509-parser` ignores these tags. Go, and so a CA that is written in Go, ignores or rejects the field.
#[test]
fn field_with_wrong_tag_is_rejected() {
    let mut params = named("a", IsCa::NoCa);
    params.subject_alt_names = vec![SanType::IpAddress([10, 2, 0, 1].into())];
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
    let constraints = b"\x30\x0a\xa0\x08\x30\x06\x82\x04test".to_vec();
    params.custom_extensions = vec![CustomExtension::from_oid_content(&[2, 5, 29, 30], constraints)];
    let der = self_signed(&params);
    let extensions = parse(&der)
        .unwrap()
        .tbs_certificate
        .as_ref()
        .windows(4)
        .position(|w| matches!(w, [0xa3, _, 0x30, _]));
    let extensions = &der[4 + extensions.unwrap()..][..12];
    let accepted: Vec<&str> = [
        ("IP SAN", &b"\x87\x04\x0a\x02\x00\x01"[..], 0xa7),
        ("key purpose", b"\x06\x08\x2b\x06\x01\x05\x05\x07\x03\x02", 0x04),
        ("extension ID", b"\x06\x03\x55\x1d\x11", 0x04),
        ("extensions", extensions, 0x83),
        ("permitted subtrees", b"\xa0\x08\x30\x06", 0x80),
    ]
    .into_iter()
    .filter(|(_, field, tag)| parse(&patched(der.clone(), field, &[&[*tag], &field[1..]].concat())).is_ok())
    .map(|(name, ..)| name)
    .collect();
    assert_eq!(accepted, [""; 0]);
}

/// Formatting an OID takes quadratic time, and the result is logged.
#[test]
fn oversized_algorithm_is_not_formatted() {
    let value = |tag: u8, content: &[u8]| {
        [&[tag, 0x82], &u16::try_from(content.len()).unwrap().to_be_bytes()[..], content].concat()
    };
    let algorithm = value(0x30, &value(0x06, &[&[0x2a][..], &[0xff; 2000], &[0x7f]].concat()));
    let der = value(0x30, &[&algorithm[..], b"\x03\x02\x00\x00"].concat());
    let error = check_key(&SubjectPublicKeyInfo::from_der(&der).unwrap().1).unwrap_err();
    assert!(error.len() < 200, "{} bytes", error.len());
}

#[test]
fn unsupported_key_error_names_curve_or_algorithm() {
    for (der, name) in [
        (&b"\x30\x16\x30\x10\x06\x07\x2a\x86\x48\xce\x3d\x02\x01\x06\x05\x2b\x81\x04\x00\x0a\x03\x02\x00\x04"[..], "1.3.132.0.10"),
        (b"\x30\x0c\x30\x06\x06\x02\x2a\x03\x05\x00\x03\x02\x00\x00", "1.2.3"),
    ] {
        let error = check_key(&SubjectPublicKeyInfo::from_der(der).unwrap().1).unwrap_err();
        assert!(error.starts_with(&format!("{name} keys")), "{error}");
    }
}

#[test]
fn explicit_policy_must_be_shared_by_chain() {
    let (a, b) = (&b"\x30\x06\x30\x04\x06\x02\x2a\x03"[..], &b"\x30\x06\x30\x04\x06\x02\x2a\x04"[..]);
    let any = &b"\x30\x08\x30\x06\x06\x04\x55\x1d\x20\x00"[..];
    let extension = |arc, value: &[u8]| CustomExtension::from_oid_content(&[2, 5, 29, arc], value.to_vec());
    for (policy, inhibit_any_after, is_accepted) in
        [(a, 0, true), (b, 0, false), (any, 1, true), (any, 0, false)]
    {
        let [root_key, ca_key, leaf_key] = [(); 3].map(|()| KeyPair::generate().unwrap());
        let (root, mut ca, mut leaf) = (named("root", CA), named("ca", CA), named("leaf", IsCa::NoCa));
        ca.custom_extensions = vec![
            extension(32, a),
            extension(36, b"\x30\x03\x80\x01\x00"),
            extension(54, &[2, 1, inhibit_any_after]),
        ];
        leaf.custom_extensions = vec![extension(32, policy)];
        let chain = [
            root.self_signed(&root_key),
            ca.signed_by(&ca_key, &Issuer::from_params(&root, &root_key)),
            leaf.signed_by(&leaf_key, &Issuer::from_params(&ca, &ca_key)),
        ];
        let result = verify(&chain.map(|certificate| certificate.unwrap().der().clone()));
        assert_eq!(result.is_ok(), is_accepted, "{policy:02x?}: {result:?}");
    }
}
