//! ECDSA token signatures: ES256, ES384 and ES512 (RFC 7518, section 3.4). The library used for the other methods
//! supports neither ES512 nor the private key format of `openssl ecparam -genkey`, which etcd's users rely on.

use super::Claims;
use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::signature::{
    ECDSA_P256_SHA256_FIXED, ECDSA_P256_SHA256_FIXED_SIGNING, ECDSA_P384_SHA384_FIXED,
    ECDSA_P384_SHA384_FIXED_SIGNING, ECDSA_P521_SHA512_FIXED, ECDSA_P521_SHA512_FIXED_SIGNING, EcdsaKeyPair,
    EcdsaSigningAlgorithm, EcdsaVerificationAlgorithm, KeyPair, ParsedPublicKey,
};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, SubjectPublicKeyInfoDer};
use serde_json::{Value, json};
use std::error::Error;
use x509_parser::prelude::{FromDer, X509Certificate};

/// A method by its name in a token, and what it is to the library of cryptography.
struct Method {
    name: &'static str,
    signing: &'static EcdsaSigningAlgorithm,
    verifying: &'static EcdsaVerificationAlgorithm,
}

static METHODS: [Method; 3] = [
    Method { name: "ES256", signing: &ECDSA_P256_SHA256_FIXED_SIGNING, verifying: &ECDSA_P256_SHA256_FIXED },
    Method { name: "ES384", signing: &ECDSA_P384_SHA384_FIXED_SIGNING, verifying: &ECDSA_P384_SHA384_FIXED },
    Method { name: "ES512", signing: &ECDSA_P521_SHA512_FIXED_SIGNING, verifying: &ECDSA_P521_SHA512_FIXED },
];

/// A pair of keys of one curve, and the method that is for it.
pub(super) struct EllipticKeys {
    method: &'static Method,
    public: ParsedPublicKey,
    private: Option<EcdsaKeyPair>,
}

impl EllipticKeys {
    /// Of the texts of the files; a private key has the public one in it. `None`: another kind of method.
    pub(super) fn read(
        method: &str,
        public: Option<&[u8]>,
        private: Option<&[u8]>,
    ) -> Option<Result<EllipticKeys, Box<dyn Error>>> {
        let method = METHODS.iter().find(|known| known.name == method)?;
        Some(EllipticKeys::of_method(method, public, private))
    }

    fn of_method(
        method: &'static Method,
        public: Option<&[u8]>,
        private: Option<&[u8]>,
    ) -> Result<EllipticKeys, Box<dyn Error>> {
        let private = private.map(|pem| private_key(method, pem)).transpose()?;
        let public = match (public, &private) {
            (Some(pem), _) => public_key(pem)?,
            (None, Some(pair)) => pair.public_key().as_ref().to_vec(),
            (None, None) => return Err("missing key data".into()),
        };
        let public = ParsedPublicKey::new(method.verifying, public)
            .map_err(|_| format!("pub-key is not a valid key for {}", method.name))?;
        Ok(EllipticKeys { method, public, private })
    }

    /// `None`: there is no private key.
    pub(super) fn sign(&self, claims: &Claims) -> Option<Result<String, Box<dyn Error>>> {
        let pair = self.private.as_ref()?;
        let header = json!({ "alg": self.method.name, "typ": "JWT" });
        let signed = format!("{}.{}", encoded(&header), encoded(&claims.to_json()));
        Some(match pair.sign(&SystemRandom::new(), signed.as_bytes()) {
            Ok(signature) => Ok(format!("{signed}.{}", URL_SAFE_NO_PAD.encode(signature))),
            Err(error) => Err(error.into()),
        })
    }

    /// What a token says that the private key has signed, whatever time it is.
    pub(super) fn verify(&self, token: &str) -> Option<Value> {
        let (signed, signature) = token.rsplit_once('.')?;
        let (header, claims) = signed.split_once('.')?;
        let header = decoded(header)?;
        // Whoever names something as critical wants no answer from one that does not know it (RFC 7515, 4.1.11).
        if header.get("alg")?.as_str()? != self.method.name || header.get("crit").is_some() {
            return None;
        }
        let signature = URL_SAFE_NO_PAD.decode(signature).ok()?;
        self.public.verify_sig(signed.as_bytes(), &signature).ok()?;
        decoded(claims)
    }
}

fn encoded(value: &Value) -> String {
    URL_SAFE_NO_PAD.encode(value.to_string())
}

fn decoded(part: &str) -> Option<Value> {
    serde_json::from_slice(&URL_SAFE_NO_PAD.decode(part).ok()?).ok()
}

/// PKCS #8 or SEC 1.
fn private_key(method: &Method, pem: &[u8]) -> Result<EcdsaKeyPair, Box<dyn Error>> {
    let der = PrivateKeyDer::from_pem_slice(pem).map_err(|error| format!("priv-key: {error}"))?;
    EcdsaKeyPair::from_private_key_der(method.signing, der.secret_der())
        .map_err(|_| format!("priv-key is not a valid key for {}", method.name).into())
}

/// A public key, or that of a certificate.
fn public_key(pem: &[u8]) -> Result<Vec<u8>, Box<dyn Error>> {
    if let Ok(key) = SubjectPublicKeyInfoDer::from_pem_slice(pem) {
        return Ok(key.to_vec());
    }
    let certificate = CertificateDer::from_pem_slice(pem).map_err(|error| format!("pub-key: {error}"))?;
    let (_, certificate) = X509Certificate::from_der(&certificate)?;
    Ok(certificate.public_key().raw.to_vec())
}

#[cfg(test)]
mod tests {
    use super::*;
    use aws_lc_rs::encoding::{AsDer, EcPrivateKeyRfc5915Der};
    use base64::engine::general_purpose::STANDARD;
    use detcd_engine::request::Identity;

    /// `openssl ecparam -genkey` writes the curve first, and then the key, by SEC 1.
    fn as_openssl_writes(pair: &EcdsaKeyPair) -> String {
        let der: EcPrivateKeyRfc5915Der = pair.private_key().as_der().unwrap();
        format!(
            "-----BEGIN EC PARAMETERS-----\nBggqhkjOPQMBBw==\n-----END EC PARAMETERS-----\n\
             -----BEGIN EC PRIVATE KEY-----\n{}\n-----END EC PRIVATE KEY-----\n",
            STANDARD.encode(der.as_ref())
        )
    }

    fn read(method: &str, public: Option<&str>, private: Option<&str>) -> EllipticKeys {
        EllipticKeys::read(method, public.map(str::as_bytes), private.map(str::as_bytes)).unwrap().unwrap()
    }

    #[test]
    fn openssl_keys_are_accepted() {
        let identity = Identity { name: "alice".to_owned(), auth_revision: 7 };
        let claims = Claims { identity: &identity, until_secs: 1 };
        for method in &METHODS {
            let key = as_openssl_writes(&EcdsaKeyPair::generate(method.signing).unwrap());
            let keys = read(method.name, None, Some(&key));
            let token = keys.sign(&claims).unwrap().unwrap();
            assert_eq!(keys.verify(&token), Some(claims.to_json()), "{}", method.name);
            for other in METHODS.iter().filter(|other| other.name != method.name) {
                let error =
                    EllipticKeys::read(other.name, None, Some(key.as_bytes())).unwrap().err().unwrap();
                assert_eq!(error.to_string(), format!("priv-key is not a valid key for {}", other.name));
            }
        }
    }

    #[test]
    fn public_key_is_read_from_certificate() {
        let pair = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let certificate = rcgen::CertificateParams::default().self_signed(&pair).unwrap().pem();
        let keys = read("ES256", Some(&certificate), Some(&pair.serialize_pem()));
        let identity = Identity { name: "alice".to_owned(), auth_revision: 7 };
        let token = keys.sign(&Claims { identity: &identity, until_secs: 1 }).unwrap().unwrap();
        assert!(read("ES256", Some(&certificate), None).verify(&token).is_some());
    }

    #[test]
    fn tampered_token_is_rejected() {
        let pair = EcdsaKeyPair::generate(METHODS[0].signing).unwrap();
        let keys = read("ES256", None, Some(&as_openssl_writes(&pair)));
        let signed = |header: &Value| {
            let text = format!("{}.{}", encoded(header), encoded(&json!({ "username": "root" })));
            let signature = pair.sign(&SystemRandom::new(), text.as_bytes()).unwrap();
            format!("{text}.{}", URL_SAFE_NO_PAD.encode(signature))
        };
        let good = signed(&json!({ "alg": "ES256" }));
        assert!(keys.verify(&good).is_some());
        assert_eq!(keys.verify(&signed(&json!({ "alg": "none" }))), None);
        assert_eq!(keys.verify(&signed(&json!({ "alg": "ES256", "crit": ["exp"] }))), None);
        for cut in 0..good.len() {
            assert_eq!(keys.verify(&good[..cut]), None);
        }
        let other = encoded(&json!({ "username": "alice" }));
        let parts: Vec<&str> = good.split('.').collect();
        assert_eq!(keys.verify(&[parts[0], &other, parts[2]].join(".")), None);
    }
}
