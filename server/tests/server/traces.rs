//! Request spans, as an OTLP collector receives them.

use detcd::pb::RangeRequest;
use detcd_testkit::{Cluster, free_port, put};
use opentelemetry_proto::tonic::collector::trace::v1::trace_service_server::{
    TraceService, TraceServiceServer,
};
use opentelemetry_proto::tonic::collector::trace::v1::{
    ExportTraceServiceRequest, ExportTraceServiceResponse,
};
use opentelemetry_proto::tonic::common::v1::{KeyValue, any_value};
use opentelemetry_proto::tonic::trace::v1::ResourceSpans;
use tokio::net::TcpListener;
use tokio::sync::mpsc;
use tokio_stream::wrappers::TcpListenerStream;
use tonic::metadata::MetadataValue;
use tonic::transport::Server;
use tonic::{Request, Response, Status};

fn told(attributes: &[KeyValue]) -> Vec<(&str, &str)> {
    let pairs = attributes.iter().map(|attribute| match &attribute.value.as_ref().unwrap().value {
        Some(any_value::Value::StringValue(text)) => (attribute.key.as_str(), text.as_str()),
        other => panic!("{other:?} is not a string"),
    });
    pairs.collect()
}

struct Collector(mpsc::UnboundedSender<ExportTraceServiceRequest>);

#[tonic::async_trait]
impl TraceService for Collector {
    async fn export(
        &self,
        request: Request<ExportTraceServiceRequest>,
    ) -> Result<Response<ExportTraceServiceResponse>, Status> {
        self.0.send(request.into_inner()).unwrap();
        Ok(Response::new(ExportTraceServiceResponse::default()))
    }
}

#[tokio::test]
async fn collector_receives_spans_of_traced_calls() {
    let port = free_port();
    let listener = TcpListener::bind(("127.0.0.1", port)).await.unwrap();
    let (exports, mut exported) = mpsc::unbounded_channel();
    let collector = TraceServiceServer::new(Collector(exports));
    tokio::spawn(Server::builder().serve_with_incoming(collector, TcpListenerStream::new(listener)));
    let address = format!("--distributed-tracing-address=127.0.0.1:{port}");
    let flags = ["--enable-distributed-tracing", "--distributed-tracing-instance-id=m1", &address];
    let mut cluster = Cluster::alone(&flags).await;
    let mut kv = cluster.members[0].kv();
    kv.put(put("untraced", "")).await.unwrap();
    let traced = |parent: &str| MetadataValue::try_from(format!("00-{:032x}-{parent}-01", 7)).unwrap();
    let mut good = Request::new(put("traced", ""));
    good.metadata_mut().insert("traceparent", traced("00000000000000aa"));
    kv.put(good).await.unwrap();
    let mut bad = Request::new(RangeRequest::default());
    bad.metadata_mut().insert("traceparent", traced("00000000000000bb"));
    kv.range(bad).await.unwrap_err();
    // What is left is sent before the process ends.
    cluster.members[0].ask_to_stop();
    assert!(cluster.members[0].ended().await.success());

    let mut spans = Vec::new();
    while let Ok(export) = exported.try_recv() {
        for ResourceSpans { resource, scope_spans, .. } in export.resource_spans {
            let resource = resource.unwrap();
            let names = [("service.name", "etcd"), ("service.instance.id", "m1")];
            assert_eq!(told(&resource.attributes), names);
            spans.extend(scope_spans.into_iter().flat_map(|scope| scope.spans));
        }
    }
    let expected = [("etcdserverpb.KV/Put", 0xaa, "OK"), ("etcdserverpb.KV/Range", 0xbb, "INVALID_ARGUMENT")];
    assert_eq!(spans.len(), expected.len(), "{spans:?}");
    for (span, (name, parent, code)) in spans.iter().zip(expected) {
        assert_eq!(
            (span.name.as_str(), span.parent_span_id.as_slice()),
            (name, [0, 0, 0, 0, 0, 0, 0, parent].as_slice())
        );
        assert_eq!((span.trace_id.len(), span.trace_id[15], span.span_id.len()), (16, 7, 8), "{span:?}");
        assert!((1..=span.end_time_unix_nano).contains(&span.start_time_unix_nano), "{span:?}");
        let attributes =
            [("rpc.method", name), ("rpc.system.name", "grpc"), ("rpc.response.status_code", code)];
        assert_eq!(told(&span.attributes), attributes);
    }
}
