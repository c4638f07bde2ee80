//! Encodes JSON as protobuf while it is parsed, without a tree. prost-reflect still converts each scalar.

use super::integers;
use bytes::Bytes;
use prost::Message as _;
use prost::encoding::{WireType, encode_key, encode_varint};
use prost_reflect::{DeserializeOptions, DynamicMessage, FieldDescriptor, Kind, MessageDescriptor};
use serde::de::{DeserializeSeed, Deserializer, Error, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fmt;
use tonic::Status;

pub(super) fn framed(described: &MessageDescriptor, text: &[u8]) -> Result<Bytes, Status> {
    let encoded = serde_json::Deserializer::from_slice(text).deserialize_map(Message(described));
    let encoded = encoded.map_err(|error| Status::invalid_argument(error.to_string()))?;
    let length = u32::try_from(encoded.len())
        .map_err(|_| Status::resource_exhausted("grpc: received message larger than max"))?;
    Ok([&[0][..], &length.to_be_bytes(), &encoded].concat().into())
}

struct Message<'a>(&'a MessageDescriptor);

impl<'de> Visitor<'de> for Message<'_> {
    type Value = Vec<u8>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a map")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Vec<u8>, A::Error> {
        // By number, so that the last of two equal names wins.
        let mut fields = BTreeMap::new();
        while let Some(name) = map.next_key::<String>()? {
            let Some(field) =
                self.0.get_field_by_json_name(&name).or_else(|| self.0.get_field_by_name(&name))
            else {
                map.next_value::<IgnoredAny>()?;
                continue;
            };
            let Some(encoded) = map.next_value_seed(Field { field: &field, is_item: false })? else {
                continue;
            };
            if let Some(oneof) = field.containing_oneof()
                && oneof.fields().any(|other| fields.contains_key(&other.number()))
            {
                return Err(Error::custom(format!("multiple fields provided for oneof '{}'", oneof.name())));
            }
            fields.insert(field.number(), encoded);
        }
        Ok(Vec::from_iter(fields.into_values()).concat())
    }
}

/// Yields a field with its key, or `None` for null.
#[derive(Clone, Copy)]
struct Field<'a> {
    field: &'a FieldDescriptor,
    /// It is one item of a repeated field.
    is_item: bool,
}

impl Field<'_> {
    fn scalar<E: Error>(self, value: Value) -> Result<Option<Vec<u8>>, E> {
        let parent = self.field.parent_message().clone();
        let mut tree =
            json!({ self.field.name(): if self.is_item { Value::Array(vec![value]) } else { value } });
        integers::normalize(&mut tree, &Kind::Message(parent.clone()));
        let options = DeserializeOptions::new().deny_unknown_fields(false);
        let message = DynamicMessage::deserialize_with_options(parent, tree, &options).map_err(E::custom)?;
        Ok(Some(message.encode_to_vec()))
    }

    fn is_list(self) -> bool {
        self.field.is_list() && !self.is_item
    }
}

impl<'de> DeserializeSeed<'de> for Field<'_> {
    type Value = Option<Vec<u8>>;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Self::Value, D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Field<'_> {
    type Value = Option<Vec<u8>>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "a value of field {}", self.field.name())
    }

    fn visit_unit<E: Error>(self) -> Result<Self::Value, E> {
        if self.is_item { self.scalar(Value::Null) } else { Ok(None) }
    }

    fn visit_bool<E: Error>(self, value: bool) -> Result<Self::Value, E> {
        self.scalar(value.into())
    }

    fn visit_i64<E: Error>(self, value: i64) -> Result<Self::Value, E> {
        self.scalar(value.into())
    }

    fn visit_u64<E: Error>(self, value: u64) -> Result<Self::Value, E> {
        self.scalar(value.into())
    }

    fn visit_f64<E: Error>(self, value: f64) -> Result<Self::Value, E> {
        self.scalar(value.into())
    }

    fn visit_str<E: Error>(self, value: &str) -> Result<Self::Value, E> {
        // An unknown name is skipped like an unknown field.
        if !self.is_list()
            && self.field.kind().as_enum().is_some_and(|names| names.get_value_by_name(value).is_none())
        {
            return Ok(None);
        }
        self.scalar(value.into())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Self::Value, A::Error> {
        if !self.is_list() {
            return Err(Error::invalid_type(serde::de::Unexpected::Seq, &self));
        }
        let mut encoded = Vec::new();
        while let Some(item) = items.next_element_seed(Field { is_item: true, ..self })? {
            encoded.extend(item.unwrap_or_default());
        }
        Ok(Some(encoded))
    }

    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<Self::Value, A::Error> {
        let (Kind::Message(described), false) = (self.field.kind(), self.is_list()) else {
            return Err(Error::invalid_type(serde::de::Unexpected::Map, &self));
        };
        let (body, mut encoded) = (Message(&described).visit_map(map)?, Vec::new());
        encode_key(self.field.number(), WireType::LengthDelimited, &mut encoded);
        encode_varint(body.len() as u64, &mut encoded);
        encoded.extend(body);
        Ok(Some(encoded))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::frame::PREFIX_BYTES;
    use crate::json::{Described, message, text};
    use detcd_engine::random::Random;

    const SCALARS: [&str; 12] = [
        "null",
        "true",
        "0",
        "1",
        "-7",
        "2.0",
        "1.5",
        r#""""#,
        r#""YQ==""#,
        r#""12""#,
        r#""1e1""#,
        r#""MOD""#,
    ];

    /// Mostly valid, with duplicates, unknown fields and wrong types.
    fn object(random: &mut Random, described: &MessageDescriptor, depth: u64) -> String {
        let all = Vec::from_iter(described.fields());
        let entries = (0..random.below(4)).map(|_| {
            let Some(field) = all.get(random.below(all.len() as u64 + 1) as usize) else {
                return r#""unknown":[{"a":1}]"#.to_owned();
            };
            let name = if random.below(2) == 0 { field.name() } else { field.json_name() };
            let (is_list, count) = (field.is_list() != (random.below(30) == 0), random.below(3));
            let mut item = |_| match field.kind() {
                Kind::Message(inner) if depth > 0 => object(random, &inner, depth - 1),
                Kind::Bytes | Kind::String if random.below(4) > 0 => r#""YQ==""#.to_owned(),
                _ => SCALARS[random.below(SCALARS.len() as u64) as usize].to_owned(),
            };
            match is_list {
                true => format!(r#""{name}":[{}]"#, Vec::from_iter((0..count).map(item)).join(",")),
                false => format!(r#""{name}":{}"#, item(0)),
            }
        });
        format!("{{{}}}", Vec::from_iter(entries).join(","))
    }

    #[test]
    fn transcoding_matches_tree_parser() {
        let (all, mut accepted) = (Described::of_all(), 0);
        let methods = all.methods();
        let public = Vec::from_iter(methods.iter().filter(|name| !name.starts_with("detcd")));
        for seed in 0..10_000 {
            let random = &mut Random::new(seed);
            let name =
                if seed % 2 == 0 { "etcdserverpb.KV/Txn" } else { public[seed as usize / 2 % public.len()] };
            let described = all.method(name).input();
            let json = object(random, &described, 4);
            let tree = message(described.clone(), json.as_bytes()).ok().map(|message| text(&message));
            let decode =
                |framed: Bytes| DynamicMessage::decode(described.clone(), &framed[PREFIX_BYTES..]).unwrap();
            let found = framed(&described, json.as_bytes()).ok().map(|framed| text(&decode(framed)));
            // After an error, the tree is built again from a map, which has forgotten the first of two equal names.
            let has_duplicates = serde_json::from_str::<Value>(&json).unwrap().to_string().len() < json.len();
            let may_differ = has_duplicates
                && DynamicMessage::deserialize_with_options(
                    described.clone(),
                    &mut serde_json::Deserializer::from_str(&json),
                    &DeserializeOptions::new().deny_unknown_fields(false),
                )
                .is_err();
            assert!(
                found == tree || may_differ,
                "{name} {json} gives {found:?}; replay: cargo test -p detcd-codec tree_parser"
            );
            accepted += usize::from(found.is_some_and(|text| text != "{}"));
        }
        assert!(accepted > 1000, "only {accepted} requests were valid and not empty");
    }
}
