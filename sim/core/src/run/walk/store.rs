//! Key and lease requests in the random walk, and their expected results.

use super::{Walk, require_equal};
use crate::check::conversion;
use crate::check::real_time::is_linearizable;
use crate::workload::client::put;
use crate::workload::keys::everything;
use crate::workload::{ranges, txns};
use detcd_engine::key_range::KeyRange;
use detcd_engine::request::{
    Alarm, AlarmKind, CompactRequest, Compare, CompareOperand, CompareResult, DeleteRangeRequest,
    LeaseGrantRequest, LeaseId, PutLease, PutRequest, PutValue, RangeRequest, Reply, Request, RequestError,
    Response, Txn, TxnOp,
};
use detcd_engine::txn;
use detcd_proptests::reference::quota::NoSpace;
use detcd_proptests::reference::{self, Answer, Found, Refusal, Write};
use detcd_proptests::translate;
use std::collections::BTreeSet;

/// A lease TTL that outlasts the walk.
pub(super) const LONG_TTL_SECS: i64 = 3600;

/// A response in the model's terms. Each success has its revision.
#[derive(Debug, PartialEq)]
pub(super) enum Outcome {
    Read(i64, Found),
    Written(i64, Answer),
    Refused(Refusal),
    Failed(RequestError),
}

impl Outcome {
    pub(super) fn of(result: Result<Reply, RequestError>) -> Outcome {
        match result {
            Ok(Reply { revision, response: Response::Range(found), .. }) => {
                Outcome::Read(revision, conversion::found(&found))
            }
            Ok(Reply { revision, response, .. }) => {
                Outcome::Written(revision, conversion::answer(&response).unwrap_or(Answer::Done))
            }
            Err(error) => translate::refusal(error).map_or(Outcome::Failed(error), Outcome::Refused),
        }
    }

    /// Applies `request` to `model`.
    pub(super) fn expected(
        model: &mut reference::Cluster,
        alarms: &BTreeSet<Alarm>,
        request: &Request,
    ) -> Outcome {
        let write = match request {
            Request::Range(range) => {
                let read = |found| Outcome::Read(model.store.revision(), found);
                return model.range(&conversion::range(range)).map_or_else(Outcome::Refused, read);
            }
            Request::Compact(compact) => Write::Compact(compact.revision),
            Request::LeaseGrant(grant) => Write::LeaseGrant(grant.id.0, grant.ttl_secs),
            other => conversion::write(other).expect("the walk draws no other requests"),
        };
        let raised_by = |kind| {
            BTreeSet::from_iter(alarms.iter().filter(|alarm| alarm.kind == kind).map(|alarm| alarm.member.0))
        };
        let is_read = matches!(&write, Write::Txn(txn) if txn.is_read_only());
        if !is_read && !raised_by(AlarmKind::Corrupt).is_empty() {
            return Outcome::Failed(RequestError::Corrupt);
        }
        let no_space = NoSpace { raised_by: raised_by(AlarmKind::NoSpace) };
        match no_space.admit(&write).and_then(|()| model.apply(&write)) {
            Ok(answer) => Outcome::Written(model.store.revision(), answer),
            Err(refusal) => Outcome::Refused(refusal),
        }
    }
}

impl Walk {
    /// Sends a request to any member and applies it to the model. Both must have the same result.
    pub(super) async fn apply(&mut self, request: Request) -> Result<(), String> {
        let place = self.any_member();
        self.apply_at(place, request).await
    }

    pub(super) async fn apply_at(&mut self, place: usize, request: Request) -> Result<(), String> {
        let found = Outcome::of(self.send(place, request.clone()).await);
        let expected = Outcome::expected(&mut self.model, &self.alarms, &request);
        require_equal(request, found, expected)
    }

    pub(super) async fn audit_store(&mut self, place: usize) -> Result<(), String> {
        let compacted = self.model.store.compacted();
        for revision in [0, compacted, compacted - 1] {
            let range = RangeRequest { revision, ..RangeRequest::of(everything()) };
            self.apply_at(place, Request::Range(range)).await?;
        }
        Ok(())
    }

    /// Compares each field of some keys with operands at and next to its value, which random operands rarely
    /// are.
    pub(super) async fn compare_at_bounds(&mut self) -> Result<(), String> {
        use CompareResult::{Equal, Greater, Less, NotEqual};
        for kv in self.model.store.now(&reference::KeyRange::all()).into_iter().take(3) {
            for _ in 0..8 {
                let offset = self.stream.pick(&[-1, 0, 1]);
                let operand = match self.stream.index(8) {
                    0 => CompareOperand::Version(kv.version + offset),
                    1 => CompareOperand::Create(kv.create_revision + offset),
                    2 => CompareOperand::Mod(kv.mod_revision + offset),
                    3 => CompareOperand::Lease(kv.lease + offset),
                    _ => {
                        let mut value = kv.value.to_vec();
                        let length = value.len().saturating_add_signed(self.stream.pick(&[-1, 0, 1]));
                        value.resize(length, 0);
                        if let Some(last) = value.last_mut() {
                            *last = last.wrapping_add_signed(self.stream.pick(&[-1, 0, 0, 1]));
                        }
                        CompareOperand::Value(value.into())
                    }
                };
                let (range, result) =
                    (KeyRange::One(kv.key.clone()), self.stream.pick(&[Equal, Greater, Less, NotEqual]));
                let (compares, success) = (
                    vec![Compare { range, result, operand }],
                    vec![TxnOp::Range(RangeRequest::of(everything()))],
                );
                self.apply(Request::Txn(Txn { compares, success, failure: Vec::new() })).await?;
            }
        }
        Ok(())
    }

    /// Draws a well-formed request, which may still fail in the current state.
    pub(super) fn draw_request(&mut self) -> Request {
        let (revision, lease) = (self.model.store.revision(), LeaseId(self.stream.pick(&[1, 2, -3])));
        match self.stream.index(16) {
            0..4 => Request::Put(self.draw_put(lease)),
            4..8 => self.draw_txn(),
            8 | 9 => Request::Range(ranges::draw(&mut self.client, revision)),
            10 | 11 => {
                let (range, prev_kv) = (self.client.some_keys(), self.stream.happens(500_000));
                Request::DeleteRange(DeleteRangeRequest { range, prev_kv })
            }
            12 => {
                let revision = (revision + 1 - self.stream.within(0..8).cast_signed()).max(1);
                Request::Compact(CompactRequest { revision, physical: self.stream.happens(500_000) })
            }
            13 => Request::LeaseRevoke(lease),
            _ => Request::LeaseGrant(LeaseGrantRequest { id: lease, ttl_secs: LONG_TTL_SECS }),
        }
    }

    fn draw_put(&mut self, lease: LeaseId) -> PutRequest {
        let mut put = put(&self.client.key(), self.client.value());
        put.prev_kv = self.stream.happens(500_000);
        match self.stream.index(6) {
            0 => put.value = PutValue::Keep,
            1 => put.lease = PutLease::Keep,
            2 | 3 => put.lease = PutLease::Set(lease),
            _ => {}
        }
        put
    }

    /// Draws a transaction. Skips serializable ones, such as empty ones, because they may see a stale state.
    fn draw_txn(&mut self) -> Request {
        loop {
            let txn = txn::check(txns::draw(&mut self.client, self.model.store.revision(), 0), 128);
            if let Some(request) = txn.ok().map(Request::Txn).filter(is_linearizable) {
                return request;
            }
        }
    }
}
