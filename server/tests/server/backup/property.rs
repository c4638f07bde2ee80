//! A restore at any revision equals the model, whenever the archiver was killed.

use super::Archive;
use crate::on_call::ctl;
use detcd::pb::lease_client::LeaseClient;
use detcd::pb::{self, request_op::Request};
use detcd_embed::restore::file;
use detcd_engine::membership::InitialCluster;
use detcd_engine::mvcc::RecordRef;
use detcd_engine::random::Random;
use detcd_testkit::{Cluster, Process, put};
use std::collections::{BTreeMap, BTreeSet};

/// Value, create revision, mod revision, version and lease.
type Version = (String, i64, i64, i64, i64);
type Keys = BTreeMap<String, Version>;

struct Model {
    /// The keys at each revision. Revision 0 does not exist.
    states: Vec<Keys>,
    leases: BTreeSet<i64>,
    random: Random,
}

impl Model {
    fn revision(&self) -> i64 {
        self.states.len() as i64 - 1
    }

    /// Sends a random request, and applies it to the model.
    async fn step(&mut self, member: &Process) {
        let (mut keys, next) = (self.states.last().unwrap().clone(), self.revision() + 1);
        let (mut leases, id) =
            (LeaseClient::new(member.channel()), [-7, 1, 2][self.random.below(3) as usize]);
        let group = self.random.below(3);
        match self.random.below(10) {
            0..3 if self.leases.insert(id) => {
                _ = leases.lease_grant(pb::LeaseGrantRequest { id, ttl: 9000 }).await.unwrap()
            }
            0..2 => {
                leases.lease_revoke(pb::LeaseRevokeRequest { id }).await.unwrap();
                self.leases.remove(&id);
                keys.retain(|_, version| version.4 != id);
            }
            2 => {
                delete_group(member, group).await;
                keys.retain(|key, _| !key.starts_with(&format!("{group}/")));
            }
            _ => {
                let mut success = Vec::new();
                for name in self.random.below(3)..=2 + self.random.below(3) {
                    let (key, value) = (
                        format!("{group}/{name}"),
                        format!("{next},").repeat(self.random.below(3).pow(10) as usize),
                    );
                    let lease = if self.leases.contains(&id) && self.random.below(2) == 0 { id } else { 0 };
                    let (created, version) = keys.get(&key).map_or((next, 1), |old| (old.1, old.3 + 1));
                    keys.insert(key.clone(), (value.clone(), created, next, version, lease));
                    success.push(pb::RequestOp {
                        request: Some(Request::RequestPut(pb::PutRequest { lease, ..put(key, value) })),
                    });
                }
                member.kv().txn(pb::TxnRequest { success, ..Default::default() }).await.unwrap();
            }
        }
        if Some(&keys) != self.states.last() {
            self.states.push(keys);
        }
    }
}

async fn delete_group(member: &Process, group: u64) {
    let (key, range_end) = (format!("{group}/").into(), format!("{group}0").into());
    member.kv().delete_range(pb::DeleteRangeRequest { key, range_end, prev_kv: false }).await.unwrap();
}

fn exported(archive: &Archive, revision: i64) -> Result<(i64, Keys), String> {
    let path = archive.dir.path().join(format!("{revision}.db"));
    archive.command(&["backup", "export", path.to_str().unwrap(), &format!("--to-revision={revision}")])?;
    // This also fails if a key's lease is missing.
    let state = file::read(&path, false)?.into_state(&InitialCluster::new("", [vec![String::new()]]))?.view();
    let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).unwrap();
    let entry = |kv: RecordRef| {
        (
            text(kv.key()),
            (text(kv.value()), kv.create_revision(), kv.mod_revision(), kv.version(), kv.lease().0),
        )
    };
    let live = state.store().records().filter_map(|record| state.store().get(record.key()));
    Ok((state.store().revision(), live.map(entry).collect()))
}

#[tokio::test(flavor = "multi_thread")]
async fn restore_at_any_revision_matches_model() {
    let seed = std::env::var("BACKUP_SEED").map_or(1, |seed| seed.parse().unwrap());
    println!("replay: BACKUP_SEED={seed} cargo test --test server restore_at_any_revision");
    let (source, mut archive) = (Cluster::alone(&[]).await, Archive::anywhere());
    let mut model =
        Model { states: vec![Keys::new(); 2], leases: BTreeSet::new(), random: Random::new(seed) };
    let flags = ["--snapshot-interval=150ms"];
    archive.start(&source, &flags);
    archive.reaches(1).await;
    let mut compacted = 1;
    while model.revision() < 70 {
        model.step(&source.members[0]).await;
        match model.random.below(16) {
            0 => {
                archive.kill();
                archive.start(&source, &flags);
            }
            1 if compacted < model.revision() => {
                archive.reaches(model.revision()).await;
                compacted += 1 + model.random.below((model.revision() - compacted) as u64) as i64;
                ctl(&source, &format!("compaction {compacted}")).unwrap();
            }
            2..5 => archive.reaches(model.revision()).await,
            _ => {}
        }
    }
    archive.reaches(model.revision()).await;
    archive.kill();
    for (revision, keys) in (0..).zip(model.states).skip(1) {
        assert_eq!(exported(&archive, revision), Ok((revision, keys)));
    }
    archive.command(&["backup", "verify"]).unwrap();
}
