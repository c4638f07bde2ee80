use super::*;
use crate::pb::detcdpb::{CertificateExpiry, Configuration, HeaviestClient, MemberReport, Timing};

type Members = Vec<ExaminedMember>;
type Case = (&'static str, fn(&mut Members));

fn ms(ms: u64) -> Option<Timing> {
    Some(Timing { typical_us: 1000 * ms, worst_us: 1000 * ms })
}

/// Builds `count` members whose reports are just within every threshold.
fn healthy(count: u64) -> Members {
    let certificate = CertificateExpiry { remaining_secs: 30 * 86_400, ..Default::default() };
    let report = MemberReport {
        configuration: Some(Configuration {
            cluster_flags: [("max-txn-ops".to_owned(), "128".to_owned())].into(),
            certificates: vec![certificate],
            ..Default::default()
        }),
        leader: 1,
        applied_index: 10,
        settled_index: 10,
        elapsed_ms: 3000,
        write: ms(199),
        fsync: ms(49),
        queue: ms(19),
        cpu_wait: ms(9),
        round_trips: (1..=count).map(|id| (id, ms(49).unwrap())).collect(),
        heaviest_client: Some(HeaviestClient { received_bytes_per_second: 9_999_999, ..Default::default() }),
        is_auth_enabled: true,
        compacted_revision: 1,
        used_bytes: 79,
        live_bytes: 29,
        quota_bytes: 100,
        index_limit_bytes: 100,
        free_disk_bytes: Some(1_000_000_000),
        backup_age_ms: Some(25 * 3_600_000),
        ..Default::default()
    };
    let member = |id| ExaminedMember {
        id,
        name: format!("m{id}"),
        report: Some(report.clone()),
        ..Default::default()
    };
    (1..=count).map(member).collect()
}

fn m1(members: &mut Members) -> &mut MemberReport {
    members[0].report.as_mut().unwrap()
}

fn configuration(members: &mut Members) -> &mut Configuration {
    m1(members).configuration.as_mut().unwrap()
}

fn all(members: &mut Members, change: impl Fn(&mut MemberReport)) {
    members.iter_mut().filter_map(|member| member.report.as_mut()).for_each(change);
}

fn stop(members: &mut Members, id: u64) {
    members[id as usize - 1].report = None;
    all(members, |report| _ = report.round_trips.remove(&id));
}

/// Checks each case against a healthy cluster of three. An expected finding is written as the check's name,
/// `!` if it is critical, and the affected members.
fn run(cases: &[Case]) {
    for (index, (expected, change)) in cases.iter().enumerate() {
        let mut members = healthy(3);
        change(&mut members);
        let brief = |finding: &Finding| {
            let check = format!("{}{}", finding.check, if finding.is_critical { "!" } else { "" });
            [vec![check], finding.members.clone()].concat().join(" ")
        };
        assert_eq!(
            check(&members, 0).iter().map(brief).collect::<Vec<_>>().join(", "),
            *expected,
            "case {index}"
        );
    }
}

#[test]
fn each_fault_gets_its_own_finding_and_no_other() {
    run(&[
        ("", |_| ()),
        ("slow_disk m1", |all| (m1(all).fsync, m1(all).write) = (ms(50), ms(300))),
        ("slow_disk m1", |all| (m1(all).fsync, m1(all).disk_wait_ms) = (ms(1500), 1400)),
        ("hung_disk! m1", |all| (m1(all).fsync, m1(all).disk_wait_ms) = (None, 1000)),
        ("slow_link m1 m3", |all| _ = m1(all).round_trips.insert(3, ms(50).unwrap())),
        ("", |all| (all[2].role, _) = ("witness".into(), m1(all).round_trips.insert(3, ms(499).unwrap()))),
        ("broken_link m1 m2", |all| _ = m1(all).round_trips.remove(&2)),
        ("cpu_starved m1", |all| (m1(all).cpu_wait, m1(all).fsync) = (ms(10), ms(69))),
        ("cpu_starved m1, slow_disk m1", |all| (m1(all).cpu_wait, m1(all).fsync) = (ms(10), ms(70))),
        ("heavy_client m1", |all| m1(all).queue = ms(20)),
        ("heavy_client m1", |all| m1(all).heaviest_client.as_mut().unwrap().evaluation_percent = 50),
        ("overloaded m1", |all| m1(all).memory_waiters = 1),
        ("overloaded m1", |all| m1(all).main_loop_busy_percent = 80),
        ("lagging_member m1", |all| m1(all).applied_index = 9),
        ("slow_writes m1", |all| m1(all).write = ms(200)),
        ("slow_writes! m1", |all| (m1(all).write, m1(all).write_error) = (None, "timeout".into())),
        ("slow_writes! m1, slow_disk m1", |all| {
            (m1(all).fsync, m1(all).write, m1(all).write_error) = (ms(2500), None, "timeout".into())
        }),
        ("peer_trust! m1", |all| (all[0].report, all[0].error) = (None, "invalid peer certificate".into())),
        ("damaged_data! m1", |all| m1(all).damaged_values = 1),
        ("alarm!", |members| all(members, |report| report.has_nospace_alarm = true)),
        ("split_cluster! m1", |all| (m1(all).has_conflict, m1(all).has_corrupt_alarm) = (true, true)),
        ("no_report m1", |all| all[0].report = None),
        ("member_down! m3", |all| stop(all, 3)),
        ("no_quorum!, member_down! m2 m3", |all| (2..=3).for_each(|id| stop(all, id))),
        ("no_quorum!", |members| all(members, |report| report.leader = 0)),
        ("member_down m5", |all| {
            *all = healthy(5);
            stop(all, 5);
        }),
    ]);
}

fn archived(members: &mut [ExaminedMember], overdue_ms: [Option<i64>; 3]) {
    for (report, overdue_ms) in members.iter_mut().filter_map(|member| member.report.as_mut()).zip(overdue_ms)
    {
        (report.backup_age_ms, report.archive_overdue_ms) = (Some(122_000), overdue_ms);
    }
}

#[test]
fn each_risk_gets_its_own_finding_and_no_other() {
    run(&[
        ("auth", |members| all(members, |report| report.is_auth_enabled = false)),
        ("compaction", |members| all(members, |report| report.compacted_revision = -1)),
        ("compaction", |members| all(members, |report| report.live_bytes = 28)),
        ("backup", |members| all(members, |report| report.backup_age_ms = Some(26 * 3_600_000))),
        ("", |all| m1(all).backup_age_ms = None),
        ("backup", |all| archived(all, [Some(120_000), None, Some(900_000)])),
        ("", |all| archived(all, [Some(119_000), None, None])),
        ("", |all| archived(all, [Some(900_000), Some(-600_000), None])),
        ("", |all| archived(all, [Some(26 * 3_600_000), None, None])),
        ("trial", |members| all(members, |report| report.is_shadow = true)),
        ("trial", |members| {
            all(members, |report| (report.is_shadow, report.trial_age_ms) = (true, Some(10_000)))
        }),
        ("", |members| all(members, |report| (report.is_shadow, report.trial_age_ms) = (true, Some(9_000)))),
        ("quota m1", |all| (m1(all).used_bytes, m1(all).live_bytes) = (80, 80)),
        ("memory! m1", |all| m1(all).index_bytes = 95),
        ("disk_space m1", |all| m1(all).quota_bytes = 2 << 30),
        ("disk_space! m1", |all| m1(all).free_wal_bytes = Some(1)),
        ("certificate_expiry m1", |all| configuration(all).certificates[0].remaining_secs -= 1),
        ("certificate_expiry! m1", |all| configuration(all).certificates[0].remaining_secs = 1),
        ("certificate_expiry m1", |all| configuration(all).certificates[0].remaining_secs = -1),
        ("", |all| all[0].clock_offset_ms = -4999),
        ("clock_skew", |all| all[0].clock_offset_ms = -5000),
        ("differing_flags", |all| configuration(all).cluster_flags.values_mut().for_each(String::clear)),
        ("differing_versions", |all| configuration(all).version = "2".into()),
        ("differing_versions", |all| (all[0].report, all[0].is_earlier_release) = (None, true)),
        ("fault_tolerance", |all| all[2].role = "learner".into()),
        ("fault_tolerance", |all| *all = healthy(4)),
    ]);
}

#[test]
fn manual_lists_every_check() {
    let manual = include_str!("../../../../../docs/doctor.md");
    for check in HEALTH_CHECKS.iter().chain(&SAFETY_CHECKS) {
        assert!(manual.contains(&format!("| `{check}` |")), "{check}");
    }
}
