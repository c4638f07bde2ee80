//! JSON Web Tokens (JWT), signed with the operator's key. Any member can verify a token that another issued, even
//! after a restart. A token cannot be revoked before it expires, but it carries the auth revision, so KV requests
//! reject it after a change to users, roles or passwords.
//!
//! One signing method is configured, and a token with another method is rejected before its signature is checked.
//! This stops unsigned tokens and tokens that use the public key as an HMAC secret.

mod elliptic;
#[cfg(test)]
mod tests;

use self::elliptic::EllipticKeys;
use detcd_engine::request::{Identity, RequestError};
use detcd_flags::{SignedSettings, TokenKind};
use detcd_member::callers::SignedTokens;
use detcd_member::clock::unix_secs;
use detcd_net::reload::FromFiles;
use jsonwebtoken::jwk::Jwk;
use jsonwebtoken::{
    Algorithm, AlgorithmFamily, DecodingKey, EncodingKey, Header, Validation, decode, encode,
};
use serde_json::{Value, json};
use std::error::Error;
use std::path::Path;
use std::sync::Arc;

/// No token is as long: so much is not even read.
const TOKEN_BYTES_MAX: usize = 8 * 1024;

/// See the module.
#[derive(Debug)]
struct JsonWebTokens {
    keys: Arc<FromFiles<Keys, String>>,
    ttl_secs: u64,
}

/// A pair of keys, and the one method that they are for.
enum Keys {
    Elliptic(EllipticKeys),
    /// Of all other methods.
    Library {
        method: Algorithm,
        verifying: DecodingKey,
        /// Where there is a private key.
        signing: Option<EncodingKey>,
    },
}

/// What a token of ours says.
struct Claims<'a> {
    identity: &'a Identity,
    until_secs: u64,
}

impl Claims<'_> {
    fn to_json(&self) -> Value {
        let Identity { name, auth_revision } = self.identity;
        json!({ "username": name, "revision": auth_revision, "exp": self.until_secs })
    }
}

/// Where there are no tokens at all.
#[derive(Debug)]
struct NoTokens;

/// What these flags want in the place of simple tokens. Changed keys are taken for as long as the process runs; a token that
/// the ones before have signed is good no longer then, and its client logs in again.
///
/// # Errors
/// A key is missing, cannot be read, or does not fit the method or the other key.
pub(crate) fn signed_tokens(kind: &TokenKind) -> Result<Option<Arc<dyn SignedTokens>>, String> {
    match kind {
        TokenKind::Simple => Ok(None),
        TokenKind::None => Ok(Some(Arc::new(NoTokens))),
        TokenKind::Signed(settings) => {
            let tokens = JsonWebTokens::new(settings)?;
            tokio::spawn(Arc::clone(&tokens.keys).keep_current());
            Ok(Some(Arc::new(tokens)))
        }
    }
}

/// Loads the keys as a start does.
///
/// # Errors
/// A key is missing, cannot be read, or does not fit the method or the other key.
pub fn check_token_keys(kind: &TokenKind) -> Result<(), String> {
    match kind {
        TokenKind::Simple | TokenKind::None => Ok(()),
        TokenKind::Signed(settings) => JsonWebTokens::new(settings).map(drop),
    }
}

impl JsonWebTokens {
    fn new(settings: &SignedSettings) -> Result<JsonWebTokens, String> {
        let files = [&settings.public_key, &settings.private_key].into_iter().flatten().cloned().collect();
        let to_read = settings.clone();
        let read = move || Keys::read(&to_read).map_err(|error| error.to_string());
        let keys =
            FromFiles::new("token key", files, read).map_err(|error| format!("--auth-token: {error}"))?;
        Ok(JsonWebTokens { keys: Arc::new(keys), ttl_secs: settings.ttl_secs })
    }
}

impl SignedTokens for JsonWebTokens {
    fn sign(&self, identity: &Identity) -> Result<String, RequestError> {
        self.keys.current().sign(identity, unix_secs().saturating_add(self.ttl_secs))
    }

    fn verify(&self, token: &[u8]) -> Option<Identity> {
        self.keys.current().verify(token)
    }
}

impl Keys {
    fn read(settings: &SignedSettings) -> Result<Keys, Box<dyn Error>> {
        let file = |path: &Option<_>| path.as_deref().map(read_key).transpose();
        let (public, private) = (file(&settings.public_key)?, file(&settings.private_key)?);
        let keys = match EllipticKeys::read(&settings.method, public.as_deref(), private.as_deref()) {
            Some(keys) => Keys::Elliptic(keys?),
            None => Keys::of_library(&settings.method, public.as_deref(), private.as_deref())?,
        };
        keys.check()?;
        Ok(keys)
    }

    fn of_library(
        method: &str,
        public: Option<&[u8]>,
        private: Option<&[u8]>,
    ) -> Result<Keys, Box<dyn Error>> {
        let method: Algorithm = method.parse().map_err(|_| {
            format!(
                "unsupported sign-method {method:?}; expected RS, PS, ES or HS with 256, 384 or 512 (such as \
                 RS256), or EdDSA"
            )
        })?;
        let signing = private.map(|key| signing_key(method, key)).transpose()?;
        let verifying = match (method.family(), public, &signing) {
            (AlgorithmFamily::Rsa, Some(key), _) => DecodingKey::from_rsa_pem(key)?,
            (AlgorithmFamily::Ed, Some(key), _) => DecodingKey::from_ed_pem(key)?,
            // A secret is both keys; of a private key the public one is made, as in etcd.
            (_, _, Some(key)) => DecodingKey::from_jwk(&Jwk::from_encoding_key(key, method)?)?,
            (_, _, None) => return Err("missing key data".into()),
        };
        Ok(Keys::Library { method, verifying, signing })
    }

    /// Whether what the one key signs is good by the other.
    fn check(&self) -> Result<(), Box<dyn Error>> {
        let probe = Identity { name: "probe".to_owned(), auth_revision: 1 };
        let Some(token) = self.signed(&Claims { identity: &probe, until_secs: unix_secs() + 60 }) else {
            return Ok(());
        };
        let token = token.map_err(|error| format!("priv-key cannot sign: {error}"))?;
        if self.verify(token.as_bytes()) == Some(probe) {
            Ok(())
        } else {
            Err("public and private keys don't match".into())
        }
    }

    fn sign(&self, identity: &Identity, until_secs: u64) -> Result<String, RequestError> {
        let token = self.signed(&Claims { identity, until_secs }).ok_or(RequestError::VerifyOnly)?;
        // The key was tried when it was read.
        token.map_err(|_| RequestError::AuthFailed)
    }

    /// `None`: there is no private key.
    fn signed(&self, claims: &Claims) -> Option<Result<String, Box<dyn Error>>> {
        match self {
            Keys::Elliptic(keys) => keys.sign(claims),
            Keys::Library { method, signing, .. } => {
                let token = encode(&Header::new(*method), &claims.to_json(), signing.as_ref()?);
                Some(token.map_err(Into::into))
            }
        }
    }

    fn verify(&self, token: &[u8]) -> Option<Identity> {
        if token.len() > TOKEN_BYTES_MAX {
            return None;
        }
        let claims = match self {
            Keys::Elliptic(keys) => keys.verify(std::str::from_utf8(token).ok()?)?,
            Keys::Library { method, verifying, .. } => {
                let mut validation = Validation::new(*method);
                // Looked at below, for all methods alike.
                validation.validate_exp = false;
                validation.validate_aud = false;
                validation.required_spec_claims.clear();
                decode::<Value>(token, verifying, &validation).ok()?.claims
            }
        };
        if !is_of_now(&claims, unix_secs()) {
            return None;
        }
        let name = claims.get("username")?.as_str()?.to_owned();
        let auth_revision = claims.get("revision")?;
        // JSON has one number type, and some issuers write 4 as 4.0.
        let auth_revision =
            auth_revision.as_u64().or_else(|| auth_revision.as_f64()?.to_string().parse().ok())?;
        Some(Identity { name, auth_revision })
    }
}

/// As etcd: what is not said is not asked for. A token without an end has none. Times may have fractions (RFC 7519, 2).
fn is_of_now(claims: &Value, now_secs: u64) -> bool {
    let time = |name| claims.get(name).map(|time| time.as_f64().unwrap_or(f64::NAN));
    // Exact until the year 285 million.
    #[expect(clippy::cast_precision_loss, reason = "seconds of this age")]
    let now = now_secs as f64;
    time("exp").is_none_or(|end| now < end) && time("nbf").is_none_or(|start| start <= now)
}

impl SignedTokens for NoTokens {
    fn sign(&self, _: &Identity) -> Result<String, RequestError> {
        Err(RequestError::InvalidAuthToken)
    }

    fn verify(&self, _: &[u8]) -> Option<Identity> {
        None
    }
}

fn read_key(path: &Path) -> Result<Vec<u8>, String> {
    std::fs::read(path).map_err(|error| format!("{}: {error}", path.display()))
}

fn signing_key(method: Algorithm, key: &[u8]) -> Result<EncodingKey, Box<dyn Error>> {
    Ok(match method.family() {
        AlgorithmFamily::Hmac => EncodingKey::from_secret(key)?,
        AlgorithmFamily::Rsa => EncodingKey::from_rsa_pem(key)?,
        // Not asked of this library: `elliptic` has all that there are.
        AlgorithmFamily::Ec => EncodingKey::from_ec_pem(key)?,
        AlgorithmFamily::Ed => EncodingKey::from_ed_pem(key)?,
    })
}
