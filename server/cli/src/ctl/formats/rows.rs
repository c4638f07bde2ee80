//! Tabular results: members, endpoints and snapshot files.

use crate::ctl::go_format::duration;
use crate::table::bytes_for_people;
use detcd_member::pb;
use std::time::Duration;

/// See the module. With each member the endpoint that it was asked at.
pub(in crate::ctl) enum Rows {
    Health(Vec<Health>),
    Status(Vec<(String, pb::StatusResponse)>),
    Hash(Vec<(String, pb::HashKvResponse)>),
    FileStatus(FileStatus),
    FileHash(FileHash),
}

/// Whether a member can do its work.
pub(in crate::ctl) struct Health {
    pub(in crate::ctl) endpoint: String,
    pub(in crate::ctl) took: Duration,
    /// Empty of one that can.
    pub(in crate::ctl) error: String,
}

/// What a snapshot file holds.
pub(in crate::ctl) struct FileStatus {
    pub(in crate::ctl) hash: u32,
    pub(in crate::ctl) revision: i64,
    pub(in crate::ctl) keys: usize,
    pub(in crate::ctl) bytes: u64,
    pub(in crate::ctl) version: String,
}

/// The hash of a snapshot file's keys.
pub(in crate::ctl) struct FileHash {
    pub(in crate::ctl) hash: u32,
    pub(in crate::ctl) revision: i64,
    pub(in crate::ctl) compacted_revision: i64,
}

/// Names of columns, and the texts of each row.
pub(super) type Texts = (Vec<&'static str>, Vec<Vec<String>>);

pub(super) fn of_members(answer: &pb::MemberListResponse) -> Texts {
    let row = |member: &pb::Member| {
        vec![
            format!("{:x}", member.id),
            if member.name.is_empty() { "unstarted" } else { "started" }.to_owned(),
            member.name.clone(),
            member.peer_ur_ls.join(","),
            member.client_ur_ls.join(","),
            member.is_learner.to_string(),
        ]
    };
    let columns = vec!["ID", "Status", "Name", "Peer Addrs", "Client Addrs", "Is Learner"];
    (columns, answer.members.iter().map(row).collect())
}

impl Rows {
    pub(super) fn texts(&self) -> Texts {
        match self {
            Rows::Health(rows) => {
                (vec!["endpoint", "health", "took", "error"], rows.iter().map(health).collect())
            }
            Rows::Status(rows) => (STATUS.to_vec(), rows.iter().map(status).collect()),
            Rows::Hash(rows) => {
                let row = |(endpoint, answer): &(String, pb::HashKvResponse)| {
                    vec![endpoint.clone(), answer.hash.to_string(), answer.hash_revision.to_string()]
                };
                (vec!["endpoint", "hash", "hash revision"], rows.iter().map(row).collect())
            }
            Rows::FileStatus(FileStatus { hash, revision, keys, bytes, version }) => {
                let columns = vec!["hash", "revision", "total keys", "total size", "version"];
                let size = bytes_for_people(*bytes);
                let row =
                    vec![format!("{hash:x}"), revision.to_string(), keys.to_string(), size, version.clone()];
                (columns, vec![row])
            }
            Rows::FileHash(FileHash { hash, revision, compacted_revision }) => {
                let row = vec![hash.to_string(), revision.to_string(), compacted_revision.to_string()];
                (vec!["hash", "hash revision", "compact revision"], vec![row])
            }
        }
    }
}

fn health(row: &Health) -> Vec<String> {
    vec![row.endpoint.clone(), row.error.is_empty().to_string(), duration(row.took), row.error.clone()]
}

const STATUS: [&str; 16] = [
    "endpoint",
    "ID",
    "version",
    "storage version",
    "db size",
    "in use",
    "percentage not in use",
    "quota",
    "is leader",
    "is learner",
    "raft term",
    "raft index",
    "raft applied index",
    "errors",
    "downgrade target version",
    "downgrade enabled",
];

fn status((endpoint, answer): &(String, pb::StatusResponse)) -> Vec<String> {
    let member = answer.header.unwrap_or_default().member_id;
    let size = |bytes: i64| bytes_for_people(u64::try_from(bytes).unwrap_or_default());
    let percentage_in_use = (answer.db_size_in_use * 100).checked_div(answer.db_size).unwrap_or(100);
    let downgrade = answer.downgrade_info.clone().unwrap_or_default();
    vec![
        endpoint.clone(),
        format!("{member:x}"),
        answer.version.clone(),
        answer.storage_version.clone(),
        size(answer.db_size),
        size(answer.db_size_in_use),
        format!("{}%", 100 - percentage_in_use),
        size(answer.db_size_quota),
        (answer.leader == member).to_string(),
        answer.is_learner.to_string(),
        answer.raft_term.to_string(),
        answer.raft_index.to_string(),
        answer.raft_applied_index.to_string(),
        answer.errors.join(", "),
        downgrade.target_version,
        downgrade.enabled.to_string(),
    ]
}
