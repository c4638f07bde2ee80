use super::bindings::BINDINGS;
use super::*;
use detcd_codec::json::{self, Described};
use detcd_codec::json_body::{BufferedBytes, Messages};
use detcd_codec::request_memory::RequestMemory;
use detcd_engine::storage::Limits;
use detcd_member::memory::Account;
use futures_util::future::select_all;
use futures_util::{FutureExt, StreamExt};
use http_body_util::BodyExt;
use std::convert::Infallible;

fn body(chunks: &[&str]) -> Body {
    let chunks: Vec<_> = chunks
        .iter()
        .map(|chunk| Ok::<_, Infallible>(Frame::data(Bytes::from((*chunk).to_owned()))))
        .collect();
    Body::new(StreamBody::new(stream::iter(chunks)))
}

/// What `chunks` are as messages of a watch, each as text.
async fn messages(chunks: &[&str]) -> Result<Vec<String>, Status> {
    let method = Described::of_all().method("etcdserverpb.Watch/Watch");
    let held = BufferedBytes::default();
    let mut messages = Messages::new(body(chunks), method.input(), 1_000, &held);
    let first = messages.first(true).await?;
    let framed = messages.framed_after(first).collect().await?.to_bytes();
    let response = Response::new(Body::new(Full::new(framed)));
    let mut unframed = Unframe::new(response, method.input());
    let mut texts = Vec::new();
    while let Some(message) = unframed.next().await? {
        texts.push(json::text(&message));
    }
    Ok(texts)
}

#[test]
fn all_methods_are_routed_except_range_stream_and_ctl_extensions() {
    let described = Described::of_all();
    let bound: Vec<&str> = BINDINGS.iter().map(|binding| binding.method).collect();
    bound.iter().for_each(|name| assert_eq!(described.method(name).name(), name.rsplit('/').next().unwrap()));
    let mut unbound = described.methods();
    unbound.retain(|name| !bound.contains(&name.as_str()));
    unbound.sort();
    assert_eq!(
        unbound,
        [
            "detcdpb.Operations/AddWitness",
            "detcdpb.Operations/Gate",
            "detcdpb.Operations/HoldAddresses",
            "detcdpb.Operations/ReplaceMember",
            "detcdpb.Operations/RevisionAt",
            "detcdpb.Operations/Sample",
            "etcdserverpb.KV/RangeStream"
        ]
    );
}

#[tokio::test]
async fn json_messages_are_parsed_at_any_chunk_boundary() {
    let whole = r#" {"create_request":{"key":"e30=","watch_id":"7"}} {"cancelRequest":{"watch_id":7}}{"progress_request":{}} "#;
    let expected = [
        r#"{"create_request":{"key":"e30=","watch_id":"7"}}"#,
        r#"{"cancel_request":{"watch_id":"7"}}"#,
        r#"{"progress_request":{}}"#,
    ];
    for cut in 0..whole.len() {
        let (one, other) = whole.split_at(cut);
        assert_eq!(messages(&[one, other]).await.unwrap(), expected, "cut at {cut}");
    }
    let escaped = r#"{"unknown":"}\"\\{[","cancel_request":null,"progressRequest":{}}"#;
    assert_eq!(messages(&[escaped]).await.unwrap(), [r#"{"progress_request":{}}"#]);
    assert!(messages(&["  \n"]).await.unwrap().is_empty());
}

#[tokio::test]
async fn malformed_or_oversized_json_is_rejected() {
    let deep = format!("{{\"create_request\":{}1{}}}", "[".repeat(450), "]".repeat(450));
    let long = format!("{{\"create_request\":{{\"key\":\"{}\"}}}}", "A".repeat(1_980));
    for (text, code) in [
        ("{", tonic::Code::InvalidArgument),
        ("nonsense", tonic::Code::InvalidArgument),
        ("[]", tonic::Code::InvalidArgument),
        ("}", tonic::Code::InvalidArgument),
        (r#"{"create_request":{"key":7}}"#, tonic::Code::InvalidArgument),
        (r#"{"create_request":{"watch_id":"99999999999999999999"}}"#, tonic::Code::InvalidArgument),
        (deep.as_str(), tonic::Code::InvalidArgument),
        (long.as_str(), tonic::Code::ResourceExhausted),
    ] {
        let refused = messages(&[text]).await.unwrap_err();
        assert_eq!(refused.code(), code, "{text}: {refused}");
    }
}

#[tokio::test]
async fn buffered_bytes_are_released_on_drop() {
    let method = Described::of_all().method("etcdserverpb.KV/Put");
    let held = BufferedBytes::default();
    let mut one = Messages::new(body(&["{\"key\":"]), method.input(), 1_000, &held);
    one.first(false).await.unwrap_err();
    drop(one);
    let mut other = Messages::new(body(&["{}{"]), method.input(), 1_000, &held);
    other.first(false).await.unwrap();
    drop(other);
    assert_eq!(held.bytes(), 0);
}

/// A body of unknown length that sends these chunks and then nothing more.
fn paused_body(chunks: &[&str]) -> Body {
    Body::new(StreamBody::new(http_body_util::BodyStream::new(body(chunks)).chain(stream::pending())))
}

fn renewals(body: Body, held: &BufferedBytes) -> Messages {
    let input = Described::of_all().method("etcdserverpb.Lease/LeaseKeepAlive").input();
    Messages::new(body, input, 100_000, held)
}

#[tokio::test]
async fn streams_keep_bounded_share_under_memory_pressure() {
    let memory = RequestMemory::new(0);
    let (held, mut incomplete) = (BufferedBytes::within(memory.clone()), Vec::new());
    while held.bytes() <= memory.queued_bytes_max() {
        let mut messages = renewals(paused_body(&[&" ".repeat(10_000)]), &held);
        assert!(messages.first(false).now_or_never().is_none());
        incomplete.push(messages);
    }
    let open = |body| Box::pin(renewals(body, &held).framed_after(None).collect());
    let (small, padding) = ("{\"ID\":1}", " ".repeat(100_000));
    for _ in 0..3 {
        assert_eq!(open(body(&[&padding, small])).await.unwrap().to_bytes()[5..], [8, 1]);
    }
    let mut paused = [(); 5].map(|()| open(paused_body(&[&padding])));
    assert!(paused.iter_mut().all(|stream| stream.now_or_never().is_none()));
    assert_eq!(open(body(&[&padding, small])).await.unwrap_err().code(), tonic::Code::ResourceExhausted);
    assert_eq!(open(body(&[small])).await.unwrap().to_bytes()[5..], [8, 1]);
}

#[tokio::test]
async fn paused_bodies_do_not_block_while_memory_is_free() {
    let memory = RequestMemory::within(Account::new(Limits::of_budget(8 << 20), 16 << 20));
    let (held, padding) = (BufferedBytes::within(memory.clone()), " ".repeat(150_000));
    let upload = async |body| renewals(body, &held).first(false).await;
    let stream = |body| renewals(body, &held).framed_after(None).collect();
    let others = async {
        upload(body(&[&padding, "{}"])).await.unwrap();
        assert!(held.bytes() > memory.queued_bytes_max());
        stream(body(&[&padding, "{}"])).await.unwrap();
    };
    tokio::select! {
        biased;
        (ended, ..) = select_all((0..4).map(|_| Box::pin(stream(paused_body(&[&padding]))))) => panic!("{ended:?}"),
        (ended, ..) = select_all((0..30).map(|_| Box::pin(upload(paused_body(&[&padding]))))) => panic!("{ended:?}"),
        () = others => {}
    }
}
