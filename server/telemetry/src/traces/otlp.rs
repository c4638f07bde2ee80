//! Exports spans to an OTLP collector over gRPC.

use super::Ended;
use detcd_flags::TraceSettings;
use opentelemetry_proto::tonic::collector::trace::v1::trace_service_client::TraceServiceClient;
use opentelemetry_proto::tonic::collector::trace::v1::{
    ExportTracePartialSuccess, ExportTraceServiceRequest,
};
use opentelemetry_proto::tonic::common::v1::{AnyValue, InstrumentationScope, KeyValue, any_value};
use opentelemetry_proto::tonic::resource::v1::Resource;
use opentelemetry_proto::tonic::trace::v1::span::SpanKind;
use opentelemetry_proto::tonic::trace::v1::status::StatusCode;
use opentelemetry_proto::tonic::trace::v1::{ResourceSpans, ScopeSpans, Span, Status};
use std::time::{Duration, SystemTime};
use tonic::Code;
use tonic::transport::{Channel, Endpoint};

/// The timeout of etcd's exporter.
const ANSWER_MAX: Duration = Duration::from_secs(10);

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

/// Where spans go.
#[derive(Debug)]
pub(super) struct Collector {
    address: String,
    endpoint: Endpoint,
    /// Kept only while exports succeed. A connection that went silent would otherwise be used until TCP gives up.
    channel: Option<Channel>,
    resource: Resource,
}

impl Collector {
    /// Connects when there is something to send.
    pub(super) fn new(settings: &TraceSettings) -> Collector {
        let address = settings.address.address();
        let endpoint =
            Endpoint::from_shared(format!("http://{address}")).expect("a URL's address is an authority");
        let endpoint = endpoint.connect_timeout(ANSWER_MAX).timeout(ANSWER_MAX);
        let mut attributes = vec![attribute("service.name", &settings.service)];
        attributes
            .extend(settings.instance.iter().map(|instance| attribute("service.instance.id", instance)));
        Collector {
            address,
            endpoint,
            channel: None,
            resource: Resource { attributes, ..Default::default() },
        }
    }

    pub(super) fn address(&self) -> &str {
        &self.address
    }

    /// Hands a batch over. The error says why it was not taken, or not all of it.
    pub(super) async fn take(&mut self, batch: Vec<Ended>) -> Result<(), String> {
        let (name, version) = ("detcd".to_owned(), env!("CARGO_PKG_VERSION").to_owned());
        let scope = Some(InstrumentationScope { name, version, ..Default::default() });
        let spans = batch.into_iter().map(span).collect();
        let scope_spans = vec![ScopeSpans { scope, spans, ..Default::default() }];
        let resource = Some(self.resource.clone());
        let resource_spans = vec![ResourceSpans { resource, scope_spans, ..Default::default() }];
        let channel = self.channel.take().unwrap_or_else(|| self.endpoint.connect_lazy());
        let mut client = TraceServiceClient::new(channel.clone());
        let response = client.export(ExportTraceServiceRequest { resource_spans }).await;
        self.channel = response.is_ok().then_some(channel);
        match response.map_err(|status| status.message().to_owned())?.into_inner().partial_success {
            Some(ExportTracePartialSuccess { rejected_spans: 1.., error_message }) => Err(error_message),
            _ => Ok(()),
        }
    }
}

fn attribute(key: &str, text: &str) -> KeyValue {
    let value = Some(AnyValue { value: Some(any_value::Value::StringValue(text.to_owned())) });
    KeyValue { key: key.to_owned(), value, ..Default::default() }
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
        trace_id: trace.to_be_bytes().to_vec(),
        span_id: id.to_be_bytes().to_vec(),
        parent_span_id: if parent == 0 { Vec::new() } else { parent.to_be_bytes().to_vec() },
        kind: SpanKind::Server.into(),
        start_time_unix_nano: ns(began),
        end_time_unix_nano: ns(at),
        attributes: vec![
            attribute("rpc.method", &method),
            attribute("rpc.system.name", "grpc"),
            attribute("rpc.response.status_code", CODES[code as usize]),
        ],
        status: is_error.then(|| Status { code: StatusCode::Error.into(), ..Default::default() }),
        name: method,
        ..Default::default()
    }
}
