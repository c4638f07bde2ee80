//! The five output formats of `--write-out`. Not every format supports every response type.

mod fields;
mod json;
mod rows;
mod simple;
mod table;

use super::failure::{BAD_FEATURE, Failure};
use detcd_member::pb;
use prost::Message;
pub(super) use rows::{FileHash, FileStatus, Health, Rows};
pub(super) use table::boxed;

/// `--write-out`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Format {
    Simple,
    Fields,
    Json,
    Protobuf,
    Table,
}

impl Format {
    pub(super) fn named(name: &str) -> Option<Format> {
        Some(match name {
            "simple" => Format::Simple,
            "fields" => Format::Fields,
            "json" => Format::Json,
            "protobuf" => Format::Protobuf,
            "table" => Format::Table,
            _ => return None,
        })
    }
}

/// What a command has to say.
pub(super) enum Answer {
    /// With the values alone, if that is wanted.
    Range(pb::RangeResponse, bool),
    Put(pb::PutResponse),
    Deleted(pb::DeleteRangeResponse),
    Txn(pb::TxnResponse),
    Watch(pb::WatchResponse),
    LeaseGranted(pb::LeaseGrantResponse),
    LeaseKept(pb::LeaseKeepAliveResponse),
    /// With its keys, if they were asked for.
    TimeToLive(pb::LeaseTimeToLiveResponse, bool),
    Leases(pb::LeaseLeasesResponse),
    Members(pb::MemberListResponse),
    Alarms(pb::AlarmResponse),
    /// With its name.
    Role(String, pb::AuthRoleGetResponse),
    Roles(pb::AuthRoleListResponse),
    /// Of members, one by one.
    Rows(Rows),
    Told(Told),
}

/// An answer of which there is little to say.
pub(super) struct Told {
    /// In the format for people: whole lines.
    pub(super) text: String,
    /// Its fields, where it has that format: those of the header alone.
    pub(super) header: Option<pb::ResponseHeader>,
    pub(super) message: Encoded,
}

/// A message with its name.
pub(super) struct Encoded {
    pub(super) name: &'static str,
    pub(super) bytes: Vec<u8>,
}

impl Encoded {
    /// Of etcd's messages.
    pub(super) fn of(name: &'static str, message: &impl Message) -> Encoded {
        Encoded { name, bytes: message.encode_to_vec() }
    }
}

impl Answer {
    /// That something was done.
    pub(super) fn done(text: String, header: Option<pb::ResponseHeader>) -> Answer {
        // All that say nothing else have the same fields.
        let message = Encoded::of("AuthRoleAddResponse", &pb::AuthRoleAddResponse { header });
        Answer::Told(Told { text: text + "\n", header: Some(header.unwrap_or_default()), message })
    }

    /// What has no fields, in the format of that name.
    pub(super) fn told(text: String, name: &'static str, message: &impl Message) -> Answer {
        Answer::Told(Told { text, header: None, message: Encoded::of(name, message) })
    }

    fn encoded(&self) -> Option<Encoded> {
        Some(match self {
            Answer::Range(answer, _) => Encoded::of("RangeResponse", answer),
            Answer::Put(answer) => Encoded::of("PutResponse", answer),
            Answer::Deleted(answer) => Encoded::of("DeleteRangeResponse", answer),
            Answer::Txn(answer) => Encoded::of("TxnResponse", answer),
            Answer::Watch(answer) => Encoded::of("WatchResponse", answer),
            Answer::LeaseGranted(answer) => Encoded::of("LeaseGrantResponse", answer),
            Answer::LeaseKept(answer) => Encoded::of("LeaseKeepAliveResponse", answer),
            Answer::TimeToLive(answer, _) => Encoded::of("LeaseTimeToLiveResponse", answer),
            Answer::Leases(answer) => Encoded::of("LeaseLeasesResponse", answer),
            Answer::Members(answer) => Encoded::of("MemberListResponse", answer),
            Answer::Alarms(answer) => Encoded::of("AlarmResponse", answer),
            Answer::Role(_, answer) => Encoded::of("AuthRoleGetResponse", answer),
            Answer::Roles(answer) => Encoded::of("AuthRoleListResponse", answer),
            Answer::Told(told) => Encoded { name: told.message.name, bytes: told.message.bytes.clone() },
            Answer::Rows(_) => return None,
        })
    }
}

/// The answer as it is printed, or that it has no such format.
pub(super) fn rendered(answer: &Answer, format: Format, is_hex: bool) -> Result<Vec<u8>, Failure> {
    let (bytes, name) = match format {
        Format::Simple => (Some(simple::rendered(answer, is_hex)), "simple"),
        Format::Fields => (fields::rendered(answer, is_hex), "fields"),
        Format::Json => (Some(json::rendered(answer, is_hex)), "json"),
        Format::Protobuf => (answer.encoded().map(|encoded| encoded.bytes), "protobuf"),
        Format::Table => (table::rendered(answer), "table"),
    };
    let text = || format!("{name} not supported as output format");
    bytes
        .ok_or_else(|| Failure::new(BAD_FEATURE, text()).hint("every command supports -w json and -w simple"))
}

/// As etcd calls the kinds of events.
fn event_name(kind: i32) -> &'static str {
    if kind == 0 { "PUT" } else { "DELETE" }
}

#[cfg(test)]
mod tests;
