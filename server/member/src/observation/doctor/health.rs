//! Checks for current causes of slowness or unavailability.

use super::finding::{count_voters, is_running, reports, size};
use crate::observation::diagnostics::UNKNOWN_CALLER;
use crate::pb::detcdpb::{ExaminedMember, Finding, MemberReport, Timing};
use detcd_engine::gate::Gate;

const SLOW_DISK_MS: u64 = 50;
const SLOW_LINK_MS: u64 = 50;
/// The disk and network latency threshold for a witness. Higher, because a witness is expected to be remote
/// and writes do not usually wait for it.
const SLOW_WITNESS_MS: u64 = 500;
const SLOW_WRITE_MS: u64 = 200;
const STALL_MS: u64 = 1000;
const CPU_WAIT_MS: u64 = 10;
const QUEUE_MS: u64 = 20;
const BUSY_PERCENT: u32 = 80;
const EVALUATION_PERCENT: u32 = 50;
/// The write rate at which a client is reported as a bulk writer. The threshold is a tenth of this while
/// writes are queueing.
const BULK_BYTES_PER_SECOND: u64 = 10_000_000;
/// The minimum measurement interval for reporting a broken link. Pings are a second apart, so a shorter
/// interval can miss them on a slow link.
const PINGS_MS: u64 = 2500;
/// The rustls error texts for a handshake rejected by this side and by the peer.
const TLS_REJECTIONS: [&str; 2] = ["invalid peer certificate", "received fatal alert"];

fn typical_ms(timing: Option<Timing>) -> u64 {
    timing.map_or(0, |timing| timing.typical_us / 1000)
}

fn worst_ms(timing: Option<Timing>) -> u64 {
    timing.map_or(0, |timing| timing.worst_us / 1000)
}

/// The part of a CPU-starved member's disk and network latency that may be due to waiting for the CPU.
fn starvation_ms(report: &MemberReport) -> u64 {
    if typical_ms(report.cpu_wait) >= CPU_WAIT_MS { 2 * worst_ms(report.cpu_wait) } else { 0 }
}

pub(super) fn check(members: &[ExaminedMember]) -> Vec<Finding> {
    let mut findings = availability(members);
    let settled_index = reports(members).map(|(_, report)| report.settled_index).max().unwrap_or(0);
    // Indexes from different histories cannot be compared.
    let may_have_two_histories =
        reports(members).any(|(_, report)| report.has_conflict || report.has_corrupt_alarm);
    for (index, (member, report)) in reports(members).enumerate() {
        let own = [
            conflict(report),
            disk(member, report),
            cpu(report),
            load(report),
            memory_waits(report),
            damage(report),
            lag(report, settled_index).filter(|_| !may_have_two_histories),
        ];
        findings.extend(own.into_iter().flatten().map(|finding| finding.on(&member.name)));
        findings.extend(alarms(report));
        findings.extend(reports(members).skip(index + 1).filter_map(|other| link((member, report), other)));
    }
    let explained = findings.iter().map(|finding| finding.is_critical).max();
    let symptoms = reports(members).filter_map(|(member, report)| Some(writes(report)?.on(&member.name)));
    findings.extend(symptoms.filter(|symptom| Some(symptom.is_critical) > explained));
    findings
}

fn availability(members: &[ExaminedMember]) -> Vec<Finding> {
    let ((running, voters), mut findings) = (count_voters(members), Vec::new());
    let quorum = voters / 2 + 1;
    if running < quorum {
        findings.push(Finding::no_quorum(&format!(
            "{running} of {voters} voters can be reached, and writes need {quorum}"
        )));
    } else if reports(members).all(|(_, report)| report.leader == 0) {
        let mut cause = format!("{running} of {voters} voters are running, but they have no leader");
        if running < voters && reports(members).any(|(member, _)| member.role == "witness") {
            cause += "; a data member that is down may have the only copy of acknowledged writes, so do not replace it";
        }
        findings.push(Finding::no_quorum(&cause));
    }
    for member in members.iter().filter(|member| member.report.is_none() && !member.is_earlier_release) {
        let finding = if TLS_REJECTIONS.iter().any(|text| member.error.contains(text)) {
            let cause = format!("new peer connections to it fail: {}", member.error);
            let remedy = "restart no member; give each a valid peer certificate, and a peer CA file with the issuers of all; see docs/certificates.md";
            Finding::critical("peer_trust", &cause, remedy)
        } else if is_running(member, members) {
            let cause = format!("it answers pings, but sent no report: {}", member.error);
            Finding::warning(
                "no_report",
                &cause,
                "wait if it is still joining; otherwise check its log, its peer URL and the peer certificates",
            )
        } else {
            let remedy = if member.error.contains(UNKNOWN_CALLER) {
                "unless it is still catching up, it runs another cluster, as after a restore; see docs/disaster-recovery.md#split-cluster"
            } else if member.incarnation == 0 && member.client_urls.is_empty() {
                "it has not started yet; after a recovery, run `detcd recover join` on its machine first; then start it"
            } else {
                "start it, or check its log, the firewall and the peer certificates; if its data is lost, run `detcd recover join` on its machine"
            };
            Finding::warning(
                "member_down",
                &format!("its peer URL does not respond: {}", member.error),
                remedy,
            )
            .critical_if(member.role != "learner" && running <= quorum)
        };
        findings.push(finding.on(&member.name));
    }
    findings
}

fn conflict(report: &MemberReport) -> Option<Finding> {
    let cause = "it has committed writes that a leader lacks, so the cluster has two histories";
    let remedy = "delete no data, and choose one history; see docs/disaster-recovery.md#two-histories";
    report.has_conflict.then(|| Finding::critical("split_cluster", cause, remedy))
}

fn alarms(report: &MemberReport) -> Option<Finding> {
    // Ignore CORRUPT on a member with a conflicting history: it lists the alarm even if the other members
    // still serve.
    let (cause, remedy) = if report.has_corrupt_alarm && !report.has_conflict {
        (
            "CORRUPT: the members' data differs, and writes are rejected",
            "delete no data, and see docs/disaster-recovery.md#corrupt-alarm",
        )
    } else if report.has_nospace_alarm {
        (
            "NOSPACE: the quota or the memory budget was reached, and puts are rejected",
            "delete keys and compact, or raise the limit; a member's own alarm then clears within a minute or two, and `detcd ctl alarm disarm` clears any",
        )
    } else {
        return None;
    };
    Some(Finding::critical("alarm", cause, remedy))
}

fn damage(report: &MemberReport) -> Option<Finding> {
    let cause =
        format!("{} values are unreadable, and no other member has supplied them", report.damaged_values);
    let remedy = "check its disk, and see docs/storage.md#the-damaged-state";
    (report.damaged_values > 0).then(|| Finding::critical("damaged_data", &cause, remedy))
}

fn disk(member: &ExaminedMember, report: &MemberReport) -> Option<Finding> {
    let (typical_ms, worst_ms, excused_ms) =
        (typical_ms(report.fsync), worst_ms(report.fsync), starvation_ms(report));
    // An operation that has run much longer than any completed one is hung, not just slow.
    if report.disk_wait_ms >= STALL_MS + worst_ms + excused_ms {
        let cause = format!("a disk operation has been running for {} ms", report.disk_wait_ms);
        let remedy = "check the device and the kernel log; if it does not recover, stop the member, and run `detcd recover join --force` with a working disk";
        return Some(Finding::critical("hung_disk", &cause, remedy));
    }
    let limit_ms = if member.role == "witness" { SLOW_WITNESS_MS } else { SLOW_DISK_MS };
    let cause = format!("WAL fsyncs take {typical_ms} ms, and up to {worst_ms} ms");
    let remedy =
        "stop other I/O on that disk, or move the member to an SSD; writes wait for a majority of the disks";
    (typical_ms >= limit_ms + excused_ms || worst_ms >= STALL_MS + excused_ms)
        .then(|| Finding::warning("slow_disk", &cause, remedy))
}

fn cpu(report: &MemberReport) -> Option<Finding> {
    let (typical_ms, worst_ms) = (typical_ms(report.cpu_wait), worst_ms(report.cpu_wait));
    let cause = format!("it waits {typical_ms} ms on average for the CPU, and up to {worst_ms} ms");
    let remedy = "raise its CPU limit, or move other work off its host";
    (typical_ms >= CPU_WAIT_MS).then(|| Finding::warning("cpu_starved", &cause, remedy))
}

fn load(report: &MemberReport) -> Option<Finding> {
    const REMEDY: &str =
        "run `detcd ctl top --cluster --ports` to see the connections and their keys, and slow them down";
    let (client, queue_ms) = (report.heaviest_client.clone().unwrap_or_default(), typical_ms(report.queue));
    let bytes_max = if queue_ms >= QUEUE_MS { BULK_BYTES_PER_SECOND / 10 } else { BULK_BYTES_PER_SECOND };
    let effect = if client.received_bytes_per_second >= bytes_max {
        format!("writes {}/s", size(client.received_bytes_per_second))
    } else if client.evaluation_percent >= EVALUATION_PERCENT {
        format!("uses {}% of a core for reads", client.evaluation_percent)
    } else {
        let busy_percent = report.main_loop_busy_percent;
        let cause =
            format!("its main loop is busy {busy_percent}% of the time, and writes queue for {queue_ms} ms");
        return (busy_percent >= BUSY_PERCENT || queue_ms >= SLOW_WRITE_MS)
            .then(|| Finding::warning("overloaded", &cause, REMEDY));
    };
    let address = if client.address.is_empty() { "a Unix socket" } else { &client.address };
    let who = if client.user.is_empty() { "a client".to_owned() } else { format!("user {:?}", client.user) };
    let cause = format!("{who} at {address} {effect}, in {} requests/s", client.requests_per_second);
    Some(Finding::warning("heavy_client", &cause, REMEDY))
}

fn memory_waits(report: &MemberReport) -> Option<Finding> {
    let cause = format!("{} requests wait for memory", report.memory_waiters);
    let remedy = "send fewer large requests at once (`detcd ctl top` shows the clients), or raise --memory-budget-bytes";
    (report.memory_waiters > 0).then(|| Finding::warning("overloaded", &cause, remedy))
}

fn lag(report: &MemberReport, settled_index: u64) -> Option<Finding> {
    let entries = settled_index.checked_sub(report.applied_index).filter(|entries| *entries > 0)?;
    let cause = format!(
        "it has not applied {entries} entries that were committed {} ms earlier",
        report.elapsed_ms / 2
    );
    let remedy =
        "wait if it has just started; otherwise check its disk, its CPU and its bandwidth to the leader";
    Some(Finding::warning("lagging_member", &cause, remedy))
}

fn link(one: (&ExaminedMember, &MemberReport), other: (&ExaminedMember, &MemberReport)) -> Option<Finding> {
    let round_trips =
        [(one, other), (other, one)].map(|(from, to)| from.1.round_trips.get(&to.0.id).copied());
    let round_trip_ms = typical_ms(round_trips[0]).max(typical_ms(round_trips[1]));
    let has_witness = one.0.role == "witness" || other.0.role == "witness";
    let limit_ms = if has_witness { SLOW_WITNESS_MS } else { SLOW_LINK_MS };
    let (names, excused_ms) = ([&one.0.name, &other.0.name], starvation_ms(one.1) + starvation_ms(other.1));
    let finding = if round_trip_ms >= limit_ms + excused_ms {
        let cause = format!("a round trip between {} and {} takes {round_trip_ms} ms", names[0], names[1]);
        let remedy = "check that network path for congestion and loss, or move the members closer together";
        Finding::warning("slow_link", &cause, remedy)
    } else {
        let from = round_trips
            .iter()
            .position(Option::is_none)
            .filter(|_| one.1.elapsed_ms >= PINGS_MS + excused_ms)?;
        let cause = format!("{} gets no response at the peer URL of {}", names[from], names[1 - from]);
        Finding::warning(
            "broken_link",
            &cause,
            "check the firewall, DNS and the peer certificates; the log has the error",
        )
    };
    Some(finding.on(names[0]).on(names[1]))
}

/// Reports slow or failing writes. This symptom is shown only if no check found a cause that is as severe.
fn writes(report: &MemberReport) -> Option<Finding> {
    if report.write_error == Gate::REJECTION.to_string() {
        let remedy = "finish it with `detcd migrate --cutover`, or undo it with `--abort`";
        return Some(
            Finding::warning("slow_writes", "a cutover has closed this cluster", remedy).critical_if(true),
        );
    }
    let cause = match typical_ms(report.write) {
        _ if !report.write_error.is_empty() => format!("a test write failed: {}", report.write_error),
        took_ms @ SLOW_WRITE_MS.. => {
            format!("test writes take {took_ms} ms, and no other check explains that")
        }
        _ => return None,
    };
    let remedy = "resolve any other finding; otherwise repeat with a longer --interval, and look for elections and slow requests in the logs";
    Some(Finding::warning("slow_writes", &cause, remedy).critical_if(report.write.is_none()))
}
