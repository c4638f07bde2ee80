//! Converts a response to JSON piece by piece, so that its size is not limited by memory.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::{Buf, Bytes};
use detcd_codec::frame::{Framed, PREFIX_BYTES};
use detcd_codec::json;
use detcd_member::wire::RangeAnswer;
use futures_util::stream::{self, BoxStream};
use futures_util::{StreamExt, TryStreamExt};
use prost::DecodeError;
use prost::encoding::{WireType, decode_key, decode_varint};
use prost_reflect::{DynamicMessage, FieldDescriptor, Kind, MessageDescriptor};
use tonic::Status;

/// How much of a message is converted at once. Its text waits in memory for the client.
const PART_BYTES: usize = 24 * 1024;
/// A message up to this size that was encoded at once is also converted at once, so that its response has a length.
const WHOLE_BYTES_MAX: usize = 128 * 1024;
/// A field's key, and its length or number.
const HEAD_BYTES_MAX: usize = 15;

/// The parts of one line.
pub(super) type Chunks = BoxStream<'static, Result<Bytes, Status>>;

/// The JSON of one message.
pub(super) enum Text {
    Whole(WholeText),
    Pieces(BoxStream<'static, Result<String, Status>>),
}

/// Keeps the message's memory reservation until the text has been sent.
pub(super) struct WholeText {
    text: String,
    _reservation: Option<Box<RangeAnswer>>,
}

impl AsRef<[u8]> for WholeText {
    fn as_ref(&self) -> &[u8] {
        self.text.as_bytes()
    }
}

impl Text {
    pub(super) fn whole(text: String) -> Text {
        Text::Whole(WholeText { text, _reservation: None })
    }

    pub(super) fn of(mut framed: Framed, output: MessageDescriptor) -> Result<Text, Status> {
        let mut encoder = Encoder::new(output.clone(), framed.message_bytes());
        let first = framed.first.slice(PREFIX_BYTES..);
        let is_whole = first.len() == framed.message_bytes() && first.len() <= WHOLE_BYTES_MAX;
        let Some(rest) = framed.rest.take_if(|_| !is_whole) else {
            // The tree of a response to thousands of operations would take a hundred times its size.
            let text = match first.len() <= PART_BYTES {
                true => DynamicMessage::decode(output, first).map(|message| json::text(&message)),
                false => first.chunks(PART_BYTES).map(|part| encoder.push(first.slice_ref(part))).collect(),
            };
            return Ok(Text::Whole(WholeText {
                text: text.map_err(undecodable)?,
                _reservation: framed.rest,
            }));
        };
        let pieces = stream::iter([Ok(first)]).chain(rest.into_pieces()).and_then(async |mut piece| {
            // Other clients share this thread.
            tokio::task::yield_now().await;
            let next_part = move || {
                (!piece.is_empty()).then(|| Ok::<_, Status>(piece.split_to(piece.len().min(PART_BYTES))))
            };
            Ok(stream::iter(std::iter::from_fn(next_part)))
        });
        Ok(Text::Pieces(
            pieces.try_flatten().map(move |piece| encoder.push(piece?).map_err(undecodable)).boxed(),
        ))
    }

    /// One line of a streamed response.
    pub(super) fn into_line(self) -> Chunks {
        let text = |text: String| stream::iter([Ok(Bytes::from(text))]);
        match self {
            Text::Whole(mut message) => {
                // In place, because the message may be large.
                message.text.insert_str(0, "{\"result\":");
                message.text.push_str("}\n");
                stream::iter([Ok(Bytes::from_owner(message))]).boxed()
            }
            Text::Pieces(pieces) => text("{\"result\":".into())
                .chain(pieces.map_ok(Bytes::from))
                .chain(text("}\n".into()))
                .boxed(),
        }
    }
}

fn undecodable(error: DecodeError) -> Status {
    Status::internal(error.to_string())
}

/// Produces the same text as `json::text` of the whole message. A piece may end anywhere.
/// The fields must be in order, and be varints or length-delimited.
struct Encoder {
    /// The messages that have begun and not ended, outermost first.
    levels: Vec<Level>,
    /// What is left of the `bytes` field that has begun.
    open_bytes: usize,
    /// The end of the last piece, which cannot be converted without the next.
    carried: Vec<u8>,
}

struct Level {
    message: MessageDescriptor,
    /// Without the field that is open.
    bytes_left: usize,
    last_field: Option<FieldDescriptor>,
}

impl Level {
    fn new(message: MessageDescriptor, bytes_left: usize) -> Level {
        Level { message, bytes_left, last_field: None }
    }

    fn end_of_list(&self) -> &'static str {
        if self.last_field.as_ref().is_some_and(FieldDescriptor::is_list) { "]" } else { "" }
    }

    /// Appends all that precedes a value of this field.
    fn begin(&mut self, field: &FieldDescriptor, text: &mut String) {
        if self.last_field.as_ref() == Some(field) {
            return text.push(',');
        }
        let separator = if self.last_field.is_some() { "," } else { "{" };
        text.extend([
            self.end_of_list(),
            separator,
            "\"",
            field.name(),
            if field.is_list() { "\":[" } else { "\":" },
        ]);
        self.last_field = Some(field.clone());
    }
}

impl Encoder {
    fn new(message: MessageDescriptor, size_bytes: usize) -> Encoder {
        Encoder { levels: vec![Level::new(message, size_bytes)], open_bytes: 0, carried: Vec::new() }
    }

    fn push(&mut self, mut piece: Bytes) -> Result<String, DecodeError> {
        if !self.carried.is_empty() {
            piece = [&self.carried[..], &piece].concat().into();
        }
        let mut text = String::new();
        while !piece.is_empty() {
            let size_bytes = piece.len();
            match self.open_bytes {
                0 => self.convert_field(&mut piece, &mut text)?,
                _ => self.convert_bytes(&mut piece, &mut text),
            }
            while let Some(ended) = self.levels.pop_if(|level| level.bytes_left + self.open_bytes == 0) {
                text.extend([ended.end_of_list(), "}"]);
            }
            if piece.len() == size_bytes {
                break;
            }
        }
        self.carried = piece.to_vec();
        Ok(text)
    }

    fn convert_bytes(&mut self, piece: &mut Bytes, text: &mut String) {
        // Base64 pads a group of fewer than three bytes.
        let size_bytes = if piece.len() >= self.open_bytes { self.open_bytes } else { piece.len() / 3 * 3 };
        STANDARD.encode_string(piece.split_to(size_bytes), text);
        self.open_bytes -= size_bytes;
        if self.open_bytes == 0 {
            text.push('"');
        }
    }

    /// Takes the next field, its start, or nothing if too little of it has come.
    fn convert_field(&mut self, piece: &mut Bytes, text: &mut String) -> Result<(), DecodeError> {
        let mut rest = &piece[..];
        let ((number, wire_type), varint) =
            match decode_key(&mut rest).and_then(|key| Ok((key, decode_varint(&mut rest)?))) {
                Err(_) if piece.len() < HEAD_BYTES_MAX => return Ok(()),
                head => head?,
            };
        let body_bytes = if wire_type == WireType::LengthDelimited { varint as usize } else { 0 };
        let (head_bytes, is_whole) = (piece.len() - rest.len(), body_bytes <= rest.len());
        let level = self.levels.last_mut().expect("no piece follows the message");
        let field = level.message.get_field(number).expect("the server sends only fields that it knows");
        if !is_whole && !matches!(field.kind(), Kind::Message(_) | Kind::Bytes) {
            return Ok(());
        }
        level.begin(&field, text);
        level.bytes_left -= head_bytes + body_bytes;
        if is_whole {
            // This is `{"name":VALUE}`, or `{"name":[VALUE]}`.
            let alone = json::text(&DynamicMessage::decode(
                level.message.clone(),
                piece.split_to(head_bytes + body_bytes),
            )?);
            let brackets = 1 + usize::from(field.is_list());
            text.push_str(&alone[field.name().len() + 3 + brackets..alone.len() - brackets]);
            return Ok(());
        }
        piece.advance(head_bytes);
        if let Kind::Message(nested) = field.kind() {
            self.levels.push(Level::new(nested, body_bytes));
        } else {
            text.push('"');
            self.open_bytes = body_bytes;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use detcd_codec::json::Described;
    use detcd_member::pb::response_op::Response;
    use detcd_member::pb::{DeleteRangeResponse, RangeResponse, ResponseHeader, ResponseOp, TxnResponse};
    use detcd_member::wire::KeyValue;
    use prost::Message;

    #[test]
    fn json_is_independent_of_message_splits() {
        let output = Described::of_all().method("etcdserverpb.KV/Txn").output();
        let header = Some(ResponseHeader { revision: 7, ..Default::default() });
        let kvs = || ["a", "b"].map(|key| KeyValue::of_pair(key, "{value}")).to_vec();
        let txn = |header, ops: Vec<Response>| TxnResponse {
            header,
            succeeded: !ops.is_empty(),
            responses: ops.into_iter().map(|op| ResponseOp { response: Some(op) }).collect(),
        };
        let range = Response::ResponseRange(RangeResponse { header, kvs: kvs(), more: true, count: 9 });
        let delete =
            Response::ResponseDeleteRange(DeleteRangeResponse { header, deleted: 2, prev_kvs: kvs() });
        let nested = |ops| Response::ResponseTxn(txn(Some(ResponseHeader::default()), ops));
        let message =
            Bytes::from(txn(header, vec![range, nested(Vec::new()), nested(vec![delete])]).encode_to_vec());
        let expected = json::text(&DynamicMessage::decode(output.clone(), message.clone()).unwrap());
        let ends = Vec::from_iter(0..message.len());
        let pairs =
            ends.iter().enumerate().flat_map(|(at, one)| ends[at..].iter().map(|two| vec![*one, *two]));
        for splits in pairs.chain([ends.clone()]) {
            let (mut encoder, mut text) = (Encoder::new(output.clone(), message.len()), String::new());
            let mut start = 0;
            for end in splits.iter().copied().chain([message.len()]) {
                text += &encoder.push(message.slice(start..end)).unwrap();
                start = end;
            }
            assert_eq!(text, expected, "split at {splits:?}");
        }
    }
}
