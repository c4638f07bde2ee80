//! gRPC metrics as grpc-go's interceptors count them: by method and, for completed calls, by status code. Every
//! series starts at zero, because alerts divide one by another. This module also logs slow calls and traces sampled
//! ones.

use super::handled::{Counts, Handled};
use super::slow_request::Details;
use crate::traces::{Span, Traces};
use bytes::Bytes;
use detcd_engine::time::Time;
use detcd_member::grpc::Service;
use detcd_member::line_limit::LineLimit;
use detcd_member::metrics::Names;
use detcd_member::observation::activity::{Operation, Traffic};
use http::HeaderMap;
use prometheus::{Histogram, HistogramOpts, HistogramVec, IntCounter, IntCounterVec, Registry};
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock, RwLock};
use std::time::{Duration, Instant};
use tonic::Code;
use tracing::{debug, warn};

/// Versions that clients call themselves, each counted apart: a client that makes up ever new ones is counted among
/// those that name none.
const CLIENT_VERSIONS_MAX: usize = 64;
const CLIENT_VERSION_BYTES_MAX: usize = 32;
const UNKNOWN_VERSION: &str = "unknown";

/// What all methods count together, and where each registers.
#[derive(Debug)]
pub struct CallMetrics {
    started: IntCounterVec,
    handled: Handled,
    received: IntCounterVec,
    sent: IntCounterVec,
    /// `--metrics=extensive`.
    handling: Option<HistogramVec>,
    received_bytes: IntCounter,
    sent_bytes: IntCounter,
    by_client: IntCounterVec,
    client_versions: RwLock<BTreeSet<String>>,
    /// `--warning-unary-request-duration`.
    slow_after: Duration,
    /// Lines about calls that took longer, and since when they are counted.
    slow_lines: (LineLimit, Instant),
    /// Resolves credentials to user names for those lines.
    users: OnceLock<Service>,
    /// `--enable-distributed-tracing`.
    traces: Option<Arc<Traces>>,
}

/// The figures of one method.
#[derive(Debug)]
pub struct MethodMetrics {
    all: Arc<CallMetrics>,
    kind: &'static str,
    /// As clients call it.
    path: String,
    operation: Operation,
    started: IntCounter,
    handled: Counts,
    received: IntCounter,
    sent: IntCounter,
    handling: Option<Histogram>,
}

/// One call, from its head to its end. One that is dropped before it has ended was cancelled.
#[derive(Debug)]
pub struct Call {
    method: Arc<MethodMetrics>,
    began: Instant,
    received_bytes: AtomicUsize,
    sent_bytes: AtomicUsize,
    /// Not yet recorded for `ctl top`.
    evaluation_us: AtomicU64,
    has_ended: AtomicBool,
    span: Option<Span>,
    details: Details,
}

impl CallMetrics {
    /// `is_extensive`: how long calls take, too. What takes longer than `slow_after` is logged.
    pub fn new(
        registry: &Registry,
        is_extensive: bool,
        slow_after: Duration,
        traces: Option<Arc<Traces>>,
    ) -> Arc<CallMetrics> {
        let names = Names(registry);
        let labels = ["grpc_type", "grpc_service", "grpc_method"];
        let handling = || {
            let options =
                HistogramOpts::new("grpc_server_handling_seconds", "Duration of gRPC calls in seconds.");
            let made = HistogramVec::new(options, &labels).expect("a name and labels that are well formed");
            registry.register(Box::new(made.clone())).expect("no name is registered twice");
            made
        };
        Arc::new(CallMetrics {
            started: names.counters("grpc_server_started_total", "gRPC calls started.", &labels),
            handled: Handled::register(registry),
            received: names.counters(
                "grpc_server_msg_received_total",
                "Messages received from clients.",
                &labels,
            ),
            sent: names.counters("grpc_server_msg_sent_total", "Messages sent to clients.", &labels),
            handling: is_extensive.then(handling),
            received_bytes: names.counter(
                "etcd_network_client_grpc_received_bytes_total",
                "Bytes of messages received from clients.",
            ),
            sent_bytes: names
                .counter("etcd_network_client_grpc_sent_bytes_total", "Bytes of messages sent to clients."),
            by_client: names.counters(
                "etcd_server_client_requests_total",
                "Client requests by the API version that the client reports.",
                &["type", "client_api_version"],
            ),
            client_versions: RwLock::default(),
            slow_after,
            slow_lines: (LineLimit::new(), Instant::now()),
            users: OnceLock::new(),
            traces,
        })
    }

    pub fn resolve_users_with(&self, service: &Service) {
        self.users.get_or_init(|| service.clone());
    }

    /// The figures of a method. `kind` is grpc-go's word for who sends a stream.
    pub fn method(
        self: &Arc<CallMetrics>,
        kind: &'static str,
        service: &str,
        name: &str,
    ) -> Arc<MethodMetrics> {
        let labels = [kind, service, name];
        Arc::new(MethodMetrics {
            all: Arc::clone(self),
            kind: if kind == "unary" { "unary" } else { "stream" },
            path: format!("/{service}/{name}"),
            operation: match name {
                "Range" | "RangeStream" => Operation::Range,
                "Put" => Operation::Put,
                "DeleteRange" => Operation::Delete,
                "Txn" => Operation::Txn,
                _ => Operation::Other,
            },
            started: self.started.with_label_values(&labels),
            handled: self.handled.counts(labels),
            received: self.received.with_label_values(&labels),
            sent: self.sent.with_label_values(&labels),
            handling: self.handling.as_ref().map(|all| all.with_label_values(&labels)),
        })
    }

    fn count_client(&self, kind: &str, told: Option<&str>) {
        let version = told.filter(|version| self.is_counted(version)).unwrap_or(UNKNOWN_VERSION);
        self.by_client.with_label_values(&[kind, version]).inc();
    }

    /// Whether a version is counted apart: it is known, or there is room for it.
    fn is_counted(&self, version: &str) -> bool {
        let locked = "no panic while it is held";
        if self.client_versions.read().expect(locked).contains(version) {
            return true;
        }
        let is_version_byte = |byte: u8| byte.is_ascii_alphanumeric() || b".-+".contains(&byte);
        if version.is_empty()
            || version.len() > CLIENT_VERSION_BYTES_MAX
            || !version.bytes().all(is_version_byte)
        {
            return false;
        }
        let mut versions = self.client_versions.write().expect(locked);
        let has_room = versions.len() < CLIENT_VERSIONS_MAX || versions.contains(version);
        if has_room {
            versions.insert(version.to_owned());
        }
        has_room
    }
}

impl MethodMetrics {
    pub fn has_open_calls(&self) -> bool {
        self.handled.iter().map(|count| count.load(Ordering::Relaxed)).sum::<u64>() < self.started.get()
    }

    /// A call has begun. Its metadata may say of which version the client is, and of which trace the call.
    pub fn begin(self: &Arc<MethodMetrics>, metadata: &HeaderMap, remote: Option<SocketAddr>) -> Arc<Call> {
        let told = |name: &'static str| metadata.get(name).and_then(|value| value.to_str().ok());
        self.started.inc();
        self.all.count_client(self.kind, told("client-api-version"));
        let traces = self.all.traces.as_ref();
        let details = Details::new(metadata, remote);
        // A watch can outlive its token.
        if let Some(service) = self.all.users.get().filter(|_| self.path == "/etcdserverpb.Watch/Watch") {
            details.user(service);
        }
        Arc::new(Call {
            method: Arc::clone(self),
            began: Instant::now(),
            received_bytes: AtomicUsize::new(0),
            sent_bytes: AtomicUsize::new(0),
            evaluation_us: AtomicU64::new(0),
            has_ended: AtomicBool::new(false),
            details,
            span: traces.and_then(|traces| traces.begin(&self.path[1..], told("traceparent"))),
        })
    }
}

impl Call {
    /// `None` on a Unix socket.
    pub fn remote(&self) -> Option<SocketAddr> {
        self.details.remote
    }

    /// Runs the call's handler, and notes how long its reads take to evaluate.
    pub fn metered<F: Future>(&self, handler: Pin<&mut F>) -> impl Future<Output = F::Output> {
        detcd_member::observation::cost::metered(handler, &self.evaluation_us)
    }

    /// Keeps the request of a KV call, whose key is needed if the call is slow or sampled.
    pub fn keep_request(&self, message: impl FnOnce() -> Bytes) {
        if self.method.operation != Operation::Other {
            self.details.request.get_or_init(message);
        }
    }

    /// A message of so many bytes came.
    pub fn received(&self, bytes: usize) {
        self.method.received.inc();
        self.received_bytes.fetch_add(bytes, Ordering::Relaxed);
        self.method.all.received_bytes.inc_by(bytes as u64);
        if self.method.kind != "unary" {
            self.record(Some(self.method.operation), bytes, 0);
        }
    }

    /// So many messages, of so many bytes together, were given to the client.
    pub fn sent(&self, messages: u64, bytes: usize) {
        self.method.sent.inc_by(messages);
        self.sent_bytes.fetch_add(bytes, Ordering::Relaxed);
        self.method.all.sent_bytes.inc_by(bytes as u64);
        if self.method.kind != "unary" {
            self.record(None, 0, bytes);
        }
    }

    /// For `ctl top`.
    fn record(&self, operation: Option<Operation>, received_bytes: usize, sent_bytes: usize) {
        let Some(service) = self.method.all.users.get() else { return };
        let evaluation_us = self.evaluation_us.swap(0, Ordering::Relaxed);
        service.activity().record(received_bytes + sent_bytes, evaluation_us, || Traffic {
            address: self.details.remote,
            user: self.details.user(service).unwrap_or_default(),
            operation,
            key: self.details.range(self.method.operation).map(|(key, _)| key),
            received_bytes,
            sent_bytes,
        });
    }

    /// The call has ended. Only the first end counts.
    pub fn ended(&self, code: Code) {
        if self.has_ended.swap(true, Ordering::Relaxed) {
            return;
        }
        self.method.handled[code as usize].fetch_add(1, Ordering::Relaxed);
        if let Some(span) = &self.span {
            span.end(code);
        }
        let took = self.began.elapsed();
        if let Some(handling) = &self.method.handling {
            handling.observe(took.as_secs_f64());
        }
        if self.method.kind == "unary" {
            let [received, sent] =
                [&self.received_bytes, &self.sent_bytes].map(|bytes| bytes.load(Ordering::Relaxed));
            self.record(Some(self.method.operation), received, sent);
            self.log(took, received, sent);
        }
    }

    /// Uses etcd's message and field names.
    fn log(&self, took: Duration, received: usize, sent: usize) {
        let MethodMetrics { all, path, operation, .. } = &*self.method;
        // Diagnose takes as long as the client asks it to measure.
        if took <= all.slow_after || path.ends_with("Operations/Diagnose") {
            debug!("time spent" = ?took, "response type" = path, "request size" = received, "response size" = sent, "request stats");
            return;
        }
        let (lines, since) = &all.slow_lines;
        if let Some(left_out) = lines.due(Time::from_ms(since.elapsed().as_millis() as u64)) {
            let user = all.users.get().and_then(|service| self.details.user(service));
            warn!(
                remote = self.details.remote.map(|remote| remote.to_string()), user, "request content" = self.details.keys(*operation),
                "time spent" = ?took, "response type" = path, "request size" = received, "response size" = sent, left_out,
                "request stats"
            );
        }
    }
}

impl Drop for Call {
    fn drop(&mut self) {
        self.ended(Code::Cancelled);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metrics::handled::CODES;
    use http::{HeaderName, HeaderValue};
    use prometheus::TextEncoder;

    fn lines(registry: &Registry, with: &str) -> Vec<String> {
        let text = TextEncoder::new().encode_to_string(&registry.gather()).unwrap();
        text.lines().filter(|line| line.contains(with) && !line.starts_with('#')).map(str::to_owned).collect()
    }

    #[test]
    fn call_is_counted_once_by_status_code() {
        let registry = Registry::new();
        let method = CallMetrics::new(&registry, true, Duration::MAX, None).method(
            "unary",
            "etcdserverpb.KV",
            "Range",
        );
        let metadata = HeaderMap::new();
        assert_eq!(lines(&registry, "grpc_server_handled_total").len(), CODES.len(), "all at zero");
        let answered = method.begin(&metadata, None);
        answered.received(3);
        answered.sent(1, 20);
        answered.ended(Code::Ok);
        drop(answered);
        drop(method.begin(&metadata, None));
        let refused = method.begin(&metadata, None);
        refused.ended(Code::Unavailable);
        refused.ended(Code::Ok);
        drop(refused);
        let counted: Vec<String> =
            lines(&registry, "").into_iter().filter(|line| !line.ends_with(" 0")).collect();
        let counted: Vec<&String> =
            counted.iter().filter(|line| !line.contains("handling_seconds_")).collect();
        let labels = r#"grpc_method="Range",grpc_service="etcdserverpb.KV",grpc_type="unary""#;
        let handled = |code| format!(r#"grpc_server_handled_total{{grpc_code="{code}",{labels}}} 1"#);
        let mut expected = vec![
            "etcd_network_client_grpc_received_bytes_total 3".to_owned(),
            "etcd_network_client_grpc_sent_bytes_total 20".to_owned(),
            r#"etcd_server_client_requests_total{client_api_version="unknown",type="unary"} 3"#.to_owned(),
        ];
        expected.extend(["Canceled", "OK", "Unavailable"].map(handled));
        expected.extend(
            [("msg_received", 1), ("msg_sent", 1), ("started", 3)]
                .map(|(what, count)| format!("grpc_server_{what}_total{{{labels}}} {count}")),
        );
        assert_eq!(counted, expected.iter().collect::<Vec<_>>());
    }

    #[test]
    fn client_version_labels_are_bounded() {
        let registry = Registry::new();
        let method = CallMetrics::new(&registry, false, Duration::MAX, None).method("bidi_stream", "s", "m");
        let names = (0..1000).map(|number| format!("3.{number}.0"));
        for version in names.chain(["".to_owned(), "a b".to_owned(), "9".repeat(100), "3.7.0".to_owned()]) {
            let version = HeaderValue::from_str(&version).unwrap();
            method.begin(
                &HeaderMap::from_iter([(HeaderName::from_static("client-api-version"), version)]),
                None,
            );
        }
        let lines = lines(&registry, "client_requests_total");
        assert_eq!(lines.len(), CLIENT_VERSIONS_MAX + 1);
        let known = r#"etcd_server_client_requests_total{client_api_version="3.7.0",type="stream"} 2"#;
        let unknown = r#"etcd_server_client_requests_total{client_api_version="unknown",type="stream"} 939"#;
        assert!(
            lines.iter().any(|line| line == known) && lines.iter().any(|line| line == unknown),
            "{lines:?}"
        );
    }
}
