//! Spans as a collector takes them: the messages of OTLP, as far as they are needed, and the call that hands them over.

use super::Ended;
use detcd_flags::TraceSettings;
use http::uri::PathAndQuery;
use prost::Message;
use std::time::{Duration, SystemTime};
use tonic::client::Grpc;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Request};
use tonic_prost::ProstCodec;

const EXPORT: &str = "/opentelemetry.proto.collector.trace.v1.TraceService/Export";
/// As etcd's exporter.
const ANSWER_MAX: Duration = Duration::from_secs(10);

/// Of a span: it is a server's.
const SERVER: i32 = 2;
/// Of its status: the server is to blame.
const ERROR: i32 = 2;

/// gRPC's codes by their numbers, as spans have them.
const CODES: [&str; 17] = [
    "OK",
    "CANCELLED",
    "UNKNOWN",
    "INVALID_ARGUMENT",
    "DEADLINE_EXCEEDED",
    "NOT_FOUND",
    "ALREADY_EXISTS",
    "PERMISSION_DENIED",
    "RESOURCE_EXHAUSTED",
    "FAILED_PRECONDITION",
    "ABORTED",
    "OUT_OF_RANGE",
    "UNIMPLEMENTED",
    "INTERNAL",
    "UNAVAILABLE",
    "DATA_LOSS",
    "UNAUTHENTICATED",
];

#[derive(Clone, PartialEq, Message)]
struct ExportRequest {
    #[prost(message, repeated, tag = "1")]
    resource_spans: Vec<ResourceSpans>,
}

#[derive(Clone, PartialEq, Message)]
struct ExportResponse {
    #[prost(message, optional, tag = "1")]
    partial_success: Option<PartialSuccess>,
}

#[derive(Clone, PartialEq, Message)]
struct PartialSuccess {
    #[prost(int64, tag = "1")]
    rejected_spans: i64,
    #[prost(string, tag = "2")]
    error: String,
}

#[derive(Clone, PartialEq, Message)]
struct ResourceSpans {
    #[prost(message, optional, tag = "1")]
    resource: Option<Resource>,
    #[prost(message, repeated, tag = "2")]
    scope_spans: Vec<ScopeSpans>,
}

#[derive(Clone, PartialEq, Message)]
struct Resource {
    #[prost(message, repeated, tag = "1")]
    attributes: Vec<Attribute>,
}

#[derive(Clone, PartialEq, Message)]
struct ScopeSpans {
    #[prost(message, optional, tag = "1")]
    scope: Option<Scope>,
    #[prost(message, repeated, tag = "2")]
    spans: Vec<Span>,
}

#[derive(Clone, PartialEq, Message)]
struct Scope {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(string, tag = "2")]
    version: String,
}

#[derive(Clone, PartialEq, Message)]
struct Span {
    #[prost(bytes = "vec", tag = "1")]
    trace: Vec<u8>,
    #[prost(bytes = "vec", tag = "2")]
    id: Vec<u8>,
    #[prost(bytes = "vec", tag = "4")]
    parent: Vec<u8>,
    #[prost(string, tag = "5")]
    name: String,
    #[prost(int32, tag = "6")]
    kind: i32,
    #[prost(fixed64, tag = "7")]
    began_ns: u64,
    #[prost(fixed64, tag = "8")]
    ended_ns: u64,
    #[prost(message, repeated, tag = "9")]
    attributes: Vec<Attribute>,
    #[prost(message, optional, tag = "15")]
    status: Option<Status>,
}

#[derive(Clone, Copy, PartialEq, Message)]
struct Status {
    #[prost(int32, tag = "3")]
    code: i32,
}

#[derive(Clone, PartialEq, Message)]
struct Attribute {
    #[prost(string, tag = "1")]
    key: String,
    #[prost(message, optional, tag = "2")]
    value: Option<Text>,
}

/// Of the kinds of values there are, texts alone.
#[derive(Clone, PartialEq, Message)]
struct Text {
    #[prost(string, tag = "1")]
    text: String,
}

/// Where spans go.
#[derive(Debug)]
pub(super) struct Collector {
    address: String,
    channel: Channel,
    resource: Resource,
}

impl Collector {
    /// Connects when there is something to send.
    pub(super) fn new(settings: &TraceSettings) -> Collector {
        let address = settings.address.address();
        let endpoint =
            Endpoint::from_shared(format!("http://{address}")).expect("a URL's address is an authority");
        let channel = endpoint.connect_timeout(ANSWER_MAX).timeout(ANSWER_MAX).connect_lazy();
        let mut attributes = vec![attribute("service.name", &settings.service)];
        attributes
            .extend(settings.instance.iter().map(|instance| attribute("service.instance.id", instance)));
        Collector { address, channel, resource: Resource { attributes } }
    }

    pub(super) fn address(&self) -> &str {
        &self.address
    }

    /// Hands a batch over. The error says why it was not taken, or not all of it.
    pub(super) async fn take(&self, batch: Vec<Ended>) -> Result<(), String> {
        let scope = Scope { name: "detcd".to_owned(), version: env!("CARGO_PKG_VERSION").to_owned() };
        let spans = ScopeSpans { scope: Some(scope), spans: batch.into_iter().map(span).collect() };
        let resource = Some(self.resource.clone());
        let request =
            ExportRequest { resource_spans: vec![ResourceSpans { resource, scope_spans: vec![spans] }] };
        let mut client = Grpc::new(self.channel.clone());
        client.ready().await.map_err(|error| error.to_string())?;
        let codec = ProstCodec::<ExportRequest, ExportResponse>::default();
        let answer = client.unary(Request::new(request), PathAndQuery::from_static(EXPORT), codec).await;
        match answer.map_err(|status| status.message().to_owned())?.into_inner().partial_success {
            Some(PartialSuccess { rejected_spans: 1.., error }) => Err(error),
            _ => Ok(()),
        }
    }
}

fn attribute(key: &str, text: &str) -> Attribute {
    Attribute { key: key.to_owned(), value: Some(Text { text: text.to_owned() }) }
}

fn span(Ended { trace, id, parent, method, began, at, code }: Ended) -> Span {
    let ns = |time: SystemTime| {
        let since = time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        u64::try_from(since.as_nanos()).unwrap_or(u64::MAX)
    };
    let is_error = matches!(
        code,
        Code::Unknown
            | Code::DeadlineExceeded
            | Code::Unimplemented
            | Code::Internal
            | Code::Unavailable
            | Code::DataLoss
    );
    Span {
        trace: trace.to_be_bytes().to_vec(),
        id: id.to_be_bytes().to_vec(),
        parent: if parent == 0 { Vec::new() } else { parent.to_be_bytes().to_vec() },
        kind: SERVER,
        began_ns: ns(began),
        ended_ns: ns(at),
        attributes: vec![
            attribute("rpc.method", &method),
            attribute("rpc.system.name", "grpc"),
            attribute("rpc.response.status_code", CODES[code as usize]),
        ],
        status: is_error.then_some(Status { code: ERROR }),
        name: method,
    }
}
