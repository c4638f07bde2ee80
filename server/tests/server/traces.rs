//! Spans of calls, as a collector of OpenTelemetry is told them.

use bytes::{Bytes, BytesMut};
use detcd::pb::RangeRequest;
use detcd_testkit::{Cluster, free_port, put};
use prost::Message;
use tokio::net::TcpListener;
use tokio::sync::mpsc;
use tonic::Request;
use tonic::metadata::MetadataValue;

/// OTLP's messages, with what is looked at here.
#[derive(Clone, PartialEq, Message)]
struct Export {
    #[prost(message, repeated, tag = "1")]
    resources: Vec<ResourceSpans>,
}

#[derive(Clone, PartialEq, Message)]
struct ResourceSpans {
    #[prost(message, optional, tag = "1")]
    resource: Option<Resource>,
    #[prost(message, repeated, tag = "2")]
    scopes: Vec<ScopeSpans>,
}

#[derive(Clone, PartialEq, Message)]
struct Resource {
    #[prost(message, repeated, tag = "1")]
    attributes: Vec<Attribute>,
}

#[derive(Clone, PartialEq, Message)]
struct ScopeSpans {
    #[prost(message, repeated, tag = "2")]
    spans: Vec<Span>,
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
    #[prost(fixed64, tag = "7")]
    began_ns: u64,
    #[prost(fixed64, tag = "8")]
    ended_ns: u64,
    #[prost(message, repeated, tag = "9")]
    attributes: Vec<Attribute>,
}

#[derive(Clone, PartialEq, Message)]
struct Attribute {
    #[prost(string, tag = "1")]
    key: String,
    #[prost(message, optional, tag = "2")]
    value: Option<Value>,
}

#[derive(Clone, PartialEq, Message)]
struct Value {
    #[prost(string, tag = "1")]
    text: String,
}

fn told(attributes: &[Attribute]) -> Vec<(&str, &str)> {
    let pairs = attributes.iter().map(|Attribute { key, value }| {
        let text = value.as_ref().map_or("", |value| value.text.as_str());
        (key.as_str(), text)
    });
    pairs.collect()
}

/// Takes whatever is handed over, and passes it on.
async fn collect(listener: TcpListener, exports: mpsc::UnboundedSender<Export>) {
    while let Ok((socket, _)) = listener.accept().await {
        let mut connection = h2::server::handshake(socket).await.unwrap();
        while let Some(Ok((request, mut respond))) = connection.accept().await {
            let exports = exports.clone();
            tokio::spawn(async move {
                assert_eq!(
                    request.uri().path(),
                    "/opentelemetry.proto.collector.trace.v1.TraceService/Export"
                );
                let (mut body, mut message) = (request.into_body(), BytesMut::new());
                while let Some(data) = body.data().await {
                    let data = data.unwrap();
                    body.flow_control().release_capacity(data.len()).unwrap();
                    message.extend_from_slice(&data);
                }
                exports.send(Export::decode(&message[5..]).unwrap()).unwrap();
                let head = http::Response::builder().header("content-type", "application/grpc");
                let mut answer = respond.send_response(head.body(()).unwrap(), false).unwrap();
                answer.send_data(Bytes::from_static(&[0; 5]), false).unwrap();
                let ok =
                    [(http::HeaderName::from_static("grpc-status"), http::HeaderValue::from_static("0"))];
                answer.send_trailers(http::HeaderMap::from_iter(ok)).unwrap();
            });
        }
    }
}

#[tokio::test]
async fn a_collector_is_told_of_the_calls_that_their_clients_trace() {
    let port = free_port();
    let listener = TcpListener::bind(("127.0.0.1", port)).await.unwrap();
    let (exports, mut exported) = mpsc::unbounded_channel();
    tokio::spawn(collect(listener, exports));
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
    while let Ok(Export { resources }) = exported.try_recv() {
        for ResourceSpans { resource, scopes } in resources {
            let resource = resource.unwrap();
            let names = [("service.name", "etcd"), ("service.instance.id", "m1")];
            assert_eq!(told(&resource.attributes), names);
            spans.extend(scopes.into_iter().flat_map(|scope| scope.spans));
        }
    }
    let expected = [("etcdserverpb.KV/Put", 0xaa, "OK"), ("etcdserverpb.KV/Range", 0xbb, "INVALID_ARGUMENT")];
    assert_eq!(spans.len(), expected.len(), "{spans:?}");
    for (span, (name, parent, code)) in spans.iter().zip(expected) {
        assert_eq!(
            (span.name.as_str(), span.parent.as_slice()),
            (name, [0, 0, 0, 0, 0, 0, 0, parent].as_slice())
        );
        assert_eq!((span.trace.len(), span.trace[15], span.id.len()), (16, 7, 8), "{span:?}");
        assert!(0 < span.began_ns && span.began_ns <= span.ended_ns, "{span:?}");
        let attributes =
            [("rpc.method", name), ("rpc.system.name", "grpc"), ("rpc.response.status_code", code)];
        assert_eq!(told(&span.attributes), attributes);
    }
}
