//! Converts Txn messages.
//!
//! A request is rejected for its first error in etcd's order: at each level, the lengths of the three lists,
//! then the compare keys, then each operation. Duplicate keys come last; `engine/txn/check` detects them once
//! the tree is built.

use super::encoded_txn::{self, EncodedTxn, Level, LevelOp};
use super::{header, kv};
use crate::pb;
use crate::pb::compare::{CompareResult as WireResult, CompareTarget as WireTarget, TargetUnion};
use crate::pb::response_op::Response as WireResponse;
use bytes::Bytes;
use detcd_engine::request::{
    Compare, CompareOperand, CompareResult, RequestError, Txn, TxnOp, TxnOpResponse, TxnResponse,
};

/// Converts a Txn request, whose lists may each hold at most `max_ops` items. A nested transaction's limit is
/// its parent's minus the parent's longest list. The nesting depth is bounded earlier, when the request is
/// decoded.
pub fn txn_request(request: impl Into<EncodedTxn>, max_ops: usize) -> Result<Txn, RequestError> {
    level(request.into().level(), max_ops)
}

fn level(level: Level, max_ops: usize) -> Result<Txn, RequestError> {
    let longest = level.compares.len().max(level.success.len()).max(level.failure.len());
    let Some(left) = max_ops.checked_sub(longest) else {
        return Err(RequestError::TooManyOps);
    };
    let compares = all(level.compares, |encoded| compare(encoded_txn::compare(encoded)))?;
    let success = all(level.success, |encoded| operation(encoded, left))?;
    let failure = all(level.failure, |encoded| operation(encoded, left))?;
    Ok(Txn { compares, success, failure })
}

/// Like `collect`, but with exact capacity, because each of many nested one-element lists would waste three
/// slots.
fn all<T>(
    encoded: Vec<Bytes>,
    parse: impl Fn(Bytes) -> Result<T, RequestError>,
) -> Result<Vec<T>, RequestError> {
    let mut parsed = Vec::with_capacity(encoded.len());
    for encoded in encoded {
        parsed.push(parse(encoded)?);
    }
    Ok(parsed)
}

fn operation(encoded: Bytes, left: usize) -> Result<TxnOp, RequestError> {
    match encoded_txn::operation(encoded) {
        Some(LevelOp::Range(range)) => kv::range_request(range).map(TxnOp::Range),
        Some(LevelOp::Put(put)) => kv::put_request(put).map(TxnOp::Put),
        Some(LevelOp::DeleteRange(delete)) => kv::delete_range_request(delete).map(TxnOp::DeleteRange),
        Some(LevelOp::Txn(nested)) => level(nested, left).map(TxnOp::Txn),
        None => Err(RequestError::KeyNotFound),
    }
}

/// Converts a compare. As in etcd, an unknown result or target compares as true, and an operand that does not
/// match the target counts as 0 or empty.
fn compare(compare: pb::Compare) -> Result<Compare, RequestError> {
    let range = kv::key_range(compare.key, compare.range_end)?;
    let result = match WireResult::try_from(compare.result) {
        Ok(WireResult::Equal) => CompareResult::Equal,
        Ok(WireResult::Greater) => CompareResult::Greater,
        Ok(WireResult::Less) => CompareResult::Less,
        Ok(WireResult::NotEqual) => CompareResult::NotEqual,
        Err(_) => CompareResult::Always,
    };
    let operand = match (WireTarget::try_from(compare.target), compare.target_union) {
        (Ok(WireTarget::Version), Some(TargetUnion::Version(version))) => CompareOperand::Version(version),
        (Ok(WireTarget::Version), _) => CompareOperand::Version(0),
        (Ok(WireTarget::Create), Some(TargetUnion::CreateRevision(created))) => {
            CompareOperand::Create(created)
        }
        (Ok(WireTarget::Create), _) => CompareOperand::Create(0),
        (Ok(WireTarget::Mod), Some(TargetUnion::ModRevision(changed))) => CompareOperand::Mod(changed),
        (Ok(WireTarget::Mod), _) => CompareOperand::Mod(0),
        (Ok(WireTarget::Value), Some(TargetUnion::Value(value))) => CompareOperand::Value(value),
        (Ok(WireTarget::Value), _) => CompareOperand::Value(Bytes::new()),
        (Ok(WireTarget::Lease), Some(TargetUnion::Lease(lease))) => CompareOperand::Lease(lease),
        (Ok(WireTarget::Lease), _) => CompareOperand::Lease(0),
        (Err(_), _) => CompareOperand::Unknown,
    };
    Ok(Compare { range, result, operand })
}

/// Builds a Txn response. `header` applies only to the outermost transaction: etcd gives a nested one an
/// empty header, and each operation a header with only the revision
/// (docs/etcd-notes.md#headers-inside-a-transaction).
pub fn txn_response(header: Option<pb::ResponseHeader>, response: TxnResponse) -> pb::TxnResponse {
    let responses = response
        .responses
        .into_iter()
        .map(|response| pb::ResponseOp { response: Some(operation_response(response)) });
    pb::TxnResponse { header, succeeded: response.succeeded, responses: responses.collect() }
}

fn operation_response(response: TxnOpResponse) -> WireResponse {
    match response {
        TxnOpResponse::Range { revision, response } => {
            WireResponse::ResponseRange(kv::range_response(header::within_txn(revision), response))
        }
        TxnOpResponse::Put { revision, prev_kv } => {
            WireResponse::ResponsePut(kv::put_response(header::within_txn(revision), prev_kv))
        }
        TxnOpResponse::DeleteRange { revision, response } => WireResponse::ResponseDeleteRange(
            kv::delete_range_response(header::within_txn(revision), response),
        ),
        TxnOpResponse::Txn(response) => {
            WireResponse::ResponseTxn(txn_response(Some(pb::ResponseHeader::default()), response))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pb::request_op::Request as WireOp;

    fn op(request: WireOp) -> pb::RequestOp {
        pb::RequestOp { request: Some(request) }
    }

    fn put(key: &'static str) -> pb::RequestOp {
        op(WireOp::RequestPut(pb::PutRequest { key: key.into(), ..Default::default() }))
    }

    fn nested(success: Vec<pb::RequestOp>) -> pb::RequestOp {
        op(WireOp::RequestTxn(pb::TxnRequest { success, ..Default::default() }))
    }

    fn refusal(request: pb::TxnRequest, max_ops: usize) -> Option<RequestError> {
        txn_request(request, max_ops).err()
    }

    #[test]
    fn first_error_is_reported_in_etcd_order() {
        let nameless = pb::Compare::default();
        let too_long = pb::TxnRequest {
            compare: vec![nameless.clone()],
            success: vec![put(""), put("a"), put("b")],
            ..Default::default()
        };
        assert_eq!(refusal(too_long, 2), Some(RequestError::TooManyOps), "lengths before keys");

        let compare_first = pb::TxnRequest {
            compare: vec![nameless],
            success: vec![pb::RequestOp::default()],
            ..Default::default()
        };
        assert_eq!(refusal(compare_first, 2), Some(RequestError::EmptyKey), "compares before operations");

        let empty_op = pb::TxnRequest {
            success: vec![pb::RequestOp::default()],
            failure: vec![put("")],
            ..Default::default()
        };
        assert_eq!(refusal(empty_op, 2), Some(RequestError::KeyNotFound), "success before failure");
    }

    #[test]
    fn nested_txn_gets_remaining_op_limit() {
        let request = |inner: usize| pb::TxnRequest {
            success: vec![put("a"), nested((0..inner).map(|_| put("b")).collect())],
            ..Default::default()
        };
        assert_eq!(refusal(request(3), 5), None);
        assert_eq!(refusal(request(4), 5), Some(RequestError::TooManyOps));
    }

    #[test]
    fn unknown_compare_kinds_and_operands_are_accepted() {
        let parse = |result, target, target_union| {
            let parsed =
                compare(pb::Compare { result, target, key: "k".into(), target_union, ..Default::default() });
            parsed.map(|compare| (compare.result, compare.operand)).unwrap()
        };
        use CompareOperand as Operand;
        assert_eq!(parse(0, 0, Some(TargetUnion::Version(3))), (CompareResult::Equal, Operand::Version(3)));
        assert_eq!(parse(1, 2, Some(TargetUnion::Version(3))), (CompareResult::Greater, Operand::Mod(0)));
        assert_eq!(parse(2, 3, None), (CompareResult::Less, Operand::Value(Bytes::new())));
        assert_eq!(parse(3, 4, Some(TargetUnion::Lease(9))), (CompareResult::NotEqual, Operand::Lease(9)));
        assert_eq!(parse(7, 9, None), (CompareResult::Always, Operand::Unknown));
        for (target, operand) in [(0, Operand::Version(0)), (1, Operand::Create(0)), (4, Operand::Lease(0))] {
            assert_eq!(parse(0, target, Some(TargetUnion::ModRevision(7))).1, operand, "target {target}");
        }
    }

    #[test]
    fn inner_headers_carry_only_revision() {
        let inner = TxnResponse {
            succeeded: false,
            responses: vec![TxnOpResponse::Put { revision: 9, prev_kv: None }],
        };
        let outer = TxnResponse {
            succeeded: true,
            responses: vec![TxnOpResponse::Put { revision: 8, prev_kv: None }, TxnOpResponse::Txn(inner)],
        };
        let response = txn_response(None, outer);
        let Some(WireResponse::ResponsePut(put)) = &response.responses[0].response else { panic!("a put") };
        assert_eq!(put.header, Some(pb::ResponseHeader { revision: 8, ..Default::default() }));
        let Some(WireResponse::ResponseTxn(txn)) = &response.responses[1].response else { panic!("a txn") };
        assert_eq!(txn.header, Some(pb::ResponseHeader::default()));
    }
}
