//! `/v3/kv/range`: converts a Range response to JSON piece by piece, so that its size is not limited by memory.

use super::json_response;
use crate::services::{Direct, Services};
use bytes::Bytes;
use detcd_codec::frame::{Framed, PREFIX_BYTES};
use detcd_codec::json;
use detcd_member::wire::error::status;
use detcd_telemetry::metrics::Call;
use futures_util::{StreamExt, stream};
use http::{HeaderMap, Response};
use http_body::Frame;
use http_body_util::{Full, StreamBody};
use prost_reflect::{DynamicMessage, MessageDescriptor, Value};
use tonic::body::Body;
use tonic::metadata::MetadataMap;
use tonic::{Code, Status};

/// `request` has its gRPC prefix. The values are read twice, so that a corrupt one gives an error status: HTTP/1.0
/// cannot tell an aborted body from a complete one.
pub(super) async fn answer(
    services: &Services,
    call: &Call,
    metadata: HeaderMap,
    request: Bytes,
    output: MessageDescriptor,
) -> Result<Response<Body>, Status> {
    let request = request.slice(PREFIX_BYTES.min(request.len())..);
    call.received(request.len());
    call.keep_request(|| request.clone());
    let answered = async {
        let framed = services.answer(Direct::Range, &MetadataMap::from_headers(metadata), request).await?;
        if let Some(rest) = &framed.rest {
            rest.check_values().await.map_err(status)?;
        }
        Ok::<_, Status>(framed)
    };
    let framed = answered.await.inspect_err(|status| call.ended(status.code()))?;
    call.sent(1, framed.message_bytes());
    call.ended(Code::Ok);
    let (Framed { first, rest }, mut encoder) = (framed, Encoder::new(output));
    let mut text = encoder.push(first.slice(PREFIX_BYTES..));
    let Some(rest) = rest else {
        text.push_str(&encoder.finish());
        return Ok(json_response(Full::new(Bytes::from(text))));
    };
    let rest = stream::try_unfold(Some((rest.into_pieces().boxed(), encoder)), async |state| {
        let Some((mut pieces, mut encoder)) = state else { return Ok::<_, Status>(None) };
        // Other clients share this thread.
        tokio::task::yield_now().await;
        Ok(Some(match pieces.next().await.transpose().map_err(status)? {
            Some(piece) => (encoder.push(piece), Some((pieces, encoder))),
            None => (encoder.finish(), None),
        }))
    });
    let texts = stream::iter([Ok(text)]).chain(rest);
    Ok(json_response(StreamBody::new(texts.map(|text| text.map(|text| Frame::data(Bytes::from(text)))))))
}

/// Produces the same text as `json::text` of the whole response, from pieces that consist of whole protobuf fields.
struct Encoder {
    output: MessageDescriptor,
    has_fields: bool,
    has_kvs: bool,
    /// `more` and `count`, which follow the keys.
    tail: String,
}

impl Encoder {
    fn new(output: MessageDescriptor) -> Encoder {
        Encoder { output, has_fields: false, has_kvs: false, tail: String::new() }
    }

    fn separator(&mut self) -> &'static str {
        if std::mem::replace(&mut self.has_fields, true) { "," } else { "{" }
    }

    fn push(&mut self, piece: Bytes) -> String {
        let mut piece =
            DynamicMessage::decode(self.output.clone(), piece).expect("a piece is a RangeResponse");
        let mut text = String::new();
        if let Some(Value::Message(header)) = piece.take_field_by_name("header") {
            text.extend([self.separator(), "\"header\":", &json::text(&header)]);
        }
        if let Some(Value::List(kvs)) = piece.take_field_by_name("kvs") {
            for kv in kvs.iter().filter_map(Value::as_message) {
                text.push_str(self.separator());
                if !std::mem::replace(&mut self.has_kvs, true) {
                    text.push_str("\"kvs\":[");
                }
                text.push_str(&json::text(kv));
            }
        }
        self.tail.push_str(json::text(&piece).trim_matches(['{', '}']));
        text
    }

    fn finish(mut self) -> String {
        let end_of_kvs = if self.has_kvs { "]" } else { "" };
        let separator = if self.tail.is_empty() && self.has_fields { "" } else { self.separator() };
        format!("{end_of_kvs}{separator}{}}}", self.tail)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use detcd_codec::json::Described;
    use detcd_member::pb::{RangeResponse, ResponseHeader};
    use detcd_member::wire::KeyValue;
    use prost::Message;

    #[test]
    fn the_text_is_that_of_the_whole_message_however_it_is_split() {
        let output = Described::of_all().method("etcdserverpb.KV/Range").output();
        let header = Some(ResponseHeader { revision: 7, ..Default::default() });
        let kv = |key: &'static str| RangeResponse {
            kvs: vec![KeyValue::of_pair(key, "{v}")],
            ..Default::default()
        };
        let tail = RangeResponse { more: true, count: 9, ..Default::default() };
        let fields = [RangeResponse { header, ..Default::default() }, kv("a"), kv("b"), kv("c"), tail];
        for (present, splits) in (0..32).flat_map(|present| (0..32).map(move |splits| (present, splits))) {
            let (mut encoder, mut text) = (Encoder::new(output.clone()), String::new());
            let (mut whole, mut piece) = (Vec::new(), Vec::new());
            for (at, field) in fields.iter().enumerate() {
                if present >> at & 1 == 1 {
                    whole.extend(field.encode_to_vec());
                    piece.extend(field.encode_to_vec());
                }
                if splits >> at & 1 == 1 {
                    text += &encoder.push(std::mem::take(&mut piece).into());
                }
            }
            text += &encoder.push(piece.into());
            text += &encoder.finish();
            let expected = json::text(&DynamicMessage::decode(output.clone(), &whole[..]).unwrap());
            assert_eq!(text, expected, "fields {present:05b}, splits {splits:05b}");
        }
    }
}
