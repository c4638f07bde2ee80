//! Converts a response to JSON piece by piece, so that its size is not limited by memory.

use bytes::{Buf, Bytes};
use detcd_codec::frame::{Framed, PREFIX_BYTES};
use detcd_codec::json;
use futures_util::stream::{self, BoxStream};
use futures_util::{StreamExt, TryStreamExt};
use prost::DecodeError;
use prost::encoding::{WireType, decode_key, decode_varint};
use prost_reflect::{DynamicMessage, FieldDescriptor, MessageDescriptor};
use tonic::Status;

/// The JSON of one message.
pub(super) enum Text {
    Whole(String),
    Pieces(BoxStream<'static, Result<String, Status>>),
}

impl Text {
    pub(super) fn of(framed: Framed, output: MessageDescriptor) -> Result<Text, Status> {
        let mut encoder = Encoder { levels: vec![Level::new(output.clone(), framed.message_bytes())] };
        let first = framed.first.slice(PREFIX_BYTES..);
        let Some(rest) = framed.rest else {
            return Ok(Text::Whole(json::text(&DynamicMessage::decode(output, first).map_err(undecodable)?)));
        };
        let pieces = stream::iter([Ok(first)]).chain(rest.into_pieces()).and_then(async |piece| {
            // Other clients share this thread.
            tokio::task::yield_now().await;
            Ok(piece)
        });
        Ok(Text::Pieces(pieces.map(move |piece| encoder.push(piece?).map_err(undecodable)).boxed()))
    }

    pub(super) async fn into_whole(self) -> Result<Text, Status> {
        match self {
            Text::Pieces(pieces) => pieces.try_collect().await.map(Text::Whole),
            whole @ Text::Whole(_) => Ok(whole),
        }
    }

    /// One line of a streamed response.
    pub(super) fn into_line(self) -> BoxStream<'static, Result<String, Status>> {
        let text = |text: String| stream::iter([Ok(text)]);
        match self {
            Text::Whole(mut message) => {
                // In place, because the message may be large.
                message.insert_str(0, "{\"result\":");
                text(message + "}\n").boxed()
            }
            Text::Pieces(pieces) => {
                text("{\"result\":".into()).chain(pieces).chain(text("}\n".into())).boxed()
            }
        }
    }
}

fn undecodable(error: DecodeError) -> Status {
    Status::internal(error.to_string())
}

/// Produces the same text as `json::text` of the whole message. Each piece must end between two fields of the message or
/// of one that is nested in it. The fields must be in order, and be varints or length-delimited.
struct Encoder {
    /// The messages that have begun and not ended, outermost first.
    levels: Vec<Level>,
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
    fn push(&mut self, mut piece: Bytes) -> Result<String, DecodeError> {
        let mut text = String::new();
        while !piece.is_empty() {
            let mut rest = &piece[..];
            let ((number, wire_type), varint) = (decode_key(&mut rest)?, decode_varint(&mut rest)?);
            let body_bytes = if wire_type == WireType::LengthDelimited { varint as usize } else { 0 };
            let (head_bytes, is_whole) = (piece.len() - rest.len(), body_bytes <= rest.len());
            let level = self.levels.last_mut().expect("no piece follows the message");
            let field = level.message.get_field(number).expect("the server sends only fields that it knows");
            level.begin(&field, &mut text);
            level.bytes_left -= head_bytes + body_bytes;
            if !is_whole {
                piece.advance(head_bytes);
                let nested = field.kind().as_message().expect("only messages are split").clone();
                self.levels.push(Level::new(nested, body_bytes));
                continue;
            }
            // This is `{"name":VALUE}`, or `{"name":[VALUE]}`.
            let alone = json::text(&DynamicMessage::decode(
                level.message.clone(),
                piece.split_to(head_bytes + body_bytes),
            )?);
            let brackets = 1 + usize::from(field.is_list());
            text.push_str(&alone[field.name().len() + 3 + brackets..alone.len() - brackets]);
            while let Some(ended) = self.levels.pop_if(|level| level.bytes_left == 0) {
                text.extend([ended.end_of_list(), "}"]);
            }
        }
        Ok(text)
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

    /// The offsets at which a piece may end.
    fn boundaries(message: &MessageDescriptor, mut bytes: &[u8], end: usize, found: &mut Vec<usize>) {
        while !bytes.is_empty() {
            found.push(end - bytes.len());
            let ((number, wire_type), varint) =
                (decode_key(&mut bytes).unwrap(), decode_varint(&mut bytes).unwrap());
            if wire_type == WireType::LengthDelimited {
                let body;
                (body, bytes) = bytes.split_at(varint as usize);
                if let Some(nested) = message.get_field(number).unwrap().kind().as_message() {
                    boundaries(nested, body, end - bytes.len(), found);
                }
            }
        }
    }

    #[test]
    fn the_text_is_that_of_the_whole_message_however_it_is_split() {
        let output = Described::of_all().method("etcdserverpb.KV/Txn").output();
        let header = Some(ResponseHeader { revision: 7, ..Default::default() });
        let kvs = || ["a", "b"].map(|key| KeyValue::of_pair(key, "{v}")).to_vec();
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
        let mut ends = Vec::new();
        boundaries(&output, &message, message.len(), &mut ends);
        let pairs =
            ends.iter().enumerate().flat_map(|(at, one)| ends[at..].iter().map(|two| vec![*one, *two]));
        for splits in pairs.chain([ends.clone()]) {
            let (mut encoder, mut text) =
                (Encoder { levels: vec![Level::new(output.clone(), message.len())] }, String::new());
            let mut start = 0;
            for end in splits.iter().copied().chain([message.len()]) {
                text += &encoder.push(message.slice(start..end)).unwrap();
                start = end;
            }
            assert_eq!(text, expected, "split at {splits:?}");
        }
    }
}
