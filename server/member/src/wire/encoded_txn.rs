//! An encoded TxnRequest, decoded one nesting level at a time.
//!
//! An operation can take 2 bytes on the wire and 128 after prost decodes it, so a 1 MB request could allocate
//! 100 MB before its operations are counted. Instead, one pass validates the bytes as prost would, without
//! keeping anything. Each level is then decoded separately, and a level whose lists are too long is rejected
//! before its elements are decoded.
//!
//! Smaller message types would not be enough: a compare takes 2 bytes encoded and 112 decoded, and a
//! one-element list allocates capacity for four.

use crate::pb;
use bytes::{Buf, BufMut, Bytes};
use pb::request_op::Request as WireOp;
use prost::encoding::{DecodeContext, WireType, message, skip_field};
use prost::{DecodeError, Message, Oneof};

/// The number of outer nesting levels at which prost's recursion limit is reset, because prost alone allows
/// only 49 nested transactions. The log format allows 200 in total.
const UNCOUNTED_DEPTH: u8 = 140;

/// A request's bytes, which are valid protobuf with at most 189 nested transactions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EncodedTxn(Bytes);

/// One level: its compares and operations, each still encoded.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Level {
    #[prost(bytes = "bytes", repeated, tag = "1")]
    pub(super) compares: Vec<Bytes>,
    #[prost(bytes = "bytes", repeated, tag = "2")]
    pub(super) success: Vec<Bytes>,
    #[prost(bytes = "bytes", repeated, tag = "3")]
    pub(super) failure: Vec<Bytes>,
}

/// An operation in which a nested transaction is decoded only one level deep.
#[derive(Clone, PartialEq, Oneof)]
pub(super) enum LevelOp {
    #[prost(message, tag = "1")]
    Range(pb::RangeRequest),
    #[prost(message, tag = "2")]
    Put(pb::PutRequest),
    #[prost(message, tag = "3")]
    DeleteRange(pb::DeleteRangeRequest),
    #[prost(message, tag = "4")]
    Txn(Level),
}

#[derive(Clone, PartialEq, Message)]
struct LevelRequestOp {
    #[prost(oneof = "LevelOp", tags = "1, 2, 3, 4")]
    request: Option<LevelOp>,
}

const WALKED: &str = "the walk through the whole request decoded it";

impl EncodedTxn {
    /// The outermost level.
    pub(super) fn level(self) -> Level {
        Level::decode(self.0).expect(WALKED)
    }
}

/// Decodes one of a level's compares.
pub(super) fn compare(encoded: Bytes) -> pb::Compare {
    pb::Compare::decode(encoded).expect(WALKED)
}

/// Decodes one of a level's operations. Returns `None` if its kind is missing or unknown.
pub(super) fn operation(encoded: Bytes) -> Option<LevelOp> {
    LevelRequestOp::decode(encoded).expect(WALKED).request
}

/// Encodes a client's request. The bytes on the wire are the same as for `pb::TxnRequest`.
impl From<pb::TxnRequest> for EncodedTxn {
    fn from(request: pb::TxnRequest) -> EncodedTxn {
        EncodedTxn(Bytes::from(request.encode_to_vec()))
    }
}

impl tonic::IntoRequest<EncodedTxn> for pb::TxnRequest {
    fn into_request(self) -> tonic::Request<EncodedTxn> {
        tonic::Request::new(EncodedTxn::from(self))
    }
}

impl Message for EncodedTxn {
    fn encode_raw(&self, buf: &mut impl BufMut) {
        buf.put_slice(&self.0);
    }

    fn encoded_len(&self) -> usize {
        self.0.len()
    }

    /// Consumes the whole buffer. In protobuf, merging two messages is equivalent to concatenating them.
    fn merge(&mut self, mut buf: impl Buf) -> Result<(), DecodeError> {
        let encoded = buf.copy_to_bytes(buf.remaining());
        Walk::Txn(0).merge(encoded.clone())?;
        self.0 = if self.0.is_empty() { encoded } else { [&self.0[..], &encoded].concat().into() };
        Ok(())
    }

    fn merge_field(
        &mut self,
        _: u32,
        _: WireType,
        _: &mut impl Buf,
        _: DecodeContext,
    ) -> Result<(), DecodeError> {
        unreachable!("no message has this one as a field, and `merge` takes it whole")
    }

    fn clear(&mut self) {
        self.0.clear();
    }
}

/// Validates a message as `pb::TxnRequest` and `pb::RequestOp` would, with the same errors, but stores
/// nothing. The field is the number of enclosing transactions.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Walk {
    Txn(u8),
    Op(u8),
}

impl Message for Walk {
    fn encode_raw(&self, _: &mut impl BufMut) {}

    fn encoded_len(&self) -> usize {
        0
    }

    fn merge_field(
        &mut self,
        tag: u32,
        wire_type: WireType,
        buf: &mut impl Buf,
        ctx: DecodeContext,
    ) -> Result<(), DecodeError> {
        let (within, field, walked) = match (*self, tag) {
            (Walk::Txn(_), 1) => {
                let walked = message::merge(wire_type, &mut pb::Compare::default(), buf, ctx);
                ("TxnRequest", "compare", walked)
            }
            (Walk::Txn(depth), 2) => {
                ("TxnRequest", "success", message::merge(wire_type, &mut Walk::Op(depth), buf, ctx))
            }
            (Walk::Txn(depth), 3) => {
                ("TxnRequest", "failure", message::merge(wire_type, &mut Walk::Op(depth), buf, ctx))
            }
            (Walk::Op(_), 1..=3) => {
                ("RequestOp", "request", WireOp::merge(&mut None, tag, wire_type, buf, ctx))
            }
            (Walk::Op(depth), 4) => {
                let ctx = if depth < UNCOUNTED_DEPTH { DecodeContext::default() } else { ctx };
                ("RequestOp", "request", message::merge(wire_type, &mut Walk::Txn(depth + 1), buf, ctx))
            }
            _ => return skip_field(wire_type, tag, buf, ctx),
        };
        walked.map_err(|mut error| {
            error.push(within, field);
            error
        })
    }

    fn clear(&mut self) {}
}

#[cfg(test)]
mod tests {
    use super::*;
    use prost::encoding::encode_varint;

    fn field(number: u8, content: &[u8]) -> Vec<u8> {
        let mut out = vec![number << 3 | 2];
        encode_varint(content.len() as u64, &mut out);
        out.extend_from_slice(content);
        out
    }

    fn nested(depth: usize) -> Vec<u8> {
        (0..depth).fold(Vec::new(), |inner, _| field(2, &field(4, &inner)))
    }

    #[test]
    fn decode_errors_match_prost() {
        let put = field(2, &field(2, &field(1, b"k")));
        let table = [
            ("nothing", Vec::new()),
            ("a put", put.clone()),
            ("an unknown field", [put.clone(), field(9, b"?")].concat()),
            ("an operation of an unknown kind", field(3, &field(7, b"?"))),
            (
                "two kinds in one operation",
                field(2, &[field(1, b""), field(4, &put), field(4, &put)].concat()),
            ),
            ("a tag alone", vec![0x12]),
            ("a length beyond the end", vec![0x12, 9, 0]),
            ("a length beyond all", vec![0x0a, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 1]),
            ("a number for a list", vec![0x10, 1]),
            ("a number for a put", field(3, &[0x10, 1])),
            ("a number for a key", field(1, &[0x18, 1])),
            ("a torn key, one level down", field(2, &field(4, &field(3, &field(2, &[0x0a, 5, b'k']))))),
            ("a field that is none", vec![0x02, 0]),
            ("a group without an end", vec![0x4b]),
            ("as deep as prost allows", nested(50)),
        ];
        for (what, bytes) in table {
            let whole = pb::TxnRequest::decode(bytes.as_slice()).map(drop);
            assert_eq!(EncodedTxn::decode(bytes.as_slice()).map(drop), whole, "{what}");
        }
    }

    #[test]
    fn nesting_is_limited_to_log_maximum() {
        let is_valid = |depth| EncodedTxn::decode(nested(depth).as_slice()).is_ok();
        assert_eq!([189, 190, 1000].map(is_valid), [true, false, false]);
        const { assert!(189 < detcd_engine::command::TXN_DEPTH_MAX) };
    }

    #[test]
    fn merge_concatenates_messages() {
        let (one, other) = (field(2, &[]), field(1, &field(3, b"k")));
        let mut merged = EncodedTxn::decode(one.as_slice()).unwrap();
        merged.merge(other.as_slice()).unwrap();
        assert_eq!(merged.encode_to_vec(), [one, other].concat());
        merged.clear();
        assert_eq!(merged, EncodedTxn::default());
    }
}
