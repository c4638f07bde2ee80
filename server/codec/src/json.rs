//! Converts messages to and from JSON by their descriptors, using protobuf's JSON mapping with etcd's options:
//! field names as in the .proto files, zero and empty values omitted, 64-bit integers as strings. Input may contain
//! camel-case names, nulls and unknown fields.

mod integers;
mod transcode;

use crate::frame::Framed;
use bytes::Bytes;
use detcd_member::pb;
use prost_reflect::{
    DescriptorPool, DeserializeOptions, DynamicMessage, Kind, MessageDescriptor, MethodDescriptor,
    SerializeOptions,
};
use tonic::Status;

/// A JSON tree can take a hundred times the size of its text, and the client is not authenticated yet.
const TREE_TEXT_BYTES_MAX: usize = 64 * 1024;
/// A `DynamicMessage` takes hundreds of bytes for each value, so a text with more of them is encoded without one.
const TREE_VALUES_MAX: usize = 1024;

/// All messages and services that clients know.
#[derive(Debug)]
pub struct Described(DescriptorPool);

impl Described {
    pub fn of_all() -> Described {
        Described(DescriptorPool::decode(pb::DESCRIPTORS).expect("our own descriptors are well formed"))
    }

    /// All of them, by name.
    pub fn methods(&self) -> Vec<String> {
        let of_service = |service: prost_reflect::ServiceDescriptor| {
            let name = service.full_name().to_owned();
            service.methods().map(move |method| format!("{name}/{}", method.name())).collect::<Vec<_>>()
        };
        self.0.services().flat_map(of_service).collect()
    }

    /// `package.Service/Method`.
    pub fn method(&self, name: &str) -> MethodDescriptor {
        let (service, method) = name.split_once('/').expect("a service and a method");
        let service = self.0.get_service_by_name(service).expect("a service that is described");
        service.methods().find(|described| described.name() == method).expect("a method that is described")
    }
}

/// A message from text.
pub fn message(described: MessageDescriptor, text: &[u8]) -> Result<DynamicMessage, Status> {
    let options = DeserializeOptions::new().deny_unknown_fields(false);
    let mut reader = serde_json::Deserializer::from_slice(text);
    let normalized = || {
        let mut tree =
            serde_json::from_slice(Some(text).filter(|text| text.len() <= TREE_TEXT_BYTES_MAX)?).ok()?;
        integers::normalize(&mut tree, &Kind::Message(described.clone()));
        DynamicMessage::deserialize_with_options(described.clone(), tree, &options).ok()
    };
    DynamicMessage::deserialize_with_options(described.clone(), &mut reader, &options)
        .or_else(|error| normalized().ok_or_else(|| Status::invalid_argument(error.to_string())))
}

/// A message from text, encoded behind its gRPC prefix. It takes memory in proportion to the text.
#[doc(hidden)]
pub fn framed(described: &MessageDescriptor, text: &[u8]) -> Result<Bytes, Status> {
    match text.iter().filter(|byte| matches!(byte, b',' | b'{' | b'[')).count() <= TREE_VALUES_MAX {
        true => Ok(Framed::whole(&message(described.clone(), text)?)?.first),
        false => transcode::framed(described, text),
    }
}

/// A message as text.
pub fn text(message: &DynamicMessage) -> String {
    let options = SerializeOptions::new().use_proto_field_name(true);
    let mut text = Vec::new();
    let mut writer = serde_json::Serializer::new(&mut text);
    message.serialize_with_options(&mut writer, &options).expect("a message that was decoded can be written");
    String::from_utf8(text).expect("JSON is UTF-8")
}
