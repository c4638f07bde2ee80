//! Requests whose effects are much larger than they are, or that are close to a limit. Replaying their events one by one fails.

use super::Generate;
use bytes::Bytes;
use detcd::pb;
use pb::request_op::Request;

/// The default of `--max-request-bytes`.
const REQUEST_MAX_BYTES: i64 = 1536 * 1024;
const LEASE: i64 = 700;

fn put(key: impl Into<Bytes>, lease: i64) -> pb::PutRequest {
    pb::PutRequest { key: key.into(), value: "v".into(), lease, ..Default::default() }
}

fn delete(key: impl Into<Bytes>, range_end: impl Into<Bytes>) -> Request {
    Request::RequestDeleteRange(pb::DeleteRangeRequest {
        key: key.into(),
        range_end: range_end.into(),
        prev_kv: false,
    })
}

fn txn(ops: impl IntoIterator<Item = Request>) -> pb::TxnRequest {
    let success = ops.into_iter().map(|op| pb::RequestOp { request: Some(op) }).collect();
    pb::TxnRequest { success, ..Default::default() }
}

fn nested(ops: impl IntoIterator<Item = Request>) -> Request {
    Request::RequestTxn(txn(ops))
}

impl Generate {
    pub(super) fn wide(&mut self) {
        match self.random.below(5) {
            0 => self.prefix_deletes(),
            1 => {
                self.call("LeaseGrant", &pb::LeaseGrantRequest { id: LEASE, ttl: 100_000 });
                self.fill(8, LEASE);
                self.call("LeaseRevoke", &pb::LeaseRevokeRequest { id: LEASE });
            }
            2 => self.repeated_keys(),
            3 => {
                let length = REQUEST_MAX_BYTES - 132 - self.below(20);
                let value = vec![b'v'; length as usize].into();
                self.call("Put", &pb::PutRequest { value, ..put("l".repeat(100), 0) });
            }
            _ => {
                for key in ["large/1", "large/2"] {
                    self.call("Put", &pb::PutRequest { value: vec![b'v'; 900_000].into(), ..put(key, 0) });
                }
                let touch = |key: &'static str| pb::PutRequest {
                    key: key.into(),
                    ignore_value: true,
                    ..Default::default()
                };
                self.call("Txn", &txn(["large/1", "large/2"].map(touch).map(Request::RequestPut)));
            }
        }
    }

    /// One revision of up to 60 prefixes with up to 60 keys each. Every second key gets the lease.
    fn fill(&mut self, prefixes: i64, lease: i64) {
        let keys = 20 + self.below(40);
        let prefix = |prefix| {
            nested(
                (0..keys).map(|n| Request::RequestPut(put(format!("w/{prefix:02}/{n:02}"), lease * (n % 2)))),
            )
        };
        self.call("Txn", &txn((0..prefixes).map(prefix)));
    }

    fn prefix_deletes(&mut self) {
        let prefixes = 3 + self.below(58);
        self.fill(prefixes, 0);
        let mut ops: Vec<Request> =
            (0..prefixes).step_by(2).map(|n| delete(format!("w/{n:02}/"), format!("w/{n:02}0"))).collect();
        if self.one_in(2) {
            ops.reverse();
        }
        let at = self.below(ops.len() as u64) as usize;
        ops.insert(at, Request::RequestPut(put("w/01", 0)));
        self.call("Txn", &txn(ops));
    }

    /// Puts and deletes of a few keys, in orders that the check for duplicates allows only sometimes.
    fn repeated_keys(&mut self) {
        self.fill(2, 0);
        for _ in 0..8 {
            let op = |generate: &mut Generate| {
                let key = format!("w/01/{:02}", generate.below(6));
                let op = match generate.random.below(5) {
                    0 => delete(key, "\0"),
                    1 => delete(key, "w/01/04"),
                    _ => Request::RequestPut(put(key, 0)),
                };
                if generate.one_in(4) { op } else { nested([op]) }
            };
            let ops: Vec<Request> = (0..2 + self.below(3)).map(|_| op(self)).collect();
            self.call("Txn", &txn(ops));
        }
    }
}
