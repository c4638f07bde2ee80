//! The names of the checks, and shared helpers for building findings.

use crate::pb::detcdpb::{ExaminedMember, Finding, MemberReport};

/// The checks for current problems. Scripts depend on these names.
pub const HEALTH_CHECKS: [&str; 17] = [
    "split_cluster",
    "no_quorum",
    "peer_trust",
    "member_down",
    "endpoint_down",
    "no_report",
    "alarm",
    "damaged_data",
    "hung_disk",
    "cpu_starved",
    "heavy_client",
    "overloaded",
    "slow_disk",
    "slow_link",
    "broken_link",
    "lagging_member",
    "slow_writes",
];

/// The checks for risks to the cluster.
pub const SAFETY_CHECKS: [&str; 17] = [
    "no_fsync",
    "unsafe_flag",
    "client_tls",
    "peer_tls",
    "auth",
    "fault_tolerance",
    "compaction",
    "quota",
    "memory",
    "disk_space",
    "certificate_expiry",
    "tls_files",
    "clock_skew",
    "differing_flags",
    "differing_versions",
    "backup",
    "trial",
];

impl Finding {
    /// Creates a warning that names no members. Use `on` to add them.
    pub fn warning(check: &str, cause: &str, remedy: &str) -> Finding {
        let is_health = HEALTH_CHECKS.contains(&check);
        assert!(is_health || SAFETY_CHECKS.contains(&check), "unknown check {check}");
        let area = if is_health { "health" } else { "safety" };
        let [check, area, cause, remedy] = [check, area, cause, remedy].map(str::to_owned);
        Finding { check, area, is_critical: false, members: Vec::new(), cause, remedy }
    }

    /// Like [`Finding::warning`], for a problem that needs immediate action.
    pub fn critical(check: &str, cause: &str, remedy: &str) -> Finding {
        Finding::warning(check, cause, remedy).critical_if(true)
    }

    /// Sets the severity.
    pub fn critical_if(self, is_critical: bool) -> Finding {
        Finding { is_critical, ..self }
    }

    /// Adds an affected member.
    pub fn on(mut self, member: &str) -> Finding {
        self.members.push(member.to_owned());
        self
    }

    /// The finding for a cluster without a leader, which both members and clients report.
    pub fn no_quorum(cause: &str) -> Finding {
        let remedy = "start the members that are down, and check the network between the peer URLs; if a majority is \
                      lost for good, see docs/disaster-recovery.md#quorum-loss";
        Finding::critical("no_quorum", cause, remedy)
    }
}

/// Merges findings that differ only in their members, and sorts them by severity, with causes before
/// symptoms.
pub fn merge(findings: Vec<Finding>) -> Vec<Finding> {
    let mut merged: Vec<Finding> = Vec::new();
    for finding in findings {
        match merged.iter_mut().find(|other| (&other.check, &other.cause) == (&finding.check, &finding.cause))
        {
            Some(other) => {
                other.members.extend(finding.members);
                other.members.sort();
                other.members.dedup();
            }
            None => merged.push(finding),
        }
    }
    let rank = |finding: &Finding| {
        HEALTH_CHECKS.iter().chain(&SAFETY_CHECKS).position(|check| *check == finding.check)
    };
    merged.sort_by_key(|finding| (!finding.is_critical, rank(finding)));
    merged
}

/// The members that sent a report.
pub(super) fn reports(
    members: &[ExaminedMember],
) -> impl Iterator<Item = (&ExaminedMember, &MemberReport)> + Clone {
    members.iter().filter_map(|member| Some((member, member.report.as_ref()?)))
}

/// Whether a member sent a report or answered a ping.
pub(super) fn is_running(member: &ExaminedMember, members: &[ExaminedMember]) -> bool {
    member.report.is_some()
        || member.is_earlier_release
        || reports(members).any(|(_, report)| report.round_trips.contains_key(&member.id))
}

/// How many voters are running, and how many there are.
pub(super) fn count_voters(members: &[ExaminedMember]) -> (usize, usize) {
    let voters = members.iter().filter(|member| member.role != "learner");
    (voters.clone().filter(|voter| is_running(voter, members)).count(), voters.count())
}

pub(super) fn size(bytes: u64) -> String {
    match bytes {
        ..1_000_000 => format!("{} kB", bytes / 1000),
        1_000_000..1_000_000_000 => format!("{:.1} MB", bytes as f64 / 1e6),
        _ => format!("{:.1} GB", bytes as f64 / 1e9),
    }
}

pub(super) fn span(secs: u64) -> String {
    match secs {
        ..120 => format!("{secs} s"),
        120..7200 => format!("{} minutes", secs / 60),
        7200..172_800 => format!("{} hours", secs / 3600),
        _ => format!("{} days", secs / 86_400),
    }
}
