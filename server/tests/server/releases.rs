//! Data directories written by the binaries of earlier releases (`tests/releases/record.sh`) open with all their content,
//! and released flags, routes and metrics keep their names.

use crate::connections::http_requests::{address, get, say};
use crate::disk::files;
use bytes::BytesMut;
use detcd::disk::data_dir::DataDir;
use detcd_engine::raft::LogRecord;
use detcd_engine::{command, snapshot, wal};
use detcd_testkit::{Cluster, Process, detcd, eventually, output};
use flate2::read::GzDecoder;
use std::fs;
use std::net::TcpListener;
use tempfile::TempDir;

pub(crate) fn fixture(release: &str) -> TempDir {
    let archive =
        fs::File::open(format!("{}/tests/releases/{release}.tar.gz", env!("CARGO_MANIFEST_DIR"))).unwrap();
    let dir = TempDir::new().unwrap();
    tar::Archive::new(GzDecoder::new(archive)).unpack(&dir).unwrap();
    dir
}

fn ctl(member: &Process, query: &str) -> String {
    let flags = ["ctl", "--command-timeout=30s", "--endpoints", &member.client_url];
    let ended = output(detcd().args(flags).args(query.split(' ')));
    let error = String::from_utf8(ended.stderr).unwrap();
    String::from_utf8(ended.stdout).unwrap()
        + error.lines().find(|line| line.starts_with("Error")).unwrap_or_default()
}

/// Drops what depends on the responding member and the time, and the spaces that Go's protobuf adds at random.
fn normalized(response: &str) -> Vec<String> {
    let lines =
        response.lines().filter(|line| !line.starts_with("\"MemberID") && !line.starts_with("\"RaftTerm"));
    let mut lines: Vec<String> = lines.map(|line| line.replace("  ", " ")).collect();
    // Leases are listed by deadline, which a restart resets.
    if response.starts_with("found ") {
        lines.sort();
    }
    lines
}

async fn opens(release: &str, name: &str, size: usize) {
    let fixture = fixture(release);
    let mut cluster = Cluster::of(size, &["--corrupt-check-time=1s"]);
    for (number, member) in (1..).zip(&mut cluster.members) {
        fs::rename(fixture.path().join(name).join(&member.name), &member.data_dir).unwrap();
        member.add_flag(&format!("--advertise-client-urls=http://127.0.0.1:1041{number}"));
        if size > 1 {
            member.peer_url = format!("http://127.0.0.1:1040{number}");
            member.add_flag(&format!("--listen-peer-urls={}", member.peer_url));
        }
    }
    let expected = fs::read_to_string(fixture.path().join(name).join("expected")).unwrap();
    let queries: Vec<_> = expected.split("$ ").filter_map(|part| part.split_once('\n')).collect();
    assert!(queries.len() > 20);
    // The second start reads what the first one wrote.
    for start in 0..2 {
        cluster.kill_all();
        cluster.start_all();
        for member in &cluster.members {
            member.ready().await;
        }
        for (query, response) in &queries {
            let found = ctl(&cluster.members[start % size], query);
            assert_eq!(normalized(&found), normalized(response), "{release} {name}, start {start}: {query}");
        }
        cluster.agreed().await;
    }
    let member = &cluster.members[0];
    for lease in ctl(member, "lease list").lines().skip(1) {
        let found = ctl(member, &format!("lease timetolive --keys {lease}"));
        assert!(found.contains("TTL(86400s)") && found.contains("/leased]"), "{found}");
    }
    ctl(member, "alarm disarm");
    assert_eq!(ctl(member, "put after upgrade"), "OK\n");
    assert_eq!(member.status().await.unwrap().storage_version, "3.7.0");
}

#[tokio::test]
async fn one_member_of_each_release_opens() {
    for release in ["b3f1ceb", "1cb1e23", "format-2", "format-3", "format-4", "557aa09f", "format-5"] {
        opens(release, "stopped", 1).await;
        opens(release, "killed", 1).await;
    }
}

#[tokio::test]
async fn three_members_of_each_release_open_and_agree() {
    // The fixtures fix the peer ports. This listener keeps concurrent test runs apart.
    let _lock =
        eventually("the fixtures' ports", || async { TcpListener::bind("127.0.0.1:10400").ok() }).await;
    opens("b3f1ceb", "three", 3).await;
    opens("1cb1e23", "three", 3).await;
    opens("format-2", "three", 3).await;
    opens("format-3", "three", 3).await;
    // In these, the third member has lost entries, and must repair itself.
    opens("format-4", "three", 3).await;
    opens("557aa09f", "three", 3).await;
    opens("format-5", "three", 3).await;
}

/// etcd 3.5 logs requests of the v2 API at every start, after the index that its database records (`record_etcd.sh`).
#[tokio::test]
async fn etcd_3_5_directory_with_v2_entries_is_converted() {
    let fixture = fixture("etcd-3.5");
    for (name, has_v2_keys) in [("restarted", false), ("v2-keys", true)] {
        let mut cluster = Cluster::of(1, &[]);
        let member = &mut cluster.members[0];
        fs::rename(fixture.path().join(name), &member.data_dir).unwrap();
        member.start();
        member.ready().await;
        assert_eq!(ctl(member, "get a --from-key"), "k\nv3\n", "{name}");
        assert_eq!(member.revision().await, 2, "{name}");
        assert_eq!(member.log().contains("does not serve v2 keys"), has_v2_keys, "{name}");
    }
}

/// etcdctl no longer prints the second one, so the comparison with it cannot check this.
#[tokio::test]
async fn endpoint_status_keeps_both_raft_term_fields() {
    let cluster = Cluster::alone(&[]).await;
    let fields = ctl(&cluster.members[0], "endpoint status -w fields");
    assert_eq!(fields.matches("\"RaftTerm\" : ").count(), 2, "{fields}");
}

/// If this fails, a layout changed. Give it a new version and record a new fixture.
#[tokio::test]
async fn current_formats_are_byte_identical_to_1cb1e23() {
    let fixture = fixture("1cb1e23");
    let dir = DataDir::lock(&crate::disk::real_disk(), &fixture.path().join("three/m1")).await.unwrap();
    // Reading the meta file compares it with its own encoding.
    let meta = dir.read_meta().await.unwrap().unwrap();

    let stored = fs::read(dir.snap().join(files(&dir.snap(), ".snap").pop().unwrap())).unwrap();
    let mut reader = snapshot::Reader::new();
    reader.push(&stored).unwrap();
    let (position, state) = reader.finish().unwrap();
    let mut writer = snapshot::Writer::new(position, state.view());
    assert!(std::iter::from_fn(|| writer.next_piece()).flatten().eq(stored), "the snapshot layout changed");

    let stored = fs::read(dir.wal().join("0000000000000001.wal")).unwrap();
    let (cluster, member, incarnation) = (meta.cluster, meta.member, meta.incarnation);
    let expected = wal::ExpectedSegment { cluster, member, incarnation, number: 1, previous: None };
    let segment = wal::read_segment(stored.clone().into(), &expected, true).unwrap();
    let (mut written, mut chain) = wal::encode_header(&segment.header);
    for mut record in segment.records {
        if let LogRecord::Append { entries, .. } = &mut record {
            for entry in entries.iter_mut().filter(|entry| !entry.data.is_empty()) {
                let mut builder = command::EntryBuilder::new(1, 0);
                for proposal in command::decode_entry(entry.data.clone()).unwrap() {
                    builder.push(&command::encode(&mut BytesMut::new(), &proposal));
                }
                entry.data = builder.finish();
            }
        }
        let synced_bytes = u64::from_le_bytes(stored[written.len() + 16..][..8].try_into().unwrap());
        wal::encode_batch(&mut chain, &[record], synced_bytes, &mut written);
    }
    written.resize(stored.len(), 0);
    assert!(written == stored, "the WAL or entry layout changed");
}

#[tokio::test]
async fn released_flags_routes_and_metrics_exist() {
    let cluster = Cluster::alone(&["--enable-pprof"]).await;
    let member = &cluster.members[0];
    let files = [
        include_str!("../releases/1cb1e23.names"),
        include_str!("../releases/bfecb36e.names"),
        include_str!("../releases/c29e6e2c.names"),
        include_str!("../releases/557aa09f.names"),
    ];
    for line in files.into_iter().flat_map(|file| file.lines().skip(1)) {
        match line.split_once(' ').unwrap() {
            ("flags", words) => {
                let (flags, command): (Vec<_>, Vec<_>) =
                    words.split(' ').partition(|word| word.starts_with("--"));
                let help = String::from_utf8(output(detcd().args(&command).arg("--help")).stdout).unwrap();
                let words: Vec<&str> = help.split(|c: char| !c.is_alphanumeric() && c != '-').collect();
                for word in flags.iter().chain(&command) {
                    assert!(words.contains(word), "{command:?} lost {word}");
                }
            }
            // A test in `metrics` checks that a member exports everything on this page.
            ("metric", name) => {
                assert!(include_str!("../../../docs/metrics.md").contains(&format!("| `{name}` ")), "{name}")
            }
            (kind, path) => {
                let url = if kind == "peer-route" { &member.peer_url } else { &member.client_url };
                let response =
                    say(tokio::net::TcpStream::connect(address(url)).await.unwrap(), &get(path)).await;
                // The gateway returns 501 for a GET on a route that exists.
                assert_eq!(response.status, if path.starts_with("/v3") { 501 } else { 200 }, "{path}");
            }
        }
    }
}
