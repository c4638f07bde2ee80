use super::*;
use prost_types::FileDescriptorSet;
use std::collections::BTreeMap;
use std::time::Duration;

type Listed = BTreeMap<String, BTreeMap<String, &'static str>>;

/// The services of descriptors, with their methods, and what those read and answer.
fn described(descriptors: &[u8]) -> Listed {
    let files = FileDescriptorSet::decode(descriptors).unwrap();
    let mut found = Listed::new();
    for file in &files.file {
        for service in &file.service {
            let methods = service.method.iter();
            let kind = |reads_stream, answers_stream| match (reads_stream, answers_stream) {
                (false, false) => "unary",
                (false, true) => "server_stream",
                (true, false) => "client_stream",
                (true, true) => "bidi_stream",
            };
            let methods = methods.map(|method| {
                (method.name().to_owned(), kind(method.client_streaming(), method.server_streaming()))
            });
            found.insert(format!("{}.{}", file.package(), service.name()), methods.collect());
        }
    }
    found
}

fn listed(methods: Methods, prefix: &str) -> Listed {
    let ours = methods.iter().filter(|(service, _)| service.starts_with(prefix));
    ours.map(|(service, methods)| {
        let methods = methods.iter().map(|(name, method)| (name.to_string(), method.kind()));
        (service.to_string(), methods.collect())
    })
    .collect()
}

#[test]
fn method_table_matches_descriptors() {
    let etcd = ["etcdserverpb.", "v3lockpb.", "v3electionpb.", "detcdpb."];
    let etcd: Listed = etcd.iter().flat_map(|prefix| listed(CLIENT_METHODS, prefix)).collect();
    assert_eq!(etcd, described(pb::DESCRIPTORS));
    assert_eq!(listed(CLIENT_METHODS, "grpc.health."), described(tonic_health::pb::FILE_DESCRIPTOR_SET));
    for version in ["v1", "v1alpha"] {
        let descriptors = match version {
            "v1" => tonic_reflection::pb::v1::FILE_DESCRIPTOR_SET,
            _ => tonic_reflection::pb::v1alpha::FILE_DESCRIPTOR_SET,
        };
        assert_eq!(listed(CLIENT_METHODS, &format!("grpc.reflection.{version}.")), described(descriptors));
    }
}

#[test]
fn proxy_forwards_all_services_except_operations() {
    assert_eq!((listed(PROXY_METHODS, "detcdpb.").len(), PROXY_METHODS.len() + 1), (0, CLIENT_METHODS.len()));
}

#[test]
fn unknown_service_or_method_is_reported() {
    const METHODS: Methods = &[("a.B", &[("C", Unary), ("D", Streaming)])];
    let services = Services {
        methods: METHODS,
        direct: None,
        others: Others::Here(Routes::default()),
        message_bytes_max: 0,
        metrics: counted_methods(METHODS, &CallMetrics::new(&Registry::new(), false, Duration::MAX, None)),
    };
    let refusal = |path: &str| {
        let found = services.find(path);
        found.map(|found| found.method).map_err(|status| status.message().to_owned())
    };
    assert_eq!(refusal("/a.B/C"), Ok(Unary));
    assert_eq!(refusal("/a.B/D"), Ok(Streaming));
    assert_eq!(refusal("/a.B/X"), Err("unknown method X for service a.B".to_owned()));
    assert_eq!(refusal("/a.B/C?x=y"), Err("unknown method C?x=y for service a.B".to_owned()));
    assert_eq!(refusal("/f.G/X"), Err("unknown service f.G".to_owned()));
    assert_eq!(refusal("/"), Err("malformed method name: \"/\"".to_owned()));
    assert_eq!(refusal("/x"), Err("malformed method name: \"/x\"".to_owned()));
}

#[test]
fn reflection_services_build() {
    assert!(reflection().build_v1().is_ok() && reflection().build_v1alpha().is_ok());
}
