//! A final phase: the same value is corrupt on every member. Reads of it must fail with a final error, and
//! after the documented remedy a put must succeed, with all other values intact. A salvage with a backup must
//! lose nothing, even if an index run is gone too.

use super::Run;
use super::corruption::{KEYS, key, value};
use crate::check::Promise;
use crate::cluster::SalvagePlan;
use crate::disk::Flaw;
use crate::swarm::SizeGroup;
use crate::workload::client::put;
use bytes::Bytes;
use detcd_engine::key_range::KeyRange;
use detcd_engine::probe;
use detcd_engine::request::{
    CompactRequest, Compare, CompareOperand, CompareResult, RangeRequest, Request, RequestError, Response,
    Txn, TxnOp,
};
use detcd_engine::txn::check;
use server_sim::grpc::Backup;
use server_sim::member::salvage::OnLostEntry;

const RUNS_PER_MILLION: u32 = 80_000;
const LOST: usize = 0;

/// Returns a transaction that writes key number `KEYS` if the lost key has the value `expected`.
fn compare_and_put(expected: Bytes) -> Request {
    let compare = Compare {
        range: KeyRange::One(key(LOST)),
        result: CompareResult::Equal,
        operand: CompareOperand::Value(expected),
    };
    let success = vec![TxnOp::Put(put(&key(KEYS), "swapped".into()))];
    Request::Txn(
        check(Txn { compares: vec![compare], success, failure: Vec::new() }, 8).expect("it is well formed"),
    )
}

impl Run {
    /// Takes a backup of the first member. Returns `None` if that fails.
    async fn backup(&self) -> Option<Vec<u8>> {
        let (mut backup, mut file) = (Backup::begin(self.cluster.handle(0)?).await.ok()?, Vec::new());
        while let Some(message) = backup.next().await.ok()? {
            file.extend_from_slice(&message.blob);
        }
        Some(file)
    }

    /// Runs this phase if the run selects it, and returns whether it ran.
    pub(super) async fn loss_is_remedied(&self) -> Result<bool, String> {
        let (mut stream, size) = (self.swarm.seed.stream("loss"), self.cluster.data_members());
        if !stream.happens(RUNS_PER_MILLION) || !self.is_intact() {
            return Ok(false);
        }
        self.write_marked_values().await?;
        let mut backup_stream = self.swarm.seed.stream("loss with a backup");
        let backup = if backup_stream.happens(500_000) { self.backup().await } else { None };
        (0..size).for_each(|place| {
            self.cluster.machine(place).corrupt_copies("val", &value(LOST), Flaw::FlippedBit)
        });
        (0..size).for_each(|place| self.restart(place));
        self.make_steady().await?;
        let place = stream.index(size);
        let member = self.cluster.handle(place).expect("all members are up");
        let (salvages, expected) =
            (stream.happens(600_000) && self.cluster.runs_this_release(place), value(stream.index(2)));
        let request = match salvages {
            true => compare_and_put(expected.clone()),
            false => Request::Range(RangeRequest::of(KeyRange::One(key(LOST)))),
        };
        let is_logged = match member.request(request, false).await {
            // A member still has the value in a write buffer.
            Ok(_) => return self.must_read(place, LOST).await.map(|()| true),
            Err(RequestError::Corrupt) => false,
            // The transaction's entry blocks apply, unless the leader tried to evaluate the compare before
            // proposing it.
            Err(RequestError::Timeout | RequestError::TimeoutLeaderFailed) if salvages => {
                !self.swarm.small_sizes.contains(&SizeGroup::Compares)
                    || member.status().last_index > member.status().applied
            }
            Err(error) => {
                return Err(Promise::Answers.broken(format!("a lost value gave the error: {error}")));
            }
        };
        if salvages {
            if backup.is_some() && backup_stream.happens(500_000) {
                self.cluster.abort(place);
                self.cluster.machine(place).remove_any_run(&mut backup_stream);
            }
            let plan = SalvagePlan::draw(&mut stream, backup.as_deref(), OnLostEntry::Stop);
            let keys = self.cluster.salvage(place, plan).await?;
            probe!("salvage_lost_key", !keys.is_empty());
            if !keys.is_empty() && (backup.is_some() || keys != [key(LOST)]) {
                return Err(Promise::Answers.broken(format!("a salvage listed {keys:?} as lost")));
            }
            let is_swapped = is_logged && expected == value(LOST);
            let found =
                self.must_succeed(place, Request::Range(RangeRequest::of(KeyRange::One(key(KEYS))))).await?;
            if !matches!(&found.response, Response::Range(found) if (found.kvs[0].value() == b"swapped") == is_swapped)
            {
                return Err(Promise::SameHistory
                    .broken(format!("a salvage changed the result of a compare: {found:?}")));
            }
            // The backup or the WAL had the value.
            if keys.is_empty() {
                self.must_read(place, LOST).await?;
            }
        }
        let revision = self.must_succeed(place, Request::Put(put(&key(LOST), value(LOST)))).await?.revision;
        self.must_succeed(place, Request::Compact(CompactRequest { revision, physical: true })).await?;
        self.until_none_is_damaged().await?;
        for number in 0..KEYS {
            self.must_read(place, number).await?;
        }
        if salvages {
            self.last_copy_survives(place).await?;
        }
        Ok(true)
    }
}
