//! Reads etcd's WAL and v2 snapshots for what its database does not record reliably: the cluster and member IDs, the membership,
//! unapplied requests, and whether there are v2 keys.

use super::etcd_request::{self, Logged};
use bytes::Bytes;
use detcd_engine::command::{Caller, Command};
use detcd_engine::etcd_file::EtcdLog;
use detcd_engine::ids::{ClusterId, MemberId};
use detcd_engine::membership::Member;
use detcd_engine::state::State;
use prost::Message;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

/// `raftpb.EntryType`.
const NORMAL: u64 = 0;
const CONF_CHANGE: u64 = 1;

/// Part of `raftpb.ConfChange`. Its context is the member as JSON, unless it removes one.
#[derive(Message)]
struct ConfChange {
    #[prost(bytes, tag = "4")]
    context: Bytes,
}

/// Part of `snappb.Snapshot`, whose data is a `raftpb.Snapshot`, whose data is the v2 store as JSON.
#[derive(Message)]
struct SnapshotFile {
    #[prost(message, optional, tag = "2")]
    snapshot: Option<RaftSnapshot>,
}

#[derive(Message)]
struct RaftSnapshot {
    #[prost(bytes, tag = "1")]
    store: Bytes,
}

#[derive(Default)]
pub(super) struct EtcdWal {
    log: EtcdLog,
    applied_index: u64,
    /// The requests after the database's applied index.
    tail: Vec<(Caller, Command)>,
    /// Every member that an entry adds or updates.
    changed_members: BTreeMap<MemberId, Member>,
    pub(super) has_v2_writes: bool,
}

impl EtcdWal {
    /// `applied_index` is that of the database.
    pub(super) fn read(dir: &Path, applied_index: u64) -> Result<EtcdWal, String> {
        let (mut wal, mut log) = (EtcdWal { applied_index, ..EtcdWal::default() }, EtcdLog::default());
        for path in files(dir, "wal").map_err(|error| format!("{}: {error}", dir.display()))? {
            let named = |problem: String| format!("{}: {problem}", path.display());
            let bytes = fs::read(&path).map_err(|error| named(error.to_string()))?;
            log.push_visiting(&bytes, &mut |kind, index, data| wal.entry(kind, index, data))
                .map_err(named)?;
        }
        Ok(EtcdWal { log, ..wal })
    }

    fn entry(&mut self, kind: u64, index: u64, data: &[u8]) -> Result<(), String> {
        if kind == CONF_CHANGE {
            let context = ConfChange::decode(data)
                .map_err(|error| format!("is not a valid membership change: {error}"))?
                .context;
            self.changed_members.extend(member(&context).map(|member| (member.id, member)));
        } else if kind == NORMAL {
            match etcd_request::parse(data, index > self.applied_index)? {
                Logged::V2Write => self.has_v2_writes = true,
                Logged::Command(caller, command) => self.tail.push((caller, *command)),
                Logged::Other => {}
            }
        }
        Ok(())
    }

    pub(super) fn owner(&self) -> Option<(ClusterId, MemberId)> {
        self.log.owner()
    }

    /// Whether no etcd has served from the directory, as after `etcdutl snapshot restore`.
    pub(super) fn is_unused(&self) -> bool {
        self.log.newest_request() == 0
    }

    /// etcd 3.4 advances the applied index only with a change to keys or auth, so later entries may well have been applied.
    /// They were if repeating them changes nothing.
    pub(super) fn check_applied(&self, state: &State) -> Result<(), String> {
        if state.is_unchanged_by(&self.tail) {
            return Ok(());
        }
        let (newest, applied) = (self.log.newest_request(), self.applied_index);
        Err(format!(
            "the WAL ends at index {newest} but the database at index {applied}: etcd was not shut down cleanly"
        ))
    }

    /// `stored` is the database's bucket `members`. Older restores leave the previous cluster's members in it, so it counts only
    /// for members that the v2 store or the WAL also knows.
    pub(super) fn members(&self, stored: &[(Vec<u8>, Vec<u8>)], v2: &V2Store) -> BTreeMap<MemberId, Member> {
        if self.is_unused() {
            return self.changed_members.clone();
        }
        let stored = stored.iter().filter_map(|(_, json)| member(json));
        let is_known = |id: &MemberId| {
            v2.members.is_empty() || v2.members.contains(id) || self.changed_members.contains_key(id)
        };
        stored.filter(|member| is_known(&member.id)).map(|member| (member.id, member)).collect()
    }
}

/// From the newest snapshot of etcd's v2 store, if there is one.
#[derive(Default)]
pub(super) struct V2Store {
    members: BTreeSet<MemberId>,
    pub(super) has_keys: bool,
}

impl V2Store {
    pub(super) fn read(snap: &Path) -> Result<V2Store, String> {
        let newest = files(snap, "snap").map_err(|error| format!("{}: {error}", snap.display()))?.pop();
        let Some(path) = newest else { return Ok(V2Store::default()) };
        let parse = || -> Result<Value, Box<dyn std::error::Error>> {
            let store =
                SnapshotFile::decode(Bytes::from(fs::read(&path)?))?.snapshot.unwrap_or_default().store;
            Ok(if store.is_empty() { Value::Null } else { serde_json::from_slice(&store)? })
        };
        let store = parse().map_err(|error| format!("{}: {error}", path.display()))?;
        let children = |pointer| {
            store.pointer(pointer).and_then(Value::as_object).into_iter().flat_map(|children| children.keys())
        };
        let members = children("/Root/Children/0/Children/members/Children");
        Ok(V2Store {
            members: members.filter_map(|id| u64::from_str_radix(id, 16).ok()).map(MemberId).collect(),
            has_keys: children("/Root/Children/1/Children").next().is_some(),
        })
    }
}

pub(super) fn member(json: &[u8]) -> Option<Member> {
    let json: Value = serde_json::from_slice(json).ok()?;
    let peer_urls = serde_json::from_value(json["peerURLs"].clone()).ok()?;
    Some(Member::new(MemberId(json["id"].as_u64()?), peer_urls, json["isLearner"] == true))
}

/// Sorted by name, which is by age.
pub(super) fn files(dir: &Path, extension: &str) -> io::Result<Vec<PathBuf>> {
    let mut files = fs::read_dir(dir)?.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<_>>>()?;
    files.retain(|path| path.extension().is_some_and(|found| found == extension));
    files.sort();
    Ok(files)
}
