//! Helpers for every message: attaching metadata, and the encoding round trip that madsim-tonic skips.

use super::super::CallMetadata;
use prost::Message;
use tonic::metadata::MetadataValue;

/// Builds a request from a message and its metadata.
pub(super) fn with_metadata<T>(message: T, metadata: &CallMetadata) -> tonic::Request<T> {
    let mut request = tonic::Request::new(message);
    if metadata.require_leader {
        request.metadata_mut().insert("hasleader", MetadataValue::from_static("true"));
    }
    if let Some(token) = &metadata.token {
        request.metadata_mut().insert("token", token.parse().expect("letters, a dot and digits"));
    }
    request
}

/// Encodes a message and decodes it again.
pub(super) fn encoded_and_decoded<M: Message + Default>(message: M) -> M {
    M::decode(message.encode_to_vec().as_slice()).expect("what was just encoded")
}
