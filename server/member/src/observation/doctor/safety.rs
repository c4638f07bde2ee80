//! The checks for whether the cluster is fit for production.

use super::finding::{count_voters, reports, size, span};
use crate::pb::detcdpb::{CertificateExpiry, Configuration, ExaminedMember, Finding, MemberReport};
use std::collections::{BTreeMap, BTreeSet};

/// The default maximum backup age: one day, plus an hour of slack.
const BACKUP_AGE_MAX_MS: u64 = 25 * 3_600_000;
/// How long an archiver may be overdue before it is reported. Allows for a failover or restart.
const ARCHIVE_GRACE_MS: u64 = 120_000;
/// How long a trial migration may be silent before it is reported. It reports every second, and a failover
/// takes a few seconds.
const TRIAL_GRACE_MS: u64 = 10_000;
const WARNING_PERCENT: u64 = 80;
const CRITICAL_PERCENT: u64 = 95;
const LOW_DISK_BYTES: u64 = 1_000_000_000;
const CRITICAL_DISK_BYTES: u64 = 200_000_000;
/// The clock skew at which a warning is raised. Exceeds the transit time of any report.
const CLOCK_SKEW_SECS: u64 = 5;
const DAY_SECS: i64 = 86_400;

pub(super) fn check(members: &[ExaminedMember], backup_age_max_ms: u64) -> Vec<Finding> {
    let with_data: Vec<ExaminedMember> =
        members.iter().filter(|member| member.role != "witness").cloned().collect();
    let mut findings = Vec::new();
    for (member, report) in reports(members) {
        let configuration = report.configuration.clone().unwrap_or_default();
        let mut own = configuration.findings;
        own.extend(configuration.certificates.iter().filter_map(expiry));
        own.extend(headroom(report, member.role == "witness").into_iter().flatten());
        findings.extend(own.into_iter().map(|finding| finding.on(&member.name)));
    }
    if let Some((_, newest)) = reports(&with_data).max_by_key(|(_, report)| report.applied_index) {
        findings.extend(auth(&with_data, newest).into_iter().chain(compaction(&with_data, newest)));
        findings.extend(trial(&with_data).filter(|_| newest.is_shadow));
    }
    findings.extend(fault_tolerance(members).into_iter().chain(versions(members)).chain(flags(&with_data)));
    findings.extend(clock_skew(members));
    findings.extend(backup(
        &with_data,
        if backup_age_max_ms == 0 { BACKUP_AGE_MAX_MS } else { backup_age_max_ms },
    ));
    findings
}

fn configurations(members: &[ExaminedMember]) -> impl Iterator<Item = (&str, &Configuration)> {
    reports(members)
        .filter_map(|(member, report)| Some((member.name.as_str(), report.configuration.as_ref()?)))
}

fn auth(members: &[ExaminedMember], newest: &MemberReport) -> Option<Finding> {
    let is_open = configurations(members).any(|(_, configuration)| configuration.is_open_to_network);
    let who = if is_open { "anyone on the network" } else { "every client that can connect" };
    let cause = format!("authentication is disabled, so {who} has full access");
    let remedy = "add users, and run `detcd ctl auth enable`; see docs/security.md#authentication-and-rbac";
    (!newest.is_auth_enabled).then(|| Finding::warning("auth", &cause, remedy).critical_if(is_open))
}

/// Reports history that is not being compacted. A missing auto-compaction flag alone is not a finding,
/// because clients such as Kubernetes run their own compactions.
fn compaction(members: &[ExaminedMember], newest: &MemberReport) -> Option<Finding> {
    if configurations(members).any(|(_, configuration)| compacts_on_pressure(configuration)) {
        return None;
    }
    let is_automatic = configurations(members).any(|(_, configuration)| configuration.has_auto_compaction);
    let history_bytes = newest.used_bytes.saturating_sub(newest.live_bytes);
    let cause = if newest.quota_bytes > 0 && history_bytes > newest.quota_bytes / 2 {
        format!("old versions take {}, which is more than half of the quota", size(history_bytes))
    } else if !is_automatic && newest.compacted_revision <= 0 {
        "nothing compacts the history, so it grows with every write".to_owned()
    } else {
        return None;
    };
    let action = if is_automatic { "shorten" } else { "set" };
    Some(Finding::warning(
        "compaction",
        &cause,
        &format!("{action} --auto-compaction-retention on all members, or set --compact-on-pressure"),
    ))
}

fn compacts_on_pressure(configuration: &Configuration) -> bool {
    configuration.cluster_flags.get("compact-on-pressure").is_some_and(|value| value == "true")
}

fn trial(members: &[ExaminedMember]) -> Option<Finding> {
    let cause = match reports(members).filter_map(|(_, report)| report.trial_age_ms).min() {
        Some(..TRIAL_GRACE_MS) => return None,
        Some(age_ms) => format!("this shadow has not followed etcd for {}", span(age_ms / 1000)),
        None => "this shadow does not follow etcd".to_owned(),
    };
    let remedy = "start the trial before etcd compacts past this cluster, or read its log; see docs/migration.md#the-trial";
    Some(Finding::warning("trial", &cause, remedy))
}

fn headroom(report: &MemberReport, is_witness: bool) -> [Option<Finding>; 3] {
    // With compaction on pressure, history is expected to fill the limits, so exclude it. Assume that it
    // takes the same fraction of the quota and of the index.
    let is_history_free =
        report.configuration.as_ref().is_some_and(compacts_on_pressure) && !report.is_shadow;
    let share = |check, what, mut used_bytes: u64, limit_bytes, flag| {
        if is_history_free {
            used_bytes = (u128::from(used_bytes) * u128::from(report.live_bytes)
                / u128::from(report.used_bytes.max(1))) as u64;
        }
        let percent = used_bytes.saturating_mul(100).checked_div(limit_bytes)?;
        let cause = format!("{what} {percent}% of the limit of {}", size(limit_bytes));
        let remedy =
            format!("compact or delete keys (`detcd ctl du` finds them), or raise {flag} on all members");
        (percent >= WARNING_PERCENT)
            .then(|| Finding::warning(check, &cause, &remedy).critical_if(percent >= CRITICAL_PERCENT))
    };
    [
        share(
            "quota",
            if is_history_free { "live keys use" } else { "keys and their history use" },
            report.used_bytes,
            report.quota_bytes,
            "--quota-backend-bytes",
        ),
        share(
            "memory",
            "the key index uses",
            report.index_bytes,
            report.index_limit_bytes,
            "--memory-budget-bytes",
        ),
        disk_space(report).filter(|finding| finding.is_critical || !is_witness),
    ]
}

fn disk_space(report: &MemberReport) -> Option<Finding> {
    let data_bytes = report.free_disk_bytes?;
    let least_bytes = data_bytes.min(report.free_wal_bytes.unwrap_or(u64::MAX));
    let cause = if least_bytes < LOW_DISK_BYTES {
        format!("only {} of disk space is free", size(least_bytes))
    } else if data_bytes < report.quota_bytes.saturating_sub(report.used_bytes) {
        format!("{} of disk space is free, so the disk would fill before the quota", size(data_bytes))
    } else {
        return None;
    };
    let remedy = "free space or enlarge the disk; see docs/tuning.md#disk-space";
    Some(Finding::warning("disk_space", &cause, remedy).critical_if(least_bytes < CRITICAL_DISK_BYTES))
}

/// Returns a finding if the certificate has expired or expires within 30 days.
pub fn expiry(certificate: &CertificateExpiry) -> Option<Finding> {
    let CertificateExpiry { file, subject, remaining_secs, is_required } = certificate;
    let left = span(remaining_secs.unsigned_abs());
    let when = if *remaining_secs < 0 { format!("expired {left} ago") } else { format!("expires in {left}") };
    let cause = format!("certificate {subject:?} in {file} {when}");
    let remedy = "renew it, or rotate the CA; see docs/certificates.md";
    // An expired CA is not critical if its replacement is present.
    let is_critical = if *remaining_secs < 0 { *is_required } else { *remaining_secs < 7 * DAY_SECS };
    (*remaining_secs < 30 * DAY_SECS)
        .then(|| Finding::warning("certificate_expiry", &cause, remedy).critical_if(is_critical))
}

fn clock_skew(members: &[ExaminedMember]) -> Option<Finding> {
    let clocks = reports(members).map(|(member, _)| (member.clock_offset_ms, &member.name));
    let ((behind_ms, behind), (ahead_ms, ahead)) = (clocks.clone().min()?, clocks.max()?);
    let secs = ahead_ms.abs_diff(behind_ms) / 1000;
    let cause = format!("the clock of {ahead} is {} ahead of the clock of {behind}", span(secs));
    let remedy = "synchronize the clocks with NTP; certificates and JWT tokens depend on them";
    (secs >= CLOCK_SKEW_SECS).then(|| Finding::warning("clock_skew", &cause, remedy))
}

fn fault_tolerance(members: &[ExaminedMember]) -> Option<Finding> {
    let cause = match count_voters(members).1 {
        1 => "the cluster has one voter, so any failure stops it, and a lost disk loses the data".to_owned(),
        2 => "the cluster has two voters, so the failure of either stops it".to_owned(),
        voters if voters % 2 == 0 => format!("{voters} voters tolerate no more failures than {}", voters - 1),
        _ => return None,
    };
    Some(Finding::warning(
        "fault_tolerance",
        &cause,
        "run three or five voters, one of which may be a witness; see docs/membership.md",
    ))
}

/// Formats differing values, such as "100 on m1, m2; 200 on m3". `None` if all members have the same value.
fn differences(values: Vec<(&str, &str)>) -> Option<String> {
    let mut groups = BTreeMap::<&str, Vec<&str>>::new();
    values.into_iter().for_each(|(member, value)| groups.entry(value).or_default().push(member));
    let groups: Vec<String> =
        groups.iter().map(|(value, members)| format!("{value} on {}", members.join(", "))).collect();
    (groups.len() > 1).then(|| groups.join("; "))
}

fn versions(members: &[ExaminedMember]) -> Option<Finding> {
    let known =
        configurations(members).map(|(member, configuration)| (member, configuration.version.as_str()));
    let earlier = members.iter().filter(|member| member.is_earlier_release);
    let all = known.chain(earlier.map(|member| (member.name.as_str(), "an earlier release without reports")));
    let cause = format!("the members run {}", differences(all.collect())?);
    Some(Finding::warning("differing_versions", &cause, "finish the upgrade; see docs/upgrades.md"))
}

fn flags(members: &[ExaminedMember]) -> Vec<Finding> {
    let names: BTreeSet<&String> =
        configurations(members).flat_map(|(_, given)| given.cluster_flags.keys()).collect();
    let differing = names.into_iter().filter_map(|name| {
        let values = configurations(members)
            .filter_map(|(member, given)| Some((member, given.cluster_flags.get(name)?.as_str())));
        let cause = format!("--{name} is {}", differences(values.collect())?);
        Some(Finding::warning(
            "differing_flags",
            &cause,
            "give all members the same value, and restart them one at a time",
        ))
    });
    differing.collect()
}

fn backup(members: &[ExaminedMember], age_max_ms: u64) -> Option<Finding> {
    let overdue_ms = reports(members).filter_map(|(_, report)| report.archive_overdue_ms).min();
    let overdue_ms = overdue_ms.map_or(0, |overdue_ms| overdue_ms.max(0).cast_unsigned());
    let mut cause = match reports(members).filter_map(|(_, report)| report.backup_age_ms).min() {
        // Once the archiver is overdue by `age_max_ms`, stop reporting it: it may have been retired in favour
        // of snapshot files.
        Some(ARCHIVE_GRACE_MS..) if (ARCHIVE_GRACE_MS..age_max_ms).contains(&overdue_ms) => {
            format!("the continuous backup has made no progress for {}", span(overdue_ms / 1000))
        }
        Some(age_ms) if age_ms <= age_max_ms => return None,
        Some(age_ms) => format!("the newest backup is {} old", span(age_ms / 1000)),
        None => "no backup is on record".to_owned(),
    };
    if members.iter().any(|member| member.report.is_none()) {
        cause += ", as far as the members that sent a report know";
    }
    let remedy = "keep `detcd backup` running, or schedule `detcd ctl snapshot save`; see docs/backup.md";
    Some(Finding::warning("backup", &cause, remedy))
}
