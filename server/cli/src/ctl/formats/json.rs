//! `-w json`: Go's encoding of etcd's messages, with .proto field names, zero values omitted, unquoted integers and base64 bytes.
//! Lease, watch and per-endpoint responses follow the Go client's own structs.

use super::{Answer, Encoded, FileHash, FileStatus, Rows};
use crate::ctl::go_format::duration;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use detcd_member::pb;
use prost::Message;
use prost_reflect::{DescriptorPool, DynamicMessage, FieldDescriptor, Value};
use std::fmt::Display;
use std::sync::LazyLock;

static MESSAGES: LazyLock<DescriptorPool> =
    LazyLock::new(|| DescriptorPool::decode(pb::DESCRIPTORS).expect("our own descriptors are well formed"));

/// With a new line behind it. Ids of members and clusters are in hexadecimal where that is wanted and the answer is of members.
pub(super) fn rendered(answer: &Answer, is_hex: bool) -> Vec<u8> {
    let encoded = match answer {
        Answer::Watch(answer) => return finished(&watch(answer)),
        Answer::LeaseGranted(answer) => {
            let lease = with_header(answer.header, &[("ID", &answer.id), ("TTL", &answer.ttl)]);
            return finished(&format!("{},\"Error\":{}}}", lease.trim_end_matches('}'), text(&answer.error)));
        }
        Answer::LeaseKept(answer) => {
            return finished(&with_header(answer.header, &[("ID", &answer.id), ("TTL", &answer.ttl)]));
        }
        Answer::TimeToLive(answer, _) => {
            let keys = list(answer.keys.iter().map(|key| bytes(key)));
            let (id, ttl, granted_ttl) = (&answer.id, &answer.ttl, &answer.granted_ttl);
            let fields: [(&str, &dyn Display); 4] =
                [("id", id), ("ttl", ttl), ("granted-ttl", granted_ttl), ("keys", &keys)];
            return finished(&with_header(answer.header, &fields));
        }
        Answer::Leases(answer) => {
            let leases = list(answer.leases.iter().map(|lease| format!("{{\"id\":{}}}", lease.id)));
            return finished(&with_header(answer.header, &[("leases", &leases)]));
        }
        Answer::Rows(rows) => return finished(&self::rows(rows)),
        answer => answer.encoded().expect("all others are messages"),
    };
    let of_members = encoded.name.starts_with("Member");
    finished(&message(&encoded, is_hex && of_members))
}

fn finished(text: &str) -> Vec<u8> {
    format!("{text}\n").into_bytes()
}

fn rows(rows: &Rows) -> String {
    match rows {
        Rows::Health(rows) => list(rows.iter().map(|row| {
            let error =
                if row.error.is_empty() { String::new() } else { format!(",\"error\":{}", text(&row.error)) };
            let (endpoint, is_healthy, took) =
                (text(&row.endpoint), row.error.is_empty(), text(&duration(row.took)));
            format!("{{\"endpoint\":{endpoint},\"health\":{is_healthy},\"took\":{took}{error}}}")
        })),
        Rows::Status(rows) => list(rows.iter().map(|(endpoint, answer)| {
            let status = message(&Encoded::of("StatusResponse", answer), false);
            format!("{{\"Endpoint\":{},\"Status\":{status}}}", text(endpoint))
        })),
        Rows::Hash(rows) => list(rows.iter().map(|(endpoint, answer)| {
            let hash = message(&Encoded::of("HashKVResponse", answer), false);
            format!("{{\"Endpoint\":{},\"HashKV\":{hash}}}", text(endpoint))
        })),
        Rows::FileStatus(FileStatus { hash, revision, keys, bytes, version }) => format!(
            "{{\"hash\":{hash},\"revision\":{revision},\"totalKey\":{keys},\"totalSize\":{bytes},\"version\":{}}}",
            text(version)
        ),
        Rows::FileHash(FileHash { hash, revision, compacted_revision }) => {
            format!(
                "{{\"hash\":{hash},\"hashRevision\":{revision},\"compactRevision\":{compacted_revision}}}"
            )
        }
    }
}

/// The fields of the header, and more behind them.
fn with_header(header: Option<pb::ResponseHeader>, fields: &[(&str, &dyn Display)]) -> String {
    let header = message(&Encoded::of("ResponseHeader", &header.unwrap_or_default()), false);
    let mut text = header.trim_end_matches('}').to_owned();
    for (name, value) in fields {
        let comma = if text == "{" { "" } else { "," };
        text += &format!("{comma}\"{name}\":{value}");
    }
    text + "}"
}

fn watch(answer: &pb::WatchResponse) -> String {
    let header = message(&Encoded::of("ResponseHeader", &answer.header.unwrap_or_default()), false);
    let event = |event: &detcd_member::wire::Event| of_type("mvccpb.Event", &event.encode_to_vec(), false);
    format!(
        "{{\"Header\":{header},\"Events\":{},\"CompactRevision\":{},\"Canceled\":{},\"Created\":{},\"CancelReason\":{}}}",
        list(answer.events.iter().map(event)),
        answer.compact_revision,
        answer.canceled,
        answer.created,
        text(&answer.cancel_reason)
    )
}

/// Without any item it is `null`.
fn list(items: impl Iterator<Item = String>) -> String {
    let items: Vec<String> = items.collect();
    if items.is_empty() { "null".to_owned() } else { format!("[{}]", items.join(",")) }
}

fn message(encoded: &Encoded, hex_ids: bool) -> String {
    of_type(&format!("etcdserverpb.{}", encoded.name), &encoded.bytes, hex_ids)
}

fn of_type(name: &str, bytes: &[u8], hex_ids: bool) -> String {
    let described = MESSAGES.get_message_by_name(name).unwrap_or_else(|| panic!("{name} is described"));
    let message = DynamicMessage::decode(described, bytes).expect("what was encoded can be decoded");
    let mut text = String::new();
    put_message(&mut text, &message, hex_ids);
    text
}

fn put_message(out: &mut String, message: &DynamicMessage, hex_ids: bool) {
    out.push('{');
    for (at, (field, value)) in message.fields().enumerate() {
        if at > 0 {
            out.push(',');
        }
        // What is one of several things stands within a field that has the name of the choice.
        let is_choice = field.containing_oneof().is_some();
        *out += if is_choice { "\"Response\":{" } else { "" };
        *out += &format!("\"{}\":", field.name());
        put_value(out, &field, value, hex_ids);
        *out += if is_choice { "}" } else { "" };
    }
    out.push('}');
}

fn put_value(out: &mut String, field: &FieldDescriptor, value: &Value, hex_ids: bool) {
    match value {
        Value::U64(id) if hex_ids && ["cluster_id", "member_id", "ID"].contains(&field.name()) => {
            *out += &format!("\"{id:x}\"");
        }
        Value::Bool(value) => *out += &value.to_string(),
        Value::I32(value) | Value::EnumNumber(value) => *out += &value.to_string(),
        Value::I64(value) => *out += &value.to_string(),
        Value::U32(value) => *out += &value.to_string(),
        Value::U64(value) => *out += &value.to_string(),
        Value::String(value) => *out += &text(value),
        Value::Bytes(value) => *out += &bytes(value),
        Value::Message(value) => put_message(out, value, hex_ids),
        Value::List(values) => {
            out.push('[');
            for (at, value) in values.iter().enumerate() {
                if at > 0 {
                    out.push(',');
                }
                put_value(out, field, value, hex_ids);
            }
            out.push(']');
        }
        Value::F32(_) | Value::F64(_) | Value::Map(_) => unreachable!("etcd's answers have none"),
    }
}

fn bytes(value: &[u8]) -> String {
    format!("\"{}\"", STANDARD.encode(value))
}

/// Go writes what could end a script in HTML another way.
fn text(value: &str) -> String {
    let plain = serde_json::to_string(value).expect("a string can be written");
    let escaped = [
        ('<', "\\u003c"),
        ('>', "\\u003e"),
        ('&', "\\u0026"),
        ('\u{2028}', "\\u2028"),
        ('\u{2029}', "\\u2029"),
    ];
    escaped.into_iter().fold(plain, |text, (letter, escape)| text.replace(letter, escape))
}
