//! The small buckets of etcd's database: all except versions and leases. `users` encodes the auth buckets.

use super::protobuf::AlarmMember;
use super::users;
use super::{Entry, key_bucket};
use crate::membership::Member;
use crate::release::Release;
use crate::request::AlarmKind;
use crate::state::StateView;
use prost::Message;

/// The entries of a bucket, in ascending order.
pub(super) fn entries(bucket: Small, state: &StateView) -> Vec<Entry> {
    let mut entries = match bucket {
        Small::Alarm => alarms(state),
        Small::Auth => users::flags(&state.auth),
        Small::Roles => users::roles(&state.auth),
        Small::Users => users::users(&state.auth),
        Small::Cluster => cluster(state),
        Small::Members => members(state),
        Small::Meta => meta(state),
        Small::Removed => removed(state),
    };
    entries.sort();
    entries
}

/// A bucket with few entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Small {
    Alarm,
    Auth,
    Roles,
    Users,
    Cluster,
    Members,
    Removed,
    Meta,
}

fn cluster(state: &StateView) -> Vec<Entry> {
    let mut entries = vec![(b"clusterVersion".to_vec(), state.version.version().into_bytes())];
    if let Some(to) = state.downgrade {
        let json = format!("{{\"target-version\":\"{}\",\"enabled\":true}}", to.version());
        entries.push((b"downgrade".to_vec(), json.into_bytes()));
    }
    entries
}

/// The file's schema version. A cluster that is downgraded to 3.6 writes backups that etcd 3.6 can read. The
/// contents are otherwise the same for both versions.
pub(super) fn storage_version(state: &StateView) -> String {
    let version = if state.version == Release::FIRST { Release::THIS } else { state.version };
    version.version()
}

/// Alarms are keys (`etcdserverpb.AlarmMember`) without values.
fn alarms(state: &StateView) -> Vec<Entry> {
    let alarms = state.alarms.iter().map(|alarm| {
        (AlarmMember { member: alarm.member.0, kind: alarm_number(alarm.kind) }.encode_to_vec(), Vec::new())
    });
    alarms.collect()
}

/// etcd's `AlarmType`.
pub(super) fn alarm_number(kind: AlarmKind) -> u64 {
    match kind {
        AlarmKind::NoSpace => 1,
        AlarmKind::Corrupt => 2,
    }
}

fn members(state: &StateView) -> Vec<Entry> {
    let members =
        state.members.values().map(|member| (format!("{:x}", member.id.0).into_bytes(), json(member)));
    members.collect()
}

/// The entries for removed members. Only the keys, which are the member IDs, are significant.
fn removed(state: &StateView) -> Vec<Entry> {
    let removed = state.removed.iter().map(|id| (format!("{:x}", id.0).into_bytes(), b"removed".to_vec()));
    removed.collect()
}

/// etcd's `membership.Member`.
fn json(member: &Member) -> Vec<u8> {
    let mut json = format!("{{\"id\":{},\"peerURLs\":{}", member.id.0, strings(&member.peer_urls));
    if member.is_learner {
        json.push_str(",\"isLearner\":true");
    }
    if !member.name.is_empty() {
        json.push_str(&format!(",\"name\":{}", string(&member.name)));
    }
    if !member.client_urls.is_empty() {
        json.push_str(&format!(",\"clientURLs\":{}", strings(&member.client_urls)));
    }
    json.push('}');
    json.into_bytes()
}

fn strings(texts: &[String]) -> String {
    let texts: Vec<String> = texts.iter().map(|text| string(text)).collect();
    format!("[{}]", texts.join(","))
}

/// Encodes a JSON string as Go does, which also escapes HTML's special characters.
fn string(text: &str) -> String {
    let mut json = String::from("\"");
    for character in text.chars() {
        match character {
            '"' => json.push_str("\\\""),
            '\\' => json.push_str("\\\\"),
            '\n' => json.push_str("\\n"),
            '\r' => json.push_str("\\r"),
            '\t' => json.push_str("\\t"),
            '\0'..' ' | '<' | '>' | '&' | '\u{2028}' | '\u{2029}' => {
                json.push_str(&format!("\\u{:04x}", u32::from(character)));
            }
            other => json.push(other),
        }
    }
    json.push('"');
    json
}

fn meta(state: &StateView) -> Vec<Entry> {
    let (index, term) = state.applied;
    let (learners, voters): (Vec<&Member>, Vec<&Member>) =
        state.members.values().partition(|member| member.is_learner);
    let mut entries = vec![
        (b"confState".to_vec(), conf_state(&voters, &learners).into_bytes()),
        (b"consistent_index".to_vec(), index.to_be_bytes().to_vec()),
        (b"storageVersion".to_vec(), storage_version(state).into_bytes()),
        (b"term".to_vec(), term.to_be_bytes().to_vec()),
    ];
    let compacted = state.mvcc.compacted_revision();
    if compacted >= 0 {
        for name in ["scheduledCompactRev", "finishedCompactRev"] {
            entries.push((name.as_bytes().to_vec(), key_bucket::revision(compacted, 0).to_vec()));
        }
    }
    entries
}

/// raft's `ConfState`, as Go encodes it.
fn conf_state(voters: &[&Member], learners: &[&Member]) -> String {
    let ids = |members: &[&Member]| {
        let ids: Vec<String> = members.iter().map(|member| member.id.0.to_string()).collect();
        ids.join(",")
    };
    let mut json = format!("{{\"voters\":[{}]", ids(voters));
    if !learners.is_empty() {
        json.push_str(&format!(",\"learners\":[{}]", ids(learners)));
    }
    json.push_str(",\"auto_leave\":false}");
    json
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::MemberId;
    use crate::membership::InitialCluster;
    use crate::request::Alarm;
    use crate::state::State;

    /// The entries must be in the format that etcd's tools read.
    #[test]
    fn cluster_buckets_match_etcd_format() {
        let cluster =
            InitialCluster::new("token", [vec!["http://a".to_owned()], vec!["http://b".to_owned()]]);
        let mut state = State::first(&cluster);
        state.members =
            (1..=3).map(|id| (MemberId(id), Member::new(MemberId(id), Vec::new(), id == 3))).collect();
        state.removed.insert(MemberId(0xab));
        (state.version, state.downgrade) =
            (Release { major: 3, minor: 7 }, Some(Release { major: 3, minor: 6 }));
        state.alarms.insert(Alarm { kind: AlarmKind::NoSpace, member: MemberId(5) });
        state.alarms.insert(Alarm { kind: AlarmKind::Corrupt, member: MemberId(300) });
        let view = state.view();
        let shown = |bucket| {
            let entries = entries(bucket, &view).into_iter();
            let shown =
                entries.map(|(key, value)| format!("{}={}", key.escape_ascii(), value.escape_ascii()));
            shown.collect::<Vec<_>>()
        };
        let downgrade = r#"downgrade={\"target-version\":\"3.6.0\",\"enabled\":true}"#;
        assert_eq!(shown(Small::Cluster), ["clusterVersion=3.7.0", downgrade]);
        assert_eq!(shown(Small::Removed), ["ab=removed"]);
        assert_eq!(shown(Small::Alarm), [r"\x08\x05\x10\x01=", r"\x08\xac\x02\x10\x02="]);
        let expected = [
            r#"confState={\"voters\":[1,2],\"learners\":[3],\"auto_leave\":false}"#,
            r"consistent_index=\x00\x00\x00\x00\x00\x00\x00\x01",
            "storageVersion=3.7.0",
            r"term=\x00\x00\x00\x00\x00\x00\x00\x01",
        ];
        assert_eq!(shown(Small::Meta), expected);
        assert_eq!(storage_version(&view), "3.7.0");
    }

    #[test]
    fn member_json_matches_go_encoding() {
        let peer_urls = vec!["http://a?x&y".to_owned(), "http://b".to_owned()];
        let mut member = Member::new(MemberId(0x0a), peer_urls, false);
        let text = |member: &Member| String::from_utf8(json(member)).expect("JSON is text");
        assert_eq!(text(&member), r#"{"id":10,"peerURLs":["http://a?x\u0026y","http://b"]}"#);
        (member.name, member.is_learner) = ("a \"name\"\u{1}".to_owned(), true);
        member.client_urls = vec!["http://c".to_owned()];
        let expected = r#"{"id":10,"peerURLs":["http://a?x\u0026y","http://b"],"isLearner":true,"name":"a \"name\"\u0001","clientURLs":["http://c"]}"#;
        assert_eq!(text(&member), expected);
    }
}
