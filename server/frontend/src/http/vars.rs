//! `/debug/vars`: process and Raft state as JSON, under the names that Go's expvar and etcd use.
//!
//! Go's allocator statistics are omitted, as are the vote and follower progress (`/metrics` has what operators
//! monitor).

use super::reply;
use bytes::Bytes;
use detcd_flags as flags;
use detcd_member::handle::MemberHandle;
use detcd_telemetry::metrics;
use http::request::Parts;
use http::{HeaderValue, Response};
use rustix::process::{Resource, getrlimit};
use serde_json::{Value, json};

const JSON: HeaderValue = HeaderValue::from_static("application/json; charset=utf-8");

/// `/debug/vars`.
pub(super) fn vars(member: &MemberHandle, request: &Parts) -> Response<Bytes> {
    if let Some(refusal) = reply::only_get(&request.method) {
        return refusal;
    }
    let variables = [
        ("cmdline", flags::command_line_without_secrets(std::env::args()).into()),
        // The highest number is the system's word for no limit.
        ("file_descriptor_limit", getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX).into()),
        ("memstats", json!({ "Sys": metrics::resident_bytes() })),
        ("raft.status", raft_status(member)),
    ];
    let lines = variables.map(|(name, value): (&str, Value)| format!("\"{name}\": {value}"));
    reply::typed(JSON, format!("{{\n{}\n}}\n", lines.join(",\n")))
}

/// As etcd's raft prints its status, ids in hexadecimal.
fn raft_status(member: &MemberHandle) -> Value {
    let status = member.status();
    let state = match status.leader {
        _ if status.is_leader => "StateLeader",
        Some(_) => "StateFollower",
        // Who misses a leader asks whether it could be one.
        None => "StatePreCandidate",
    };
    json!({
        "id": member.member_id().to_string(),
        "term": status.term,
        "commit": status.committed,
        "applied": status.applied,
        "lead": status.leader.map_or("0".to_owned(), |leader| leader.to_string()),
        "raftState": state,
    })
}
