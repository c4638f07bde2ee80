//! Parses the gRPC metadata of a client request.

use crate::callers::Proof;
use crate::handle::Origin;
use detcd_engine::request::{RequestError, Secret};
use tonic::metadata::MetadataMap;

/// The parsed metadata of a call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct CallMetadata {
    /// Fail instead of waiting if there is no leader, and end a stream after a prolonged time without one.
    pub(super) require_leader: bool,
    /// The caller's credentials.
    pub(super) proof: Proof,
    /// The kind of client, as given by the `MIGRATION` metadata key.
    pub(super) origin: Origin,
}

/// Reads a call's metadata.
pub(super) fn read(metadata: &MetadataMap) -> Result<CallMetadata, RequestError> {
    if let Some(version) = metadata.get("client-api-version")
        && std::str::from_utf8(version.as_bytes()).is_err()
    {
        return Err(RequestError::InvalidClientApiVersion);
    }
    let require_leader = metadata.get("hasleader").is_some_and(|value| value.as_bytes() == b"true");
    Ok(CallMetadata {
        require_leader,
        proof: proof(metadata),
        origin: match metadata.get(super::MIGRATION) {
            None => Origin::Application,
            Some(value) if value == super::REPLAY => Origin::Replay,
            Some(_) => Origin::Tool,
        },
    })
}

/// Extracts the token from the `token` or HTTP `authorization` header, falling back to the client
/// certificate.
fn proof(metadata: &MetadataMap) -> Proof {
    let Some(value) = metadata.get("token").or_else(|| metadata.get("authorization")) else {
        let name = metadata.get(super::CERTIFICATE_NAME);
        let name = name.and_then(|name| std::str::from_utf8(name.as_bytes()).ok());
        return name.map_or(Proof::None, |name| Proof::Certificate(name.to_owned()));
    };
    let value = value.as_bytes();
    let token = value.strip_prefix(b"Bearer ").unwrap_or(value);
    Proof::Token(Secret::new(token.to_vec()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use tonic::metadata::MetadataValue;

    fn metadata(key: &'static str, value: &'static [u8]) -> MetadataMap {
        let mut metadata = MetadataMap::new();
        metadata.insert(key, MetadataValue::try_from(value).unwrap());
        metadata
    }

    #[test]
    fn hasleader_must_be_true_to_require_leader() {
        for (key, value, expected) in [
            ("hasleader", b"true".as_slice(), true),
            ("hasleader", b"false", false),
            ("other", b"true", false),
        ] {
            let found = read(&metadata(key, value)).unwrap();
            assert_eq!(found.require_leader, expected, "{key}");
        }
    }

    #[test]
    fn credentials_are_read_from_supported_headers() {
        let token = |text: &'static str| Proof::Token(Secret::new(text));
        for (key, value, expected) in [
            ("token", b"abc.5".as_slice(), token("abc.5")),
            ("authorization", b"abc.5", token("abc.5")),
            ("authorization", b"Bearer abc.5", token("abc.5")),
            ("token", b"", token("")),
            ("other", b"abc.5", Proof::None),
            ("x-detcd-certificate-name", b"alice", Proof::Certificate("alice".to_owned())),
        ] {
            assert_eq!(read(&metadata(key, value)).unwrap().proof, expected, "{key}");
        }
        let mut both = metadata("authorization", b"later");
        both.insert("token", MetadataValue::from_static("first"));
        assert_eq!(read(&both).unwrap().proof, token("first"));
    }

    #[test]
    fn client_api_version_must_be_utf8() {
        assert_eq!(
            read(&metadata("client-api-version", b"3.7\xff")),
            Err(RequestError::InvalidClientApiVersion)
        );
        assert!(read(&metadata("client-api-version", b"3.7")).is_ok());
    }
}
