//! A diagnosis as tables and as JSON.

use crate::ctl::failure::Failure;
use crate::ctl::report::{Report, cell, text};
use detcd_member::pb::detcdpb::{DiagnoseResponse, ExaminedMember, Finding, MemberReport, Timing};
use serde_json::{Value, json};
use std::collections::BTreeSet;

const COLUMNS: [&str; 8] = ["member", "role", "write", "fsync", "round trip", "queue", "apply", "cpu wait"];

/// In the order of the columns.
fn timings(report: &MemberReport) -> [Option<Timing>; 6] {
    let farthest = report.round_trips.values().copied().max_by_key(|timing| timing.typical_us);
    [report.write, report.fsync, farthest, report.queue, report.apply, report.cpu_wait]
}

fn cells(member: &ExaminedMember) -> Vec<String> {
    let ms = |us: u64| format!("{:.*}", usize::from(us < 10_000), us as f64 / 1000.0);
    let shown = |timing: Option<Timing>| match timing {
        Some(Timing { typical_us, worst_us }) => format!("{} / {}", ms(typical_us), ms(worst_us)),
        None => "-".to_owned(),
    };
    let role = if member.report.is_some() { &member.role } else { "no report" };
    let timings = member.report.as_ref().map(timings).unwrap_or_default();
    [cell(member.name.as_bytes()), cell(role.as_bytes())].into_iter().chain(timings.map(shown)).collect()
}

fn severity(finding: &Finding) -> &'static str {
    if finding.is_critical { "critical" } else { "warning" }
}

pub(super) fn print(mut report: Report, diagnosis: &DiagnoseResponse, ignored: usize) -> Result<(), Failure> {
    let DiagnoseResponse { cluster_id, members, findings } = diagnosis;
    if !members.is_empty() {
        let configurations =
            members.iter().filter_map(|member| member.report.as_ref()?.configuration.as_ref());
        let versions =
            BTreeSet::from_iter(configurations.map(|configuration| text(configuration.version.as_bytes())));
        let versions = Vec::from_iter(versions).join(" and ");
        report.note(format!(
            "Cluster {cluster_id:x}, detcd {versions}. Times are in milliseconds: typical / worst."
        ));
    }
    report.table(&COLUMNS, members.iter().map(cells));
    for finding in findings {
        let on = if finding.members.is_empty() {
            String::new()
        } else {
            format!(" on {}", finding.members.join(", "))
        };
        let title = format!("{} {}{on}", severity(finding).to_uppercase(), finding.check);
        let [title, cause, remedy] =
            [&title, &finding.cause, &finding.remedy].map(|part| text(part.as_bytes()));
        report.note(format!("{title}\n  Cause:  {cause}\n  Remedy: {remedy}\n"));
    }
    let critical = findings.iter().filter(|finding| finding.is_critical).count();
    let ignored = if ignored == 0 { String::new() } else { format!(" ({ignored} ignored)") };
    report.note(match findings.len() {
        0 => format!("No findings{ignored}."),
        count => format!("Findings: {count}, of which {critical} critical{ignored}."),
    });
    report.print(|| as_json(diagnosis))
}

pub(super) fn as_json(DiagnoseResponse { cluster_id, members, findings }: &DiagnoseResponse) -> Value {
    let finding = |finding: &Finding| {
        let Finding { check, area, members, cause, remedy, .. } = finding;
        json!({"check": check, "area": area, "severity": severity(finding), "members": members, "cause": cause, "remedy": remedy})
    };
    json!({
        "cluster_id": (!members.is_empty()).then(|| format!("{cluster_id:x}")),
        "status": findings.first().map_or("ok", severity),
        "members": Value::from_iter(members.iter().map(member_json)),
        "findings": Value::from_iter(findings.iter().map(finding)),
    })
}

fn member_json(member: &ExaminedMember) -> Value {
    let mut json = json!({"id": format!("{:x}", member.id), "name": member.name, "role": member.role});
    let Some(report) = &member.report else {
        json["error"] = member.error.as_str().into();
        return json;
    };
    let ms = |timing: Timing| json!({"typical": timing.typical_us as f64 / 1000.0, "worst": timing.worst_us as f64 / 1000.0});
    for (column, timing) in COLUMNS[2..].iter().zip(timings(report)) {
        json[format!("{}_ms", column.replace(' ', "_"))] = timing.map(ms).into();
    }
    json["round_trips_ms"] =
        report.round_trips.iter().map(|(peer, timing)| (format!("{peer:x}"), ms(*timing))).collect();
    json["version"] =
        report.configuration.as_ref().map(|configuration| configuration.version.as_str()).into();
    for (name, number) in [
        ("term", Some(report.term)),
        ("applied_index", Some(report.applied_index)),
        ("used_bytes", Some(report.used_bytes)),
        ("quota_bytes", Some(report.quota_bytes).filter(|bytes| *bytes > 0)),
        ("index_bytes", Some(report.index_bytes)),
        ("index_limit_bytes", Some(report.index_limit_bytes)),
        ("free_disk_bytes", report.free_disk_bytes),
        ("backup_age_ms", report.backup_age_ms),
    ] {
        json[name] = number.into();
    }
    json
}
