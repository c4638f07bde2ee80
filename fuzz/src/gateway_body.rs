//! Bodies of the JSON gateway: any bytes, in pieces of any size, are read as the same messages or refused in the same words.

use bytes::{Buf, Bytes};
use detcd_codec::json::{self, Described};
use detcd_codec::json_body::{BufferedBytes, Messages};
use futures_util::stream;
use http_body::Frame;
use http_body_util::{BodyExt, StreamBody};
use prost_reflect::{DynamicMessage, MethodDescriptor};
use std::convert::Infallible;
use std::sync::LazyLock;
use tonic::Status;
use tonic::body::Body;

/// Their messages have every kind of field: numbers, text, bytes, enums, lists, choices and messages within messages.
const METHODS: [&str; 4] = [
    "etcdserverpb.KV/Txn",
    "etcdserverpb.Watch/Watch",
    "etcdserverpb.Auth/RoleGrantPermission",
    "etcdserverpb.KV/Range",
];
/// Messages that are known by their descriptors take some sixty times the bytes of their text, so that a large body would
/// not be within the bounds that hold elsewhere.
const BODY_BYTES_MAX: usize = 64 * 1024;
/// `--max-request-bytes`, as it is by default.
const LIMIT_BYTES: usize = 1_572_864;

static DESCRIBED: LazyLock<Described> = LazyLock::new(Described::of_all);

/// The first byte says which method is called, the second how large the pieces are in which its body comes.
pub fn run(input: &[u8]) {
    let [method, piece_bytes, body @ ..] = input else { return };
    if body.len() > BODY_BYTES_MAX {
        return;
    }
    let method = DESCRIBED.method(METHODS[usize::from(*method) % METHODS.len()]);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build();
    let runtime = runtime.expect("a clock is all it needs");
    let read = |piece_bytes: usize| {
        let read = runtime.block_on(messages(&method, body, piece_bytes));
        read.map_err(|status| status.message().to_owned())
    };
    let whole = read(body.len().max(1));
    assert_eq!(read(usize::from(*piece_bytes).max(1)), whole, "in pieces of {piece_bytes} bytes");
    let mut framed = whole.unwrap_or_default();
    while framed.has_remaining() {
        assert_eq!(framed.get_u8(), 0, "nothing is compressed");
        let length = framed.get_u32() as usize;
        let message = DynamicMessage::decode(method.input(), framed.split_to(length));
        let message = message.expect("what was encoded can be decoded");
        let text = json::text(&message);
        let again = json::message(method.input(), text.as_bytes()).expect("what was written can be read");
        assert_eq!(again, message, "{text}");
    }
}

/// All messages of a body, each behind its prefix.
async fn messages(method: &MethodDescriptor, body: &[u8], piece_bytes: usize) -> Result<Bytes, Status> {
    let body = Bytes::copy_from_slice(body);
    let starts = (0..body.len()).step_by(piece_bytes);
    let pieces = starts.map(move |start| {
        let end = body.len().min(start + piece_bytes);
        Ok::<_, Infallible>(Frame::data(body.slice(start..end)))
    });
    let body = Body::new(StreamBody::new(stream::iter(pieces)));
    let mut messages = Messages::new(body, method.input(), LIMIT_BYTES, &BufferedBytes::default());
    let first = messages.first(true).await?;
    Ok(messages.framed_after(first).collect().await?.to_bytes())
}
