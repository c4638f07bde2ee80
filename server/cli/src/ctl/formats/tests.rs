//! Sample responses in each format, as etcdctl 3.7.1 prints them. `server/tests/compat/ctl` covers the rest.

use super::*;
use detcd_member::wire::{Event, KeyValue};

const HEADER: pb::ResponseHeader =
    pb::ResponseHeader { cluster_id: 0xfe, member_id: u64::MAX, revision: 5, raft_term: 2 };

fn said(answer: &Answer, format: &str, is_hex: bool) -> String {
    let format = Format::named(format).expect("a format");
    match rendered(answer, format, is_hex) {
        Ok(bytes) => String::from_utf8_lossy(&bytes).into_owned(),
        Err(failure) => format!("{}: {}", failure.code, failure.text),
    }
}

#[test]
fn range_response_in_each_format() {
    let kvs = vec![KeyValue::of_pair("a\n", "<1>")];
    let answer = Answer::Range(pb::RangeResponse { header: Some(HEADER), kvs, more: false, count: 1 }, false);
    assert_eq!(said(&answer, "simple", false), "a\n\n<1>\n");
    assert_eq!(said(&answer, "simple", true), "\\x61\\x0a\n\\x3c\\x31\\x3e\n");
    assert_eq!(
        said(&answer, "json", true),
        "{\"header\":{\"cluster_id\":254,\"member_id\":18446744073709551615,\"revision\":5,\"raft_term\":2},\
         \"kvs\":[{\"key\":\"YQo=\",\"value\":\"PDE+\"}],\"count\":1}\n"
    );
    assert_eq!(
        said(&answer, "fields", true),
        "\"ClusterID\" : fe\n\"MemberID\" : ffffffffffffffff\n\"Revision\" : 5\n\"RaftTerm\" : 2\n\"Key\" : \"a\\n\"\n\
         \"CreateRevision\" : 0\n\"ModRevision\" : 0\n\"Version\" : 0\n\"Value\" : \"<1>\"\n\"Lease\" : 0000000000000000\n\
         \"More\" : false\n\"Count\" : 1\n"
    );
    assert_eq!(said(&answer, "table", false), "4: table not supported as output format");
}

#[test]
fn txn_response_formats_oneof_fields() {
    let put = pb::response_op::Response::ResponsePut(pb::PutResponse { header: Some(HEADER), prev_kv: None });
    let responses = vec![pb::ResponseOp { response: Some(put) }];
    let answer = Answer::Txn(pb::TxnResponse { header: None, succeeded: true, responses });
    assert_eq!(said(&answer, "simple", false), "SUCCESS\n\nOK\n");
    let json = said(&answer, "json", false);
    assert!(
        json.starts_with("{\"succeeded\":true,\"responses\":[{\"Response\":{\"response_put\":{\"header\":{"),
        "{json}"
    );
    assert!(json.ends_with("}}}}]}\n"), "{json}");
}

#[test]
fn lease_and_watch_json_use_go_field_names() {
    let lease = pb::LeaseGrantResponse { header: Some(HEADER), id: 1, ttl: 5, error: String::new() };
    assert!(
        said(&Answer::LeaseGranted(lease), "json", false)
            .ends_with("\"raft_term\":2,\"ID\":1,\"TTL\":5,\"Error\":\"\"}\n")
    );
    let event = Event::of_encoded(b"\x12\x03\x0a\x01k".to_vec().into());
    let answer = Answer::Watch(pb::WatchResponse { events: vec![event], ..pb::WatchResponse::default() });
    assert_eq!(
        said(&answer, "json", false),
        "{\"Header\":{},\"Events\":[{\"kv\":{\"key\":\"aw==\"}}],\"CompactRevision\":0,\"Canceled\":false,\"Created\":false,\
         \"CancelReason\":\"\"}\n"
    );
}

#[test]
fn member_list_in_each_format() {
    let member = pb::Member { id: 0xab, peer_ur_ls: vec!["http://a:1".into()], ..pb::Member::default() };
    let answer = Answer::Members(pb::MemberListResponse { header: None, members: vec![member] });
    assert_eq!(said(&answer, "simple", false), "ab, unstarted, , http://a:1, , false\n");
    assert_eq!(
        said(&answer, "json", true),
        "{\"members\":[{\"ID\":\"ab\",\"peerURLs\":[\"http://a:1\"]}]}\n"
    );
    let table = "\
┌────┬───────────┬──────┬────────────┬──────────────┬────────────┐
│ ID │  STATUS   │ NAME │ PEER ADDRS │ CLIENT ADDRS │ IS LEARNER │
├────┼───────────┼──────┼────────────┼──────────────┼────────────┤
│ ab │ unstarted │      │ http://a:1 │              │      false │
└────┴───────────┴──────┴────────────┴──────────────┴────────────┘
";
    assert_eq!(said(&answer, "table", false), table);
}

#[test]
fn table_rows_have_no_separator_and_align_by_display_width() {
    let rows = ["a", "节点节点节"].map(|endpoint| (endpoint.to_owned(), pb::HashKvResponse::default()));
    let table = "\
┌────────────┬──────┬───────────────┐
│  ENDPOINT  │ HASH │ HASH REVISION │
├────────────┼──────┼───────────────┤
│          a │    0 │             0 │
│ 节点节点节 │    0 │             0 │
└────────────┴──────┴───────────────┘
";
    assert_eq!(said(&Answer::Rows(Rows::Hash(rows.into())), "table", false), table);
}

#[test]
fn empty_table_has_no_header_separator() {
    let table = "\
┌──────────┬──────┬───────────────┐
│ ENDPOINT │ HASH │ HASH REVISION │
└──────────┴──────┴───────────────┘
";
    assert_eq!(said(&Answer::Rows(Rows::Hash(Vec::new())), "table", false), table);
}

#[test]
fn permission_without_range_end_is_printed_as_open_ended() {
    let permission = |key: &'static str, end: &'static str, kind| pb::authpb::Permission {
        key: key.into(),
        range_end: end.into(),
        perm_type: kind,
    };
    let perm = vec![permission("a", "b", 2), permission("c", "\0", 0), permission("d", "", 1)];
    let answer = Answer::Role("r".into(), pb::AuthRoleGetResponse { header: None, perm });
    let expected =
        "Role r\nKV Read:\n\t[a, b) (prefix a)\n\t[c, <open ended>\nKV Write:\n\t[a, b) (prefix a)\n\td\n";
    assert_eq!(said(&answer, "simple", false), expected);
}
