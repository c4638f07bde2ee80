//! The caller and the keys of a call, for slow-request lines and `ctl top`. A call only keeps references, and decodes them
//! on demand. Values and credentials are never included.

use bytes::Bytes;
use detcd_member::grpc::{CERTIFICATE_NAME, Service};
use detcd_member::observation::activity::Operation;
use http::{HeaderMap, HeaderValue};
use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};
use std::fmt;
use std::net::SocketAddr;
use std::sync::OnceLock;
use tonic::metadata::MetadataMap;

const KEY_MAX_BYTES: usize = 256;
/// Bounds the recursion into nested transactions.
const DEPTH_MAX: usize = 8;

/// A key, and a range end if there is one.
type Range<'a> = (&'a [u8], Option<&'a [u8]>);

pub(super) struct Details {
    pub(super) remote: Option<SocketAddr>,
    user: OnceLock<Option<String>>,
    credential: Option<(&'static str, HeaderValue)>,
    pub(super) request: OnceLock<Bytes>,
}

impl fmt::Debug for Details {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Details").field("remote", &self.remote).finish_non_exhaustive()
    }
}

impl Details {
    /// `metadata` is what the services receive, in which a client cannot set the certificate name.
    pub(super) fn new(metadata: &HeaderMap, remote: Option<SocketAddr>) -> Details {
        let mut names = ["token", "authorization", CERTIFICATE_NAME].into_iter();
        let credential = names.find_map(|name| Some((name, metadata.get(name)?.clone())));
        Details { remote, user: OnceLock::new(), credential, request: OnceLock::new() }
    }

    pub(super) fn user(&self, service: &Service) -> Option<&str> {
        let resolve = || {
            let ((name, value), mut headers) = (self.credential.clone()?, HeaderMap::new());
            headers.insert(name, value);
            service.user_name(&MetadataMap::from_headers(headers))
        };
        self.user.get_or_init(resolve).as_deref()
    }

    /// The key range of a KV request; for a transaction, the first one in it.
    pub(super) fn range(&self, operation: Operation) -> Option<Range<'_>> {
        let request = self.request.get()?;
        match operation {
            Operation::Range | Operation::Delete => range(request, 1, Some(2)),
            Operation::Put => range(request, 1, None),
            Operation::Txn => txn_range(request, 0),
            Operation::Other => None,
        }
    }

    /// `range`, as a log line shows it.
    pub(super) fn keys(&self, operation: Operation) -> Option<String> {
        self.range(operation).map(describe)
    }
}

/// The first length-delimited field with this number. Decoding a whole transaction can take 100 times its size in memory.
fn field(mut message: &[u8], number: u32) -> Option<&[u8]> {
    loop {
        let (found, wire_type) = decode_key(&mut message).ok()?;
        if (found, wire_type) == (number, WireType::LengthDelimited) {
            let length = decode_varint(&mut message).ok()?;
            return message.get(..usize::try_from(length).ok()?);
        }
        skip_field(wire_type, found, &mut message, DecodeContext::default()).ok()?;
    }
}

fn range(message: &[u8], key: u32, range_end: Option<u32>) -> Option<Range<'_>> {
    Some((field(message, key)?, range_end.and_then(|number| field(message, number))))
}

fn describe((key, range_end): Range<'_>) -> String {
    let quoted = |key: &[u8]| {
        let (shown, rest) = key.split_at(key.len().min(KEY_MAX_BYTES));
        format!("\"{}\"{}", shown.escape_ascii(), if rest.is_empty() { "" } else { "..." })
    };
    let end = range_end.map(|end| format!(" range_end:{}", quoted(end)));
    format!("key:{}{}", quoted(key), end.unwrap_or_default())
}

fn txn_range(txn: &[u8], depth: usize) -> Option<Range<'_>> {
    if let Some(compare) = field(txn, 1) {
        return range(compare, 3, Some(64));
    }
    let op = field(txn, 2).or_else(|| field(txn, 3)).filter(|_| depth < DEPTH_MAX)?;
    match (field(op, 1).or_else(|| field(op, 3)), field(op, 2)) {
        (Some(range_or_delete), _) => range(range_or_delete, 1, Some(2)),
        (_, Some(put)) => range(put, 1, None),
        _ => txn_range(field(op, 4)?, depth + 1),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use detcd_member::pb::{self, request_op::Request};
    use prost::Message;

    #[test]
    fn txn_summary_shows_first_key_range_without_values() {
        let of =
            |op| pb::TxnRequest { failure: vec![pb::RequestOp { request: Some(op) }], ..Default::default() };
        let put =
            pb::PutRequest { key: "k".repeat(300).into(), value: "secret".into(), ..Default::default() };
        let delete = pb::DeleteRangeRequest { key: "a\n".into(), range_end: "b".into(), prev_kv: true };
        let compare = pb::Compare { result: 1, key: "c".into(), range_end: "d".into(), ..Default::default() };
        for (txn, expected) in [
            (of(Request::RequestPut(put)), format!("key:\"{}\"...", "k".repeat(256)).as_str()),
            (of(Request::RequestTxn(of(Request::RequestDeleteRange(delete)))), r#"key:"a\n" range_end:"b""#),
            (pb::TxnRequest { compare: vec![compare], ..Default::default() }, r#"key:"c" range_end:"d""#),
        ] {
            let encoded = txn.encode_to_vec();
            assert_eq!(describe(txn_range(&encoded, 0).unwrap()), expected);
            assert!((0..encoded.len()).all(|length| txn_range(&encoded[..length], 0).is_none()));
        }
    }
}
