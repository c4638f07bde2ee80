//! `differential export-log DIR`: prints a cluster's committed writes for etcd's robustness validators.
//!
//! DIR has every WAL segment that any member has written, under any names. Each output line is one of etcd's
//! `InternalRaftRequest`s in protobuf JSON. The log is the only source, so the validators compare watches and reads with
//! something that the server's apply path did not produce.

use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::{Buf, Bytes};
use detcd_engine::command::{Command, decode_entry};
use detcd_engine::ids::{ClusterId, Incarnation, MemberId};
use detcd_engine::key_range::KeyRange;
use detcd_engine::membership::MembershipChange;
use detcd_engine::raft::{LogEntry, LogRecord};
use detcd_engine::request::{Compare, CompareOperand, CompareResult, PutLease, PutRequest, PutValue, TxnOp};
use detcd_engine::wal::{ExpectedSegment, HEADER_BYTES, MAGIC, read_segment};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::process::ExitCode;

type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

/// Of one data directory. It has a gap wherever the member received a snapshot.
#[derive(Default)]
struct Log {
    entries: BTreeMap<u64, LogEntry>,
    commit: u64,
}

impl Log {
    fn replay(&mut self, record: LogRecord) {
        match record {
            LogRecord::Append { hard_state, entries } => {
                if let Some(first) = entries.first() {
                    self.entries.split_off(&first.index);
                }
                self.entries.extend(entries.into_iter().map(|entry| (entry.index, entry)));
                self.commit = hard_state.map_or(self.commit, |hard_state| hard_state.commit);
            }
            LogRecord::Installed { hard_state, .. } => {
                self.entries.split_off(&(self.commit + 1));
                self.commit = hard_state.commit;
            }
        }
    }
}

fn read_logs(dir: &Path) -> Result<Vec<Log>> {
    let mut segments = BTreeMap::new();
    for entry in std::fs::read_dir(dir)? {
        let bytes = Bytes::from(std::fs::read(entry?.path())?);
        let mut header = bytes.get(MAGIC.len() + 4..HEADER_BYTES).ok_or("a segment has no header")?;
        let [cluster, member, incarnation, number] = [(); 4].map(|()| header.get_u64_le());
        let expected = ExpectedSegment {
            cluster: ClusterId(cluster),
            member: MemberId(member),
            incarnation: Incarnation(incarnation),
            number,
            previous: None,
        };
        segments.insert((incarnation, number), read_segment(bytes, &expected, true)?.records);
    }
    let mut logs = BTreeMap::<u64, Log>::new();
    for ((incarnation, _), records) in segments {
        records.into_iter().for_each(|record| logs.entry(incarnation).or_default().replay(record));
    }
    Ok(logs.into_values().collect())
}

/// The most up-to-date log, with its gaps filled from what the others have committed.
fn merge(mut logs: Vec<Log>) -> Result<Vec<LogEntry>> {
    logs.sort_by_key(|log| log.entries.last_key_value().map(|(index, entry)| (entry.term, *index)));
    let mut merged = logs.pop().ok_or("there is no segment")?.entries;
    for (index, entry) in logs.iter().flat_map(|log| log.entries.range(..=log.commit)) {
        if merged.entry(*index).or_insert_with(|| entry.clone()) != entry {
            return Err(format!("the members have committed different entries at index {index}").into());
        }
    }
    match merged.keys().zip(merged.keys().skip(1)).find(|(index, next)| **index + 1 != **next) {
        Some((index, _)) => Err(format!("no log has the entry after index {index}").into()),
        None => Ok(merged.into_values().collect()),
    }
}

fn range(range: KeyRange) -> Value {
    let (key, range_end) = range.into_pair();
    json!({"key": BASE64_STANDARD.encode(key), "range_end": BASE64_STANDARD.encode(range_end)})
}

fn unsupported<T>(what: impl std::fmt::Debug) -> Result<T> {
    Err(format!("etcd's model cannot express {what:?}").into())
}

fn put(put: PutRequest) -> Result<Value> {
    let (PutValue::Set(value), PutLease::Set(lease)) = (&put.value, &put.lease) else {
        return unsupported(put);
    };
    Ok(
        json!({"key": BASE64_STANDARD.encode(&put.key), "value": BASE64_STANDARD.encode(value), "lease": lease.0}),
    )
}

fn compare(compare: Compare) -> Result<Value> {
    let (target, field, expected) = match (compare.result, &compare.operand) {
        (CompareResult::Equal, CompareOperand::Mod(revision)) => ("MOD", "mod_revision", *revision),
        (CompareResult::Equal, CompareOperand::Version(version)) => ("VERSION", "version", *version),
        _ => return unsupported(compare),
    };
    Ok(json!({"key": BASE64_STANDARD.encode(compare.range.start()), "target": target, field: expected}))
}

fn operations(operations: Vec<TxnOp>) -> Result<Value> {
    let operation = |operation| match operation {
        TxnOp::Put(request) => Ok(json!({"request_put": put(request)?})),
        TxnOp::DeleteRange(request) => Ok(json!({"request_delete_range": range(request.range)})),
        TxnOp::Range(request) => {
            let mut json = range(request.range);
            (json["limit"], json["keys_only"]) = (request.limit.into(), request.keys_only.into());
            Ok(json!({"request_range": json}))
        }
        TxnOp::Txn(nested) => unsupported(nested),
    };
    operations.into_iter().map(operation).collect()
}

/// `None` for a command that does not affect keys.
fn request(command: Command) -> Result<Option<Value>> {
    Ok(Some(match command {
        Command::Put(request) => json!({"put": put(request)?}),
        Command::DeleteRange(request) => json!({"delete_range": range(request.range)}),
        Command::Txn(txn) => {
            let compares = txn.compares.into_iter().map(compare).collect::<Result<Value>>()?;
            json!({"txn": {"compare": compares, "success": operations(txn.success)?, "failure": operations(txn.failure)?}})
        }
        Command::Compact(revision) => json!({"compaction": {"revision": revision}}),
        Command::LeaseGrant { id, ttl_secs } => json!({"lease_grant": {"ID": id.0, "TTL": ttl_secs}}),
        Command::LeaseRevoke(id) => json!({"lease_revoke": {"ID": id.0}}),
        Command::LeaseExpire(_) | Command::AlarmActivate(_) | Command::Auth(_) => {
            return unsupported(command);
        }
        _ => return Ok(None),
    }))
}

fn export(dir: &Path) -> Result<()> {
    let (mut seen, mut removed) = (BTreeSet::new(), BTreeSet::new());
    for entry in merge(read_logs(dir)?)?.into_iter().filter(|entry| !entry.data.is_empty()) {
        for proposal in decode_entry(entry.data)? {
            // A member proposes a command again after a change of leader, and only its first copy is applied.
            if removed.contains(&proposal.id.member) || !seen.insert(proposal.id) {
                continue;
            }
            if let Command::Membership(MembershipChange::Remove(member), _) = proposal.command {
                removed.insert(member);
            }
            request(proposal.command)?.into_iter().for_each(|request| println!("{request}"));
        }
    }
    Ok(())
}

pub(crate) fn main() -> ExitCode {
    let dir = std::env::args_os().nth(2).ok_or_else(|| "name the directory of the segments".into());
    let Err(error) = dir.and_then(|dir| export(Path::new(&dir))) else { return ExitCode::SUCCESS };
    eprintln!("differential export-log: {error}");
    ExitCode::FAILURE
}
