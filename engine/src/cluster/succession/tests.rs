use super::*;
use crate::memory_member::{config, first_state};

const NOW: Time = Time::from_ms(100_000);
const CANDIDATE: MemberId = MemberId(2);
/// A member that completes a quorum, but is too far behind to lead.
const THIRD: MemberId = MemberId(3);

/// A fault to inject into the candidate.
type Flaw = fn(&mut Report, &mut Follower);

fn ago(ms: u64) -> Time {
    Time::from_ms(NOW.as_ms() - ms)
}

/// Whether member 1 of three hands over after the cause has lasted for `for_ms`.
fn hands_over(cause: HandoverCause, for_ms: u64, flaw: Flaw) -> bool {
    let timing = Timing::of(&config(1));
    let (mut condition, mut peers) = (Condition::new(timing), Peers::new(MemberId(1), timing));
    peers.set_members(first_state(3).1.members());
    let followers = [CANDIDATE, THIRD].map(|id| {
        let mut report =
            Report { probed_at: NOW, latency_ms: [1; 4], has_good_links: true, ..Report::default() };
        let mut follower =
            Follower { id, is_active: true, matched: 9, is_ahead: true, is_far_behind: id == THIRD };
        if id == CANDIDATE {
            flaw(&mut report, &mut follower);
        }
        peers.entry(id).report = Some(report);
        peers.heard(if cause == HandoverCause::HearsNobody { ago(for_ms) } else { NOW }, id);
        follower
    });
    // Some causes need several samples.
    for _ in 0..8 {
        match cause {
            HandoverCause::Stalled(work) => condition.begin(ago(for_ms), work),
            HandoverCause::DiskFull => condition.has_log_room = false,
            HandoverCause::Damaged => condition.is_damaged = true,
            HandoverCause::SlowWal => {
                condition.begin(ago(200), DiskWork::Wal);
                condition.end(NOW, DiskWork::Wal);
            }
            HandoverCause::BadLinks => peers.iter_mut().for_each(|(_, peer)| {
                peer.link.probed(NOW);
                peer.link.score(true);
                peer.link.answered(NOW);
            }),
            HandoverCause::Priority => peers.entry(CANDIDATE).preferred_since = Some(ago(for_ms)),
            HandoverCause::HearsNobody => {}
        }
    }
    let mut succession = Succession::new(0);
    succession.observe(ago(for_ms), &timing, &condition, &peers);
    let evidence = Evidence {
        now: NOW,
        timing: &timing,
        condition: &condition,
        peers: &peers,
        followers: followers.into(),
    };
    let handover = succession.decide(&evidence);
    assert!(handover.is_none_or(|handover| handover == Handover { to: CANDIDATE, cause }), "{handover:?}");
    handover.is_some() && (cause != HandoverCause::Priority || evidence.is_as_healthy(CANDIDATE))
}

#[test]
fn successor_eligibility_depends_on_handover_cause() {
    use DiskWork::{CatchUp, Checkpoint, Load, Wal};
    use HandoverCause::*;
    let flaws: [(&str, Flaw); 9] = [
        ("none", |_, _| {}),
        ("resting", |report, _| report.is_in_cooldown = true),
        ("cut", |report, _| report.unreachable = vec![THIRD]),
        ("damaged", |report, _| report.is_damaged = true),
        ("full", |report, _| report.is_full = true),
        ("stalled", |report, _| report.is_stalled = true),
        ("slow", |report, _| report.latency_ms = [2000; 4]),
        ("obsolete", |report, _| report.probed_at = ago(2000)),
        ("behind", |_, follower| follower.is_far_behind = true),
    ];
    for (cause, for_ms, tolerated) in [
        (HearsNobody, 999, ""),
        (HearsNobody, 1000, "none resting cut damaged full stalled slow obsolete"),
        (Stalled(Wal), 299, ""),
        (Stalled(Wal), 300, "none"),
        (Stalled(Wal), 2000, "none resting cut damaged full stalled"),
        (Stalled(Load), 300, "none"),
        (Stalled(Load), 2000, "none resting cut damaged full stalled"),
        (Stalled(Checkpoint), 4999, ""),
        (Stalled(Checkpoint), 5000, "none"),
        (Stalled(CatchUp), 1999, ""),
        (Stalled(CatchUp), 2000, "none resting cut damaged full stalled"),
        (Damaged, 0, "none resting cut slow"),
        (DiskFull, 0, "none resting cut damaged slow"),
        (SlowWal, 999, ""),
        (SlowWal, 1000, "none"),
        (BadLinks, 1999, ""),
        (BadLinks, 2000, "none slow"),
        (Priority, 9999, ""),
        (Priority, 10_000, "none"),
    ] {
        let accepted =
            flaws.iter().filter(|(_, flaw)| hands_over(cause, for_ms, *flaw)).map(|(name, _)| *name);
        assert_eq!(Vec::from_iter(accepted).join(" "), tolerated, "{cause:?} for {for_ms} ms");
    }
}
