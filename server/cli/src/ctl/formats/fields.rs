//! `-w fields`: one `"Name" : value` line per field.

use super::{Answer, Rows};
use crate::ctl::go_format::{duration, quoted};
use detcd_member::pb;
use detcd_member::pb::response_op::Response;
use detcd_member::wire::KeyValue;
use std::fmt::Display;

pub(super) fn rendered(answer: &Answer, is_hex: bool) -> Option<Vec<u8>> {
    let mut out = Fields { text: String::new(), is_hex };
    match answer {
        Answer::Range(answer, _) => out.range(answer),
        Answer::Put(answer) => out.put(answer),
        Answer::Deleted(answer) => out.deleted(answer),
        Answer::Txn(answer) => out.txn(answer),
        Answer::Watch(answer) => {
            out.header(answer.header.as_ref());
            for event in answer.events.iter().map(detcd_member::wire::Event::decoded) {
                out.field("Type", super::event_name(event.kind));
                event.prev_kv.iter().for_each(|before| out.pair("Prev", before));
                out.pair("", &event.kv.unwrap_or_default());
            }
        }
        Answer::LeaseGranted(pb::LeaseGrantResponse { header, id, ttl, .. })
        | Answer::LeaseKept(pb::LeaseKeepAliveResponse { header, id, ttl }) => {
            out.header(header.as_ref());
            out.lease("ID", *id);
            out.field("TTL", ttl);
        }
        Answer::TimeToLive(lease, _) => {
            out.header(lease.header.as_ref());
            out.lease("ID", lease.id);
            out.field("TTL", lease.ttl);
            out.field("GrantedTTL", lease.granted_ttl);
            lease.keys.iter().for_each(|key| out.field("Key", quoted(key)));
        }
        Answer::Leases(answer) => {
            out.header(answer.header.as_ref());
            answer.leases.iter().for_each(|lease| out.lease("ID", lease.id));
        }
        Answer::Members(answer) => out.members(answer),
        Answer::Alarms(answer) => {
            out.header(answer.header.as_ref());
            for alarm in &answer.alarms {
                out.id("MemberID", alarm.member_id);
                out.field("AlarmType", alarm.alarm().as_str_name());
                out.text.push('\n');
            }
        }
        Answer::Role(_, role) => {
            out.header(role.header.as_ref());
            for permission in &role.perm {
                // With two spaces, as scripts know it.
                out.field("PermType", format!(" {}", permission.perm_type().as_str_name()));
                out.field("Key", quoted(&permission.key));
                out.field("RangeEnd", quoted(&permission.range_end));
            }
        }
        Answer::Roles(answer) => {
            out.header(answer.header.as_ref());
            let roles: String =
                answer.roles.iter().map(|role| format!(" {}", quoted(role.as_bytes()))).collect();
            out.text += &format!("\"Roles\" :{roles}\n");
        }
        Answer::Rows(rows) => out.rows(rows),
        Answer::Told(told) => out.header(Some(told.header.as_ref()?)),
    }
    Some(out.text.into_bytes())
}

struct Fields {
    text: String,
    is_hex: bool,
}

impl Fields {
    fn field(&mut self, name: &str, value: impl Display) {
        self.text += &format!("\"{name}\" : {value}\n");
    }

    fn id(&mut self, name: &str, id: u64) {
        if self.is_hex { self.field(name, format!("{id:x}")) } else { self.field(name, id) }
    }

    fn lease(&mut self, name: &str, id: i64) {
        if self.is_hex { self.field(name, format!("{id:016x}")) } else { self.field(name, id) }
    }

    /// The revision is that of keys: others do not have one.
    fn header(&mut self, header: Option<&pb::ResponseHeader>) {
        let header = header.copied().unwrap_or_default();
        self.id("ClusterID", header.cluster_id);
        self.id("MemberID", header.member_id);
        if header.revision > 0 {
            self.field("Revision", header.revision);
        }
        self.field("RaftTerm", header.raft_term);
    }

    fn pair(&mut self, before: &str, pair: &KeyValue) {
        self.field(&format!("{before}Key"), quoted(pair.key()));
        self.field(&format!("{before}CreateRevision"), pair.create_revision());
        self.field(&format!("{before}ModRevision"), pair.mod_revision());
        self.field(&format!("{before}Version"), pair.version());
        self.field(&format!("{before}Value"), quoted(pair.value()));
        self.lease(&format!("{before}Lease"), pair.lease());
    }

    fn range(&mut self, answer: &pb::RangeResponse) {
        self.header(answer.header.as_ref());
        answer.kvs.iter().for_each(|pair| self.pair("", pair));
        self.field("More", answer.more);
        self.field("Count", answer.count);
    }

    fn put(&mut self, answer: &pb::PutResponse) {
        self.header(answer.header.as_ref());
        answer.prev_kv.iter().for_each(|before| self.pair("Prev", before));
    }

    fn deleted(&mut self, answer: &pb::DeleteRangeResponse) {
        self.header(answer.header.as_ref());
        self.field("Deleted", answer.deleted);
        answer.prev_kvs.iter().for_each(|before| self.pair("Prev", before));
    }

    fn txn(&mut self, answer: &pb::TxnResponse) {
        self.header(answer.header.as_ref());
        self.field("Succeeded", answer.succeeded);
        for response in answer.responses.iter().filter_map(|response| response.response.as_ref()) {
            match response {
                Response::ResponseRange(answer) => self.range(answer),
                Response::ResponsePut(answer) => self.put(answer),
                Response::ResponseDeleteRange(answer) => self.deleted(answer),
                Response::ResponseTxn(answer) => self.txn(answer),
            }
        }
    }

    fn members(&mut self, answer: &pb::MemberListResponse) {
        self.header(answer.header.as_ref());
        for member in &answer.members {
            self.id("ID", member.id);
            self.field("Name", quoted(member.name.as_bytes()));
            member.peer_ur_ls.iter().for_each(|url| self.field("PeerURL", quoted(url.as_bytes())));
            member.client_ur_ls.iter().for_each(|url| self.field("ClientURL", quoted(url.as_bytes())));
            self.field("IsLearner", member.is_learner);
            self.text.push('\n');
        }
    }

    fn rows(&mut self, rows: &Rows) {
        match rows {
            Rows::Health(rows) => {
                for row in rows {
                    self.field("Endpoint", quoted(row.endpoint.as_bytes()));
                    self.field("Health", row.error.is_empty());
                    self.field("Took", duration(row.took));
                    self.field("Error", &row.error);
                    self.text.push('\n');
                }
            }
            Rows::Status(rows) => rows.iter().for_each(|(endpoint, answer)| self.status(endpoint, answer)),
            Rows::Hash(rows) => {
                for (endpoint, answer) in rows {
                    self.header(answer.header.as_ref());
                    self.field("Endpoint", quoted(endpoint.as_bytes()));
                    self.field("Hash", answer.hash);
                    self.field("HashRevision", answer.hash_revision);
                    self.text.push('\n');
                }
            }
            Rows::FileStatus(file) => {
                self.field("Hash", file.hash);
                self.field("Revision", file.revision);
                self.field("Keys", file.keys);
                self.field("Size", file.bytes);
                self.field("Version", &file.version);
            }
            Rows::FileHash(file) => {
                self.field("Hash", file.hash);
                self.field("Hash revision", file.revision);
                self.field("Compact revision", file.compacted_revision);
            }
        }
    }

    fn status(&mut self, endpoint: &str, answer: &pb::StatusResponse) {
        let downgrade = answer.downgrade_info.clone().unwrap_or_default();
        self.header(answer.header.as_ref());
        self.field("Version", quoted(answer.version.as_bytes()));
        self.field("StorageVersion", quoted(answer.storage_version.as_bytes()));
        self.field("DBSize", answer.db_size);
        self.field("DBSizeInUse", answer.db_size_in_use);
        self.field("DBSizeQuota", answer.db_size_quota);
        self.field("Leader", answer.leader);
        self.field("IsLearner", answer.is_learner);
        self.field("RaftIndex", answer.raft_index);
        self.field("RaftTerm", answer.raft_term);
        self.field("RaftAppliedIndex", answer.raft_applied_index);
        self.field("Errors", format!("[{}]", answer.errors.join(" ")));
        self.field("Endpoint", quoted(endpoint.as_bytes()));
        self.field("DowngradeTargetVersion", quoted(downgrade.target_version.as_bytes()));
        self.field("DowngradeEnabled", downgrade.enabled);
        self.text.push('\n');
    }
}
