//! `--namespace`: adds a prefix to request keys and strips it from response keys, so that clients see only part of
//! the keyspace.
//!
//! Messages are rewritten in their encoded form, using tables of key fields, so other fields survive unchanged from
//! any release. A malformed message is rejected, because a key without the prefix would escape the namespace.

use bytes::{BufMut, Bytes, BytesMut};
use detcd_codec::frame::PREFIX_BYTES;
use prost::encoding::{
    DecodeContext, WireType, decode_key, decode_varint, encode_key, encode_varint, skip_field,
};
use std::sync::Arc;
use tonic::Status;

/// Fields of a message, by their numbers, that are keys or have some in them.
type Shape = &'static [(u32, Part)];

#[derive(Clone, Copy)]
enum Part {
    /// A key that is asked for. An empty one stays so: members refuse it.
    Asked,
    /// A key to watch from. An empty one, or none, is the first of all.
    Watched,
    /// Where a range of those ends.
    End,
    /// A key that is told. One outside is left out: a lease can have keys of several namespaces.
    Told,
    Within(Shape),
}

use Part::{Asked, End, Told, Watched, Within};

static RANGE: [(u32, Part); 2] = [(1, Asked), (2, End)];
static PUT: [(u32, Part); 1] = [(1, Asked)];
static COMPARE: [(u32, Part); 2] = [(3, Asked), (64, End)];
static OP: [(u32, Part); 4] =
    [(1, Within(&RANGE)), (2, Within(&PUT)), (3, Within(&RANGE)), (4, Within(&TXN))];
static TXN: [(u32, Part); 3] = [(1, Within(&COMPARE)), (2, Within(&OP)), (3, Within(&OP))];
static WATCH: [(u32, Part); 1] = [(1, Within(&CREATE_WATCH))];
static CREATE_WATCH: [(u32, Part); 2] = [(1, Watched), (2, End)];

static PAIR: [(u32, Part); 1] = [(1, Told)];
static RANGE_ANSWER: [(u32, Part); 1] = [(2, Within(&PAIR))];
static RANGE_PIECE: [(u32, Part); 1] = [(1, Within(&RANGE_ANSWER))];
static PUT_ANSWER: [(u32, Part); 1] = [(2, Within(&PAIR))];
static DELETE_ANSWER: [(u32, Part); 1] = [(3, Within(&PAIR))];
static OP_ANSWER: [(u32, Part); 4] = [
    (1, Within(&RANGE_ANSWER)),
    (2, Within(&PUT_ANSWER)),
    (3, Within(&DELETE_ANSWER)),
    (4, Within(&TXN_ANSWER)),
];
static TXN_ANSWER: [(u32, Part); 1] = [(3, Within(&OP_ANSWER))];
static EVENT: [(u32, Part); 2] = [(2, Within(&PAIR)), (3, Within(&PAIR))];
static WATCH_ANSWER: [(u32, Part); 1] = [(11, Within(&EVENT))];
static LEASE_ANSWER: [(u32, Part); 1] = [(5, Told)];

/// Messages within messages: members take as many.
const DEPTH_MAX: u32 = 100;

/// Keys that begin alike, as if they did not.
#[derive(Debug)]
pub struct Namespace {
    prefix: Vec<u8>,
    /// The first key behind all of them, as a range has it.
    end: Vec<u8>,
}

/// What becomes of a call's messages in one direction.
pub(super) struct Change {
    namespace: Arc<Namespace>,
    shape: Shape,
}

impl Namespace {
    pub fn new(prefix: Vec<u8>, end: Vec<u8>) -> Namespace {
        Namespace { prefix, end }
    }

    /// For the requests and for the answers of a method, by its path; none where neither has keys. Locks and elections have
    /// names of their own, which no namespace is about, as with etcd.
    pub(super) fn changes(self: &Arc<Namespace>, path: &str) -> Option<(Change, Change)> {
        let (request, answer): (Shape, Shape) = match path {
            "/etcdserverpb.KV/Range" => (&RANGE, &RANGE_ANSWER),
            "/etcdserverpb.KV/RangeStream" => (&RANGE, &RANGE_PIECE),
            "/etcdserverpb.KV/Put" => (&PUT, &PUT_ANSWER),
            "/etcdserverpb.KV/DeleteRange" => (&RANGE, &DELETE_ANSWER),
            "/etcdserverpb.KV/Txn" => (&TXN, &TXN_ANSWER),
            "/etcdserverpb.Watch/Watch" => (&WATCH, &WATCH_ANSWER),
            "/etcdserverpb.Lease/LeaseTimeToLive" => (&[], &LEASE_ANSWER),
            _ => return None,
        };
        let change = |shape| Change { namespace: Arc::clone(self), shape };
        Some((change(request), change(answer)))
    }

    /// `None` where it is no message.
    fn changed(&self, shape: Shape, mut message: &[u8], depth_left: u32) -> Option<Vec<u8>> {
        let depth_left = depth_left.checked_sub(1)?;
        let mut changed = Vec::with_capacity(message.len() + 2 * self.prefix.len());
        let mut has_key = false;
        while !message.is_empty() {
            let field = message;
            let (number, wire_type) = decode_key(&mut message).ok()?;
            let part = shape.iter().find(|(known, _)| *known == number).map(|(_, part)| *part);
            let Some(part) = part.filter(|_| wire_type == WireType::LengthDelimited) else {
                skip_field(wire_type, number, &mut message, DecodeContext::default()).ok()?;
                changed.extend_from_slice(&field[..field.len() - message.len()]);
                continue;
            };
            let length = usize::try_from(decode_varint(&mut message).ok()?).ok()?;
            let (value, rest) = message.split_at_checked(length)?;
            message = rest;
            let value = match part {
                Asked | End if value.is_empty() => Vec::new(),
                End if value == b"\0" => self.end.clone(),
                Asked | End | Watched => [self.prefix.as_slice(), value].concat(),
                Told => match value.strip_prefix(self.prefix.as_slice()) {
                    Some(key) => key.to_vec(),
                    None => continue,
                },
                Within(shape) => self.changed(shape, value, depth_left)?,
            };
            has_key |= matches!(part, Watched);
            put(number, &value, &mut changed);
        }
        if let [(number, Watched), ..] = shape
            && !has_key
        {
            put(*number, &self.prefix, &mut changed);
        }
        Some(changed)
    }
}

fn put(number: u32, value: &[u8], message: &mut Vec<u8>) {
    encode_key(number, WireType::LengthDelimited, message);
    encode_varint(value.len() as u64, message);
    message.extend_from_slice(value);
}

impl Change {
    /// A message behind its prefix, as gRPC frames it, likewise framed.
    pub(super) fn of(&self, framed: &[u8]) -> Result<Bytes, Status> {
        let message = framed.get(PREFIX_BYTES..).filter(|_| framed[0] == 0);
        let changed = message.and_then(|message| self.namespace.changed(self.shape, message, DEPTH_MAX));
        let changed = changed.and_then(|changed| Some((u32::try_from(changed.len()).ok()?, changed)));
        let Some((length, changed)) = changed else {
            return Err(Status::internal("grpc: error unmarshalling a message while applying the namespace"));
        };
        let mut framed = BytesMut::with_capacity(PREFIX_BYTES + changed.len());
        framed.put_u8(0);
        framed.put_u32(length);
        framed.put_slice(&changed);
        Ok(framed.freeze())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use detcd_codec::frame::Framed;
    use detcd_member::pb::request_op::Request;
    use detcd_member::pb::watch_request::RequestUnion;
    use detcd_member::pb::{
        self, Compare, DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest,
    };
    use detcd_member::wire::KeyValue;
    use prost::Message;

    /// A message as it is behind the proxy: of a request, or of an answer.
    fn changed<M: Message + Default>(path: &str, is_answer: bool, message: &M) -> M {
        let namespace = Arc::new(Namespace::new(b"ns/".to_vec(), b"ns0".to_vec()));
        let (request, answer) = namespace.changes(path).unwrap();
        let framed = Framed::whole(message).unwrap().first;
        let changed = if is_answer { answer.of(&framed) } else { request.of(&framed) };
        M::decode(changed.unwrap().slice(PREFIX_BYTES..)).unwrap()
    }

    fn range(key: &'static str, range_end: &'static str) -> RangeRequest {
        RangeRequest { key: key.into(), range_end: range_end.into(), limit: 7, ..RangeRequest::default() }
    }

    #[test]
    fn ranges_stay_within_the_namespace() {
        for (asked, expected) in [
            (range("a", ""), range("ns/a", "")),
            (range("a", "b"), range("ns/a", "ns/b")),
            (range("\0", "\0"), range("ns/\0", "ns0")),
            // Which members refuse.
            (range("", ""), range("", "")),
        ] {
            assert_eq!(changed("/etcdserverpb.KV/Range", false, &asked), expected);
        }
    }

    #[test]
    fn watch_of_all_keys_is_limited_to_namespace() {
        let watch = |key: &'static str, range_end: &'static str| pb::WatchRequest {
            request_union: Some(RequestUnion::CreateRequest(pb::WatchCreateRequest {
                key: key.into(),
                range_end: range_end.into(),
                start_revision: 5,
                ..Default::default()
            })),
        };
        for (asked, expected) in [(("", "\0"), ("ns/", "ns0")), (("a", ""), ("ns/a", ""))] {
            let found = changed("/etcdserverpb.Watch/Watch", false, &watch(asked.0, asked.1));
            assert_eq!(found, watch(expected.0, expected.1));
        }
    }

    #[test]
    fn nested_txns_are_prefixed() {
        let txn = |[a, b, c, d]: [&'static str; 4]| {
            let op = |request| RequestOp { request: Some(request) };
            let put = PutRequest { key: b.into(), value: "b".into(), ..PutRequest::default() };
            let delete = DeleteRangeRequest { key: c.into(), ..DeleteRangeRequest::default() };
            let inner = TxnRequest {
                failure: vec![op(Request::RequestRange(range(d, "")))],
                ..TxnRequest::default()
            };
            TxnRequest {
                compare: vec![Compare { key: a.into(), ..Compare::default() }],
                success: vec![op(Request::RequestPut(put)), op(Request::RequestDeleteRange(delete))],
                failure: vec![op(Request::RequestTxn(inner))],
            }
        };
        let found = changed("/etcdserverpb.KV/Txn", false, &txn(["a", "b", "c", "d"]));
        assert_eq!(found, txn(["ns/a", "ns/b", "ns/c", "ns/d"]));
    }

    #[test]
    fn responses_strip_prefix_and_omit_foreign_keys() {
        let pairs = |key: &'static str| pb::RangeResponse {
            kvs: vec![KeyValue::of_pair(key, "v")],
            count: 1,
            ..Default::default()
        };
        assert_eq!(changed("/etcdserverpb.KV/Range", true, &pairs("ns/a")), pairs("a"));
        let lease = |keys: &[&'static str]| pb::LeaseTimeToLiveResponse {
            id: 1,
            keys: keys.iter().map(|key| Bytes::from_static(key.as_bytes())).collect(),
            ..Default::default()
        };
        let found = changed("/etcdserverpb.Lease/LeaseTimeToLive", true, &lease(&["ns/a", "other", "ns/b"]));
        assert_eq!(found, lease(&["a", "b"]));
    }

    #[test]
    fn malformed_message_is_rejected() {
        let namespace = Arc::new(Namespace::new(b"ns/".to_vec(), b"ns0".to_vec()));
        let (txn, _) = namespace.changes("/etcdserverpb.KV/Txn").unwrap();
        for message in [&b"\x0a\x05a"[..], b"\x0a", b"\x0f"] {
            assert!(txn.of(&[&[0; PREFIX_BYTES][..], message].concat()).is_err(), "{message:?}");
        }
    }
}
