//! The table of flags against etcd's names and against docs/compatibility.md.

use super::super::aliases;
use super::super::gates::GATES;
use super::super::table::{Flag, GROUPS, Kind, flags};
use std::collections::BTreeSet;

/// etcd's names: of 3.7.1's help, and what it reads beside.
const ETCD: &str = "
    name data-dir wal-dir snapshot-count heartbeat-interval election-timeout initial-election-tick-advance
    listen-peer-urls listen-client-urls listen-client-http-urls max-snapshots max-wals memory-mlock
    quota-backend-bytes backend-bbolt-freelist-type backend-batch-interval backend-batch-limit max-txn-ops
    max-request-bytes max-concurrent-streams grpc-keepalive-min-time grpc-keepalive-interval
    grpc-keepalive-timeout socket-reuse-port socket-reuse-address enable-grpc-gateway raft-read-timeout
    raft-write-timeout feature-gates

    initial-advertise-peer-urls initial-cluster initial-cluster-state initial-cluster-token
    advertise-client-urls discovery discovery-token discovery-endpoints discovery-dial-timeout
    discovery-request-timeout discovery-keepalive-time discovery-keepalive-timeout discovery-insecure-transport
    discovery-insecure-skip-tls-verify discovery-cert discovery-key discovery-cacert discovery-user
    discovery-password discovery-fallback discovery-proxy discovery-srv discovery-srv-name
    strict-reconfig-check pre-vote auto-compaction-retention auto-compaction-mode v2-deprecation

    cert-file key-file client-cert-auth client-cert-file client-key-file client-crl-file
    client-cert-allowed-hostname trusted-ca-file auto-tls peer-cert-file peer-key-file peer-client-cert-auth
    peer-client-cert-file peer-client-key-file peer-trusted-ca-file peer-cert-allowed-cn
    peer-cert-allowed-hostname peer-auto-tls self-signed-cert-validity peer-crl-file cipher-suites cors
    host-whitelist tls-min-version tls-max-version

    auth-token bcrypt-cost auth-token-ttl

    enable-pprof metrics listen-metrics-urls

    logger log-outputs log-level log-format enable-log-rotation log-rotation-config-json
    warning-unary-request-duration

    enable-distributed-tracing distributed-tracing-address distributed-tracing-service-name
    distributed-tracing-instance-id distributed-tracing-sampling-rate

    corrupt-check-time compact-hash-check-time compaction-batch-limit peer-skip-client-san-verification
    watch-progress-notify-interval warning-apply-duration bootstrap-defrag-threshold-megabytes max-learners
    compaction-sleep-interval downgrade-check-time snapshot-catchup-entries

    force-new-cluster unsafe-no-fsync

    config-file version help
";

#[test]
fn flag_names_are_etcd_flags_plus_extensions() {
    let etcd: BTreeSet<&str> = ETCD.split_whitespace().collect();
    let ours: BTreeSet<&str> = flags().map(|flag| flag.name).collect();
    assert_eq!(flags().count(), ours.len(), "a name is there twice");
    assert_eq!(etcd.difference(&ours).collect::<Vec<_>>(), Vec::<&&str>::new());
    assert_eq!(
        ours.difference(&etcd).collect::<Vec<_>>(),
        [
            &"auth-audit",
            &"auth-lockout",
            &"auto-rejoin",
            &"check-config",
            &"compact-on-pressure",
            &"console",
            &"initial-cluster-witness",
            &"leader-priority",
            &"learner-serves-reads",
            &"memory-budget-bytes",
            &"print-config",
            &"root-password",
            &"root-password-file",
            &"strict-bootstrap",
            &"take-over-client-urls",
            &"take-over-metrics-urls"
        ]
    );
    for name in aliases::names() {
        assert!(aliases::meant(&name).is_some(), "{name} is unknown");
    }
}

#[test]
fn defaults_are_valid_values() {
    for flag in flags() {
        assert_eq!(flag.form.check(flag.default), Ok(()), "{}", flag.name);
        assert!(super::super::values::is_available(flag, flag.default), "{}", flag.name);
    }
}

/// A section of the page: a list of the settings that work, and a table of the others.
fn section(title: &str, settings: impl Iterator<Item = (String, Kind)>) -> String {
    let (mut working, mut rows) = (Vec::new(), String::new());
    for (name, kind) in settings {
        match kind {
            Kind::Works => working.push(format!("`{name}`")),
            Kind::MeansNothing(why) => rows.push_str(&format!("| `{name}` | ignored | {why} |\n")),
            Kind::NotBuilt(what) => rows.push_str(&format!("| `{name}` | unsupported | {what} |\n")),
        }
    }
    let mut section = format!("\n### {title}\n");
    if !working.is_empty() {
        section.push_str(&format!("\nWorks: {}.\n", working.join(", ")));
    }
    if !rows.is_empty() {
        section.push_str(&format!("\n| Name | Status | Reason |\n| --- | --- | --- |\n{rows}"));
    }
    section
}

/// The part of the page that lists flags and gates, as the table has them.
fn expected() -> String {
    let named = |flag: &Flag| (format!("--{}", flag.name), flag.kind);
    let groups = GROUPS.iter().map(|group| section(group.title, group.flags.iter().map(named)));
    let gates = section("Feature gates", GATES.iter().map(|gate| (gate.name.to_owned(), gate.kind)));
    groups.chain([gates]).collect()
}

#[test]
fn compatibility_doc_matches_flag_table() {
    let page = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/compatibility.md");
    let page = std::fs::read_to_string(page).expect("the page");
    let (begin, end) = ("<!-- flags -->\n", "\n<!-- end of flags -->");
    let part = page.split_once(begin).and_then(|(_, rest)| rest.split_once(end));
    let (part, _) = part.expect("the page's part about flags");
    let expected = expected();
    let (said, known): (BTreeSet<&str>, BTreeSet<&str>) =
        (part.lines().collect(), expected.lines().collect());
    let missing: Vec<&&str> = known.difference(&said).collect();
    let untrue: Vec<&&str> = said.difference(&known).collect();
    assert!(
        missing.is_empty() && untrue.is_empty(),
        "to be written: {missing:#?}\nto be taken out: {untrue:#?}"
    );
    assert_eq!(part.trim(), expected.trim(), "the order of the rows");
}
