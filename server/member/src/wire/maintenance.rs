//! Converts alarm, downgrade, status and hash messages.

use crate::pb;
use detcd_engine::engine::Status;
use detcd_engine::etcd_file::KvHash;
use detcd_engine::ids::MemberId;
use detcd_engine::release::Release;
use detcd_engine::request::{Alarm, AlarmKind, AlarmRequest, DowngradeRequest, RequestError};

/// The etcd version that this server reports. Clients parse it to detect features
/// (docs/etcd-notes.md#version).
pub const ETCD_VERSION: &str = "3.7.5";

/// Converts a Downgrade request.
///
/// # Errors
/// `WrongDowngradeFormat`, `UnknownMethod`.
pub fn downgrade_request(request: &pb::DowngradeRequest) -> Result<DowngradeRequest, RequestError> {
    use pb::downgrade_request::DowngradeAction;
    let target = || parse_version(&request.version).ok_or(RequestError::WrongDowngradeFormat);
    match DowngradeAction::try_from(request.action) {
        Ok(DowngradeAction::Validate) => Ok(DowngradeRequest::Validate(target()?)),
        Ok(DowngradeAction::Enable) => Ok(DowngradeRequest::Enable(target()?)),
        Ok(DowngradeAction::Cancel) => Ok(DowngradeRequest::Cancel),
        Err(_) => Err(RequestError::UnknownMethod),
    }
}

/// Parses `major.minor`, or a full semantic version, of which only the major and minor numbers are used.
fn parse_version(text: &str) -> Option<Release> {
    let numbers = text.split(['-', '+']).next()?;
    let numbers: Option<Vec<u64>> = numbers.split('.').map(|number| number.parse().ok()).collect();
    // Larger numbers are valid too, but match no release.
    let number = |number: u64| u32::try_from(number).unwrap_or(u32::MAX);
    match numbers?.as_slice() {
        [major, minor] if !text.contains(['-', '+']) => {
            Some(Release { major: number(*major), minor: number(*minor) })
        }
        [major, minor, _patch] => Some(Release { major: number(*major), minor: number(*minor) }),
        _ => None,
    }
}

/// Builds a Downgrade response with the cluster's version.
pub fn downgrade_response(header: Option<pb::ResponseHeader>, version: Release) -> pb::DowngradeResponse {
    pb::DowngradeResponse { header, version: version.to_string() }
}

/// Converts an Alarm request. Returns `None` if it cannot match any alarm (kind NONE or unknown), in which
/// case it changes and finds nothing, as in etcd.
pub fn alarm_request(request: pb::AlarmRequest) -> Result<Option<AlarmRequest>, RequestError> {
    use pb::alarm_request::AlarmAction;
    let kind = match pb::AlarmType::try_from(request.alarm) {
        Ok(pb::AlarmType::Nospace) => Some(AlarmKind::NoSpace),
        Ok(pb::AlarmType::Corrupt) => Some(AlarmKind::Corrupt),
        Ok(pb::AlarmType::None) | Err(_) => None,
    };
    let alarm = kind.map(|kind| Alarm { kind, member: MemberId(request.member_id) });
    match AlarmAction::try_from(request.action) {
        Ok(AlarmAction::Get) if request.alarm == i32::from(pb::AlarmType::None) => {
            Ok(Some(AlarmRequest::List(None)))
        }
        Ok(AlarmAction::Get) => Ok(kind.map(|kind| AlarmRequest::List(Some(kind)))),
        Ok(AlarmAction::Activate) => Ok(alarm.map(AlarmRequest::Activate)),
        Ok(AlarmAction::Deactivate) => Ok(alarm.map(AlarmRequest::Deactivate)),
        Err(_) => Err(RequestError::UnknownMethod),
    }
}

/// Builds an Alarm response.
pub fn alarm_response(header: Option<pb::ResponseHeader>, alarms: Vec<Alarm>) -> pb::AlarmResponse {
    let alarms = alarms
        .into_iter()
        .map(|alarm| pb::AlarmMember { member_id: alarm.member.0, alarm: alarm_type(alarm.kind).into() });
    pb::AlarmResponse { header, alarms: alarms.collect() }
}

fn alarm_type(kind: AlarmKind) -> pb::AlarmType {
    match kind {
        AlarmKind::NoSpace => pb::AlarmType::Nospace,
        AlarmKind::Corrupt => pb::AlarmType::Corrupt,
    }
}

/// Builds a Status response.
pub fn status_response(header: Option<pb::ResponseHeader>, status: Status) -> pb::StatusResponse {
    let no_leader = status.leader.is_none().then(|| RequestError::NoLeader.to_string());
    // Formatted as Go prints the message, which omits zero fields.
    let alarms = status.alarms.iter().map(|alarm| {
        let member = Some(alarm.member.0).filter(|id| *id != 0).map(|id| format!("memberID:{id} "));
        format!("{}alarm:{}", member.unwrap_or_default(), alarm_type(alarm.kind).as_str_name())
    });
    pb::StatusResponse {
        header,
        version: ETCD_VERSION.to_owned(),
        // etcd reports the size of its file, in which compaction frees pages. So compacted data counts
        // towards the size but not the size in use, and uncompacted history counts towards both.
        db_size: occupied(status.state_bytes.saturating_add(status.forgotten_bytes)),
        leader: status.leader.map_or(0, |leader| leader.0),
        raft_index: status.committed,
        raft_term: status.term,
        raft_applied_index: status.applied,
        errors: no_leader.into_iter().chain(alarms).collect(),
        db_size_in_use: occupied(status.state_bytes),
        is_learner: status.is_learner,
        storage_version: status.storage_version.version(),
        db_size_quota: byte_count(status.quota_bytes),
        downgrade_info: Some(pb::DowngradeInfo {
            enabled: status.downgrade.is_some(),
            target_version: status.downgrade.map(Release::version).unwrap_or_default(),
        }),
    }
}

/// Builds a `HashKV` response.
pub fn hash_kv_response(header: Option<pb::ResponseHeader>, hash: KvHash) -> pb::HashKvResponse {
    let KvHash { crc, compacted_revision, revision } = hash;
    pb::HashKvResponse { header, hash: crc, compact_revision: compacted_revision, hash_revision: revision }
}

/// Reports at least one byte, because etcd's file is never empty and etcdctl divides by its size.
fn occupied(bytes: u64) -> i64 {
    byte_count(bytes.max(1))
}

/// Saturates, so a disabled quota is reported as `i64::MAX`.
fn byte_count(bytes: u64) -> i64 {
    i64::try_from(bytes).unwrap_or(i64::MAX)
}

pub use crate::released::maintenance::*;

#[cfg(test)]
mod tests {
    use super::*;

    fn request(action: i32, member_id: u64, alarm: i32) -> pb::AlarmRequest {
        pb::AlarmRequest { action, member_id, alarm }
    }

    #[test]
    fn alarm_requests() {
        let no_space = Alarm { kind: AlarmKind::NoSpace, member: MemberId(7) };
        for (action, alarm, expected) in [
            (0, 0, Ok(Some(AlarmRequest::List(None)))),
            (0, 1, Ok(Some(AlarmRequest::List(Some(AlarmKind::NoSpace))))),
            (0, 9, Ok(None)),
            (1, 1, Ok(Some(AlarmRequest::Activate(no_space)))),
            (1, 0, Ok(None)),
            (2, 1, Ok(Some(AlarmRequest::Deactivate(no_space)))),
            (2, 0, Ok(None)),
            (3, 1, Err(RequestError::UnknownMethod)),
        ] {
            assert_eq!(alarm_request(request(action, 7, alarm)), expected, "action {action}, alarm {alarm}");
        }
    }

    #[test]
    fn empty_store_has_nonzero_size() {
        let response = status_response(None, Status::default());
        assert_eq!((response.db_size, response.db_size_in_use), (1, 1));
    }

    #[test]
    fn size_in_use_includes_history_but_not_compacted_data() {
        let status = Status { state_bytes: 70, forgotten_bytes: 30, live_bytes: 20, ..Status::default() };
        let response = status_response(None, status);
        assert_eq!((response.db_size, response.db_size_in_use), (100, 70));
    }

    #[test]
    fn status_reports_missing_leader_and_every_alarm() {
        let status = Status {
            alarms: vec![
                Alarm { kind: AlarmKind::NoSpace, member: MemberId(10) },
                Alarm { kind: AlarmKind::Corrupt, member: MemberId(0) },
            ],
            quota_bytes: u64::MAX,
            ..Status::default()
        };
        let response = status_response(None, status);
        assert_eq!(response.errors, ["etcdserver: no leader", "memberID:10 alarm:NOSPACE", "alarm:CORRUPT"]);
        assert_eq!(response.db_size_quota, i64::MAX);
        assert_eq!((response.version.as_str(), response.storage_version.as_str()), ("3.7.5", "3.0.0"));
        assert!(ETCD_VERSION.starts_with(&Release::THIS.to_string()));
    }

    #[test]
    fn status_response_maps_all_fields() {
        let release = |minor| Release { major: 3, minor };
        let status = Status {
            leader: Some(MemberId(11)),
            term: 12,
            last_index: 15,
            committed: 14,
            applied: 13,
            revision: 16,
            state_bytes: 18,
            quota_bytes: 19,
            is_learner: true,
            cluster_version: release(5),
            storage_version: release(7),
            downgrade: Some(release(6)),
            ..Status::default()
        };
        let expected = pb::StatusResponse {
            header: None,
            version: "3.7.5".to_owned(),
            db_size: 18,
            leader: 11,
            raft_index: 14,
            raft_term: 12,
            raft_applied_index: 13,
            errors: Vec::new(),
            db_size_in_use: 18,
            is_learner: true,
            storage_version: "3.7.0".to_owned(),
            db_size_quota: 19,
            downgrade_info: Some(pb::DowngradeInfo { enabled: true, target_version: "3.6.0".to_owned() }),
        };
        assert_eq!(status_response(None, status), expected);
        let stays = status_response(None, Status::default()).downgrade_info;
        assert_eq!(stays, Some(pb::DowngradeInfo::default()));
    }

    #[test]
    fn downgrade_requests() {
        let to = Release { major: 3, minor: 6 };
        for (action, version, expected) in [
            (0, "3.6", Ok(DowngradeRequest::Validate(to))),
            (1, "3.6.0", Ok(DowngradeRequest::Enable(to))),
            (2, "nonsense", Ok(DowngradeRequest::Cancel)),
            (0, "nonsense", Err(RequestError::WrongDowngradeFormat)),
            (1, "", Err(RequestError::WrongDowngradeFormat)),
            (3, "3.6", Err(RequestError::UnknownMethod)),
        ] {
            let request = pb::DowngradeRequest { action, version: version.to_owned() };
            assert_eq!(downgrade_request(&request), expected, "action {action}, version {version}");
        }
        assert_eq!(downgrade_response(None, to).version, "3.6");
    }

    #[test]
    fn downgrade_versions_are_parsed() {
        let release = |major, minor| Some(Release { major, minor });
        for (text, expected) in [
            ("3.6", release(3, 6)),
            ("3.6.0", release(3, 6)),
            ("3.6.1-rc.0+build", release(3, 6)),
            ("3.99999999999", release(3, u32::MAX)),
            ("3.6-rc.0", None),
            ("3", None),
            ("3.6.0.1", None),
            ("v3.6", None),
            ("3.x", None),
            ("", None),
        ] {
            assert_eq!(parse_version(text), expected, "{text}");
        }
    }
}
