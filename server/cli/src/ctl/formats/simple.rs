//! `-w simple`: plain text, with each key and value on its own line.

use super::rows::of_members;
use super::{Answer, Rows};
use crate::ctl::go_format::duration;
use crate::ctl::key_range::end_of_prefix;
use detcd_member::pb;
use detcd_member::pb::authpb::permission::Type;
use detcd_member::pb::response_op::Response;
use detcd_member::wire::KeyValue;

pub(super) fn rendered(answer: &Answer, is_hex: bool) -> Vec<u8> {
    let mut out = Lines { bytes: Vec::new(), is_hex };
    match answer {
        Answer::Range(answer, is_value_alone) => {
            for pair in &answer.kvs {
                out.pair(pair, *is_value_alone);
            }
        }
        Answer::Put(answer) => out.put(answer),
        Answer::Deleted(answer) => out.deleted(answer),
        Answer::Txn(answer) => out.txn(answer),
        Answer::Watch(answer) => out.events(answer),
        Answer::LeaseGranted(lease) => {
            out.line(format!("lease {:016x} granted with TTL({}s)", lease.id, lease.ttl))
        }
        Answer::LeaseKept(lease) => {
            out.line(format!("lease {:016x} keepalived with TTL({})", lease.id, lease.ttl))
        }
        Answer::TimeToLive(lease, with_keys) => out.time_to_live(lease, *with_keys),
        Answer::Leases(answer) => {
            out.line(format!("found {} leases", answer.leases.len()));
            answer.leases.iter().for_each(|lease| out.line(format!("{:016x}", lease.id)));
        }
        Answer::Members(members) => out.rows(&of_members(members).1),
        Answer::Alarms(answer) => {
            for alarm in &answer.alarms {
                out.line(format!("memberID:{} alarm:{}", alarm.member_id, alarm.alarm().as_str_name()));
            }
        }
        Answer::Role(name, role) => out.role(name, role),
        Answer::Roles(answer) => answer.roles.iter().for_each(|role| out.line(role)),
        // What is not well is told on the other stream.
        Answer::Rows(Rows::Health(rows)) => {
            for row in rows.iter().filter(|row| row.error.is_empty()) {
                let took = duration(row.took);
                out.line(format!(
                    "{} is healthy: successfully committed proposal: took = {took}",
                    row.endpoint
                ));
            }
        }
        Answer::Rows(rows) => out.rows(&rows.texts().1),
        Answer::Told(told) => out.bytes.extend(told.text.as_bytes()),
    }
    out.bytes
}

struct Lines {
    bytes: Vec<u8>,
    is_hex: bool,
}

impl Lines {
    fn line(&mut self, text: impl AsRef<[u8]>) {
        self.bytes.extend(text.as_ref());
        self.bytes.push(b'\n');
    }

    fn rows(&mut self, rows: &[Vec<String>]) {
        rows.iter().for_each(|row| self.line(row.join(", ")));
    }

    fn pair(&mut self, pair: &KeyValue, is_value_alone: bool) {
        let parts = if is_value_alone { vec![pair.value()] } else { vec![pair.key(), pair.value()] };
        for part in parts {
            if self.is_hex {
                self.line(part.iter().map(|byte| format!("\\x{byte:02x}")).collect::<String>());
            } else {
                self.line(part);
            }
        }
    }

    fn put(&mut self, answer: &pb::PutResponse) {
        self.line("OK");
        if let Some(before) = &answer.prev_kv {
            self.pair(before, false);
        }
    }

    fn deleted(&mut self, answer: &pb::DeleteRangeResponse) {
        self.line(answer.deleted.to_string());
        answer.prev_kvs.iter().for_each(|before| self.pair(before, false));
    }

    fn txn(&mut self, answer: &pb::TxnResponse) {
        self.line(if answer.succeeded { "SUCCESS" } else { "FAILURE" });
        for response in answer.responses.iter().filter_map(|response| response.response.as_ref()) {
            self.line("");
            match response {
                Response::ResponseRange(answer) => answer.kvs.iter().for_each(|pair| self.pair(pair, false)),
                Response::ResponsePut(answer) => self.put(answer),
                Response::ResponseDeleteRange(answer) => self.deleted(answer),
                Response::ResponseTxn(answer) => self.txn(answer),
            }
        }
    }

    fn events(&mut self, answer: &pb::WatchResponse) {
        for event in answer.events.iter().map(detcd_member::wire::Event::decoded) {
            self.line(super::event_name(event.kind));
            if let Some(before) = &event.prev_kv {
                self.pair(before, false);
            }
            self.pair(&event.kv.unwrap_or_default(), false);
        }
    }

    fn time_to_live(&mut self, lease: &pb::LeaseTimeToLiveResponse, with_keys: bool) {
        let pb::LeaseTimeToLiveResponse { id, ttl, granted_ttl, keys, .. } = lease;
        if *granted_ttl == 0 && *ttl == -1 {
            return self.line(format!("lease {id:016x} already expired"));
        }
        let mut line =
            format!("lease {id:016x} granted with TTL({granted_ttl}s), remaining({ttl}s)").into_bytes();
        if with_keys {
            line.extend(b", attached keys([");
            line.extend(keys.join(&b" "[..]));
            line.extend(b"])");
        }
        self.line(line);
    }

    fn role(&mut self, name: &str, role: &pb::AuthRoleGetResponse) {
        self.line(format!("Role {name}"));
        for (heading, other) in [("KV Read:", Type::Write), ("KV Write:", Type::Read)] {
            self.line(heading);
            if name == "root" && role.perm.is_empty() {
                self.line("\t[, <open ended>");
            }
            for permission in role.perm.iter().filter(|permission| permission.perm_type() != other) {
                self.line(range(&permission.key, &permission.range_end));
            }
        }
    }
}

/// The keys of a permission.
fn range(key: &[u8], range_end: &[u8]) -> Vec<u8> {
    let mut line = b"\t".to_vec();
    if range_end.is_empty() {
        line.extend(key);
        return line;
    }
    line.push(b'[');
    line.extend(key);
    line.extend(b", ");
    match range_end {
        b"\0" => line.extend(b"<open ended>"),
        end => {
            line.extend(end);
            line.push(b')');
        }
    }
    if !key.is_empty() && end_of_prefix(key) == range_end {
        line.extend(b" (prefix ");
        line.extend(key);
        line.push(b')');
    }
    line
}
