//! Who is believed, and who is not.

use super::*;
use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use std::path::PathBuf;

fn identity() -> Identity {
    Identity { name: "alice".to_owned(), auth_revision: 7 }
}

fn by_secret(secret: &[u8]) -> Keys {
    Keys::Library {
        method: Algorithm::HS256,
        verifying: DecodingKey::from_secret(secret).unwrap(),
        signing: Some(EncodingKey::from_secret(secret).unwrap()),
    }
}

fn soon() -> u64 {
    unix_secs() + 60
}

#[test]
fn token_verifies_only_with_same_key() {
    let tokens = by_secret(&[7; 64]);
    let token = tokens.sign(&identity(), soon()).unwrap();
    assert_eq!(tokens.verify(token.as_bytes()), Some(identity()));
    assert_eq!(by_secret(&[8; 64]).verify(token.as_bytes()), None);
    assert_eq!(tokens.verify(&token.as_bytes()[1..]), None);
    assert_eq!(tokens.verify(&vec![b'.'; 1024 * 1024]), None);
    assert_eq!(tokens.verify(b""), None);
}

#[test]
fn expired_token_is_rejected() {
    let tokens = by_secret(&[7; 64]);
    let late = tokens.sign(&identity(), unix_secs() - 1).unwrap();
    assert_eq!(tokens.verify(late.as_bytes()), None);
    for (claims, good) in [
        (json!({}), true),
        (json!({ "exp": 11 }), true),
        (json!({ "exp": 10 }), false),
        (json!({ "exp": 10.5 }), true),
        (json!({ "exp": "never" }), false),
        (json!({ "nbf": 10 }), true),
        (json!({ "nbf": 10.5 }), false),
        (json!({ "nbf": null }), false),
    ] {
        assert_eq!(is_of_now(&claims, 10), good, "{claims}");
    }
}

#[test]
fn unsigned_or_wrong_algorithm_token_is_rejected() {
    let tokens = by_secret(&[7; 64]);
    let claims = json!({ "username": "root", "revision": 7, "exp": soon() });
    let encoded = |value: &Value| URL_SAFE_NO_PAD.encode(value.to_string());
    for method in ["none", "HS512", "RS256"] {
        let header = encoded(&json!({ "alg": method, "typ": "JWT" }));
        let unsigned = format!("{header}.{}.", encoded(&claims));
        assert_eq!(tokens.verify(unsigned.as_bytes()), None, "{method}");
    }
    let other = Header::new(Algorithm::HS512);
    let other = encode(&other, &claims, &EncodingKey::from_secret(&[7; 64]).unwrap()).unwrap();
    assert_eq!(tokens.verify(other.as_bytes()), None);
}

#[test]
fn signing_requires_private_key() {
    let verifying = DecodingKey::from_secret(&[7; 64]).unwrap();
    let tokens = Keys::Library { method: Algorithm::HS256, verifying, signing: None };
    assert_eq!(tokens.sign(&identity(), soon()), Err(RequestError::VerifyOnly));
    assert_eq!(NoTokens.sign(&identity()), Err(RequestError::InvalidAuthToken));
    assert_eq!(NoTokens.verify(b"x"), None);
}

/// The files of a new pair of keys.
fn pair(dir: &Path, name: &str, algorithm: &'static rcgen::SignatureAlgorithm) -> [Option<PathBuf>; 2] {
    write(dir, name, &rcgen::KeyPair::generate_for(algorithm).unwrap())
}

/// As openssl writes it, without the public key in it.
fn ed25519() -> rcgen::KeyPair {
    let key = [&b"\x30\x2e\x02\x01\x00\x30\x05\x06\x03\x2b\x65\x70\x04\x22\x04\x20"[..], &[7; 32]].concat();
    let pem = format!("-----BEGIN PRIVATE KEY-----\n{}\n-----END PRIVATE KEY-----\n", STANDARD.encode(key));
    rcgen::KeyPair::from_pem(&pem).unwrap()
}

fn write(dir: &Path, name: &str, pair: &rcgen::KeyPair) -> [Option<PathBuf>; 2] {
    [("pub", pair.public_key_pem()), ("key", pair.serialize_pem())].map(|(extension, pem)| {
        let path = dir.join(name).with_extension(extension);
        std::fs::write(&path, pem).unwrap();
        Some(path)
    })
}

fn settings(method: &str, public_key: &Option<PathBuf>, private_key: &Option<PathBuf>) -> SignedSettings {
    let (public_key, private_key) = (public_key.clone(), private_key.clone());
    SignedSettings { method: method.to_owned(), public_key, private_key, ttl_secs: 60 }
}

#[test]
fn keys_must_match_each_other_and_algorithm() {
    let dir = tempfile::tempdir().unwrap();
    let pair = |name, algorithm| pair(dir.path(), name, algorithm);
    let read = |method, public, private| JsonWebTokens::new(&settings(method, public, private));
    let [ec, ec_key] = pair("ec", &rcgen::PKCS_ECDSA_P256_SHA256);
    let [ec384, ec384_key] = pair("ec384", &rcgen::PKCS_ECDSA_P384_SHA384);
    let [ec521, ec521_key] = pair("ec521", &rcgen::PKCS_ECDSA_P521_SHA512);
    let [ed, ed_key] = write(dir.path(), "ed", &ed25519());
    let [rsa, rsa_key] = pair("rsa", &rcgen::PKCS_RSA_SHA256);
    let [other, _] = pair("other", &rcgen::PKCS_ECDSA_P256_SHA256);
    for (method, public, private) in [
        ("ES256", &ec, &ec_key),
        ("ES384", &ec384, &ec384_key),
        ("ES512", &ec521, &ec521_key),
        ("EdDSA", &ed, &ed_key),
        ("RS256", &rsa, &rsa_key),
        ("PS512", &rsa, &rsa_key),
    ] {
        let token = read(method, public, private).unwrap().sign(&identity()).unwrap();
        for (public, private) in [(public, &None), (&None, private)] {
            let tokens = read(method, public, private).unwrap();
            assert_eq!(tokens.verify(token.as_bytes()), Some(identity()), "{method}");
        }
    }
    for (method, public, private) in [
        ("ES256", &other, &ec_key),
        ("ES256", &ec384, &None),
        ("ES512", &None, &ec384_key),
        ("ES256", &ed, &ed_key),
        ("ES256", &None, &None),
        ("HS256", &ec, &None),
        ("none", &ec, &ec_key),
    ] {
        assert!(read(method, public, private).is_err(), "{method}");
    }
}

#[test]
fn reload_uses_valid_keys_and_ignores_invalid_ones() {
    let dir = tempfile::tempdir().unwrap();
    let algorithm = &rcgen::PKCS_ECDSA_P256_SHA256;
    let [_, key] = pair(dir.path(), "ec", algorithm);
    let tokens = JsonWebTokens::new(&settings("ES256", &None, &key)).unwrap();
    let before = tokens.sign(&identity()).unwrap();
    std::fs::write(key.unwrap(), "no key").unwrap();
    tokens.keys.look();
    assert_eq!(tokens.verify(before.as_bytes()), Some(identity()), "the one before is still there");
    pair(dir.path(), "ec", algorithm);
    tokens.keys.look();
    assert_eq!(tokens.verify(before.as_bytes()), None, "another key has signed it");
    let token = tokens.sign(&identity()).unwrap();
    assert_eq!(tokens.verify(token.as_bytes()), Some(identity()));
}

#[test]
fn revision_claim_accepts_integral_float() {
    let key = EncodingKey::from_secret(&[7; 64]).unwrap();
    let tokens = by_secret(&[7; 64]);
    let header = jsonwebtoken::decode_header(tokens.sign(&identity(), 0).unwrap()).unwrap();
    let found = [4.0, 4.5, -4.0].map(|revision| {
        let token =
            jsonwebtoken::encode(&header, &json!({ "username": "a", "revision": revision }), &key).unwrap();
        tokens.verify(token.as_bytes()).map(|identity| identity.auth_revision)
    });
    assert_eq!(found, [Some(4), None, None]);
}
