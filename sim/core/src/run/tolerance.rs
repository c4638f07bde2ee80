//! Waives the progress checks if a run's independently drawn faults add up to more than the cluster can
//! survive. This is the only progress waiver.
//!
//! The decision is based on the actual effects of the faults, not on the health that members report.

use super::Run;
use crate::check::Promise;
use crate::check::raft::LogEnd;
use detcd_engine::ids::MemberId;
use detcd_engine::membership::Member;
use detcd_engine::probe;
use madsim::time::sleep;
use std::time::Duration;

/// How long an `Excess` must persist before a wait ends early. It is longer than a starting member waits for
/// a repair. Without this limit, stalled clients would take most of a run's time.
const LASTING_SECS: u32 = 20;

/// The state of one machine after the faults.
#[derive(Clone, Copy, Debug, Default)]
struct Remains {
    /// The machine can run and can reach the other available machines.
    is_available: bool,
    /// The member whose complete data directory is on this machine. The cluster recognizes the directory, and
    /// it needs no repair to start.
    holds: Option<MemberId>,
    /// The member that is registered on this empty machine and has never started.
    awaits: Option<MemberId>,
    /// Whether some of the machine's values are corrupt.
    is_damaged: bool,
    /// Whether the machine runs on an old disk image, whose log lacks acknowledged entries.
    has_forgotten: bool,
    log: LogEnd,
    applied: u64,
}

/// Why a cluster is not required to make progress.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Excess {
    /// Half of the voters or more are lost, down or in need of a repair.
    NoQuorum,
    /// No available data member has a log recent enough to be elected, as when a witness cluster loses the
    /// only copy of its newest entries.
    NewestLogLost,
    /// A corrupt value has no second copy on an available member.
    ValueLost,
    /// A membership change or a downgrade needs a member that is lost.
    OperatorBlocked,
}

/// Returns why progress is impossible, if it is. `memberships` are those that the machines may be using.
/// `is_operating` means that only an operator's change is outstanding.
fn excess(machines: &[Remains], memberships: &[&[Member]], is_operating: bool) -> Option<Excess> {
    let available = || machines.iter().filter(|machine| machine.is_available);
    // A strict bootstrap waits for every machine, and a machine that is requesting a new member ID does not
    // respond.
    let may_found = available().filter(|at| at.holds.or(at.awaits).is_some()).count() == machines.len();
    let machine_of = |voter: &Member| {
        available().find(|at| at.holds == Some(voter.id) || may_found && at.awaits == Some(voter.id))
    };
    for members in memberships {
        let voters = || members.iter().filter(|member| !member.is_learner);
        let is_quorum = |count: usize| count > voters().count() / 2;
        let sound = Vec::from_iter(voters().filter_map(|voter| Some((voter.id, machine_of(voter)?.log))));
        if !is_quorum(sound.len()) {
            return Some(Excess::NoQuorum);
        }
        let is_electable = |log| is_quorum(sound.iter().filter(|(_, other)| *other <= log).count());
        if (sound.len() < voters().count() || available().any(|machine| machine.has_forgotten))
            && !sound.iter().any(|(id, log)| !id.is_witness() && is_electable(*log))
        {
            return Some(Excess::NewestLogLost);
        }
    }
    let has_data = |machine: &&Remains| machine.holds.is_some_and(|id| !id.is_witness());
    let has_donor = |damaged: &Remains| {
        available().filter(has_data).any(|other| !other.is_damaged && other.applied >= damaged.applied)
    };
    if available().any(|machine| machine.is_damaged && !has_donor(machine)) {
        return Some(Excess::ValueLost);
    }
    (is_operating && available().count() < machines.len()).then_some(Excess::OperatorBlocked)
}

/// Counts a member as gone if it has applied its removal, and the other members have lost that entry. It never
/// campaigns, and refuses every vote because its log is newer.
fn discount_stranded(machines: &mut [Remains], is_member_at: impl Fn(u64, MemberId) -> bool) {
    for place in 0..machines.len() {
        let Remains { holds: Some(id), applied, log, .. } = machines[place] else { continue };
        let mut others = machines.iter().filter(|other| other.holds.is_some_and(|other| other != id));
        if !(is_member_at(applied, id) || is_member_at(log.1, id))
            && others.clone().any(|other| other.has_forgotten)
            && others.all(|other| other.log < log && is_member_at(other.log.1, id))
        {
            machines[place].holds = None;
        }
    }
}

impl Run {
    /// Returns whether `wait` has failed because the cluster cannot make progress. Any other failure is an
    /// error.
    ///
    /// `failed` are the machines that the liveness phase keeps down or cut off.
    pub(super) async fn is_waived(
        &self,
        wait: impl Future<Output = Result<(), String>>,
        failed: &[usize],
        is_operating: bool,
    ) -> Result<bool, String> {
        let lasts = async {
            let mut secs = 0;
            while secs < LASTING_SECS {
                sleep(Duration::from_secs(1)).await;
                secs = if self.excess(failed, is_operating).is_some() { secs + 1 } else { 0 };
            }
        };
        let broken = tokio::select! {
            biased;
            waited = wait => match waited {
                Ok(()) => return Ok(false),
                Err(broken) if matches!(Promise::of(&broken), Some(Promise::Progress | Promise::Converges)) => broken,
                Err(broken) => return Err(broken),
            },
            () = lasts => String::new(),
        };
        let excess = self.excess(failed, is_operating).ok_or(broken)?;
        probe!("progress_waived_for_a_failed_minority", !failed.is_empty());
        probe!("progress_waived", failed.is_empty());
        self.trace.event("nemesis", format_args!("progress is waived: {excess:?}"), &[]);
        Ok(true)
    }

    pub(super) fn excess(&self, failed: &[usize], is_operating: bool) -> Option<Excess> {
        let all = self.cluster.agreement().membership();
        let remains = |place| self.remains(place, all.newest(), failed.contains(&place));
        let mut machines = Vec::from_iter((0..self.cluster.size()).map(remains));
        discount_stranded(&mut machines, |index, id| all.at(index).iter().any(|member| member.id == id));
        // The latest membership may be known only to a lost member.
        let known = machines.iter().filter(|machine| machine.is_available && machine.holds.is_some());
        let applied = known.map(|machine| machine.applied).max().unwrap_or(0);
        // With a witness, a member commits its own removal only together with another data member (I25).
        let mut next = all.newest().to_vec();
        if self.swarm.witness {
            let leaving = self.cluster.agreement().raft().removals_after(self.cluster.agreement().newest());
            next.retain(|member| !leaving.contains(&member.id));
        }
        excess(&machines, &[all.newest(), all.at(applied), &next], is_operating)
    }

    /// Whether all copies of some value may have been corrupt or unavailable at the same time, which
    /// justifies a failed read.
    pub(super) fn may_lack_values(&self) -> bool {
        let damaged = (0..self.cluster.size()).filter(|place| self.cluster.machine(*place).is_damaged());
        self.swarm.has_value_rot() && (damaged.count() > 1 || self.cluster.data_members() == 2)
    }

    fn remains(&self, place: usize, members: &[Member], has_failed: bool) -> Remains {
        let (cluster, raft, machine) =
            (&self.cluster, self.cluster.agreement().raft(), self.cluster.machine(place));
        let (owner, member) = (cluster.owner(place), cluster.member(place));
        let holds = owner.filter(|(id, incarnation)| {
            raft.expected_incarnations(*id).iter().all(|known| known == incarnation)
                && cluster.network().home_of(*id) == Some(place)
                // A member that has exited after its removal does not start again, even if a peer has lost
                // the removal entry and still lists it.
                && (member.is_some() || !machine.is_damaged() && members.iter().any(|it| it.id == *id))
        });
        let registered = members.iter().find(|member| cluster.network().place_of(member) == Some(place));
        Remains {
            is_available: !has_failed && !cluster.is_lost(place),
            holds: holds.map(|(id, _)| id),
            awaits: registered
                .map(|it| it.id)
                .filter(|id| owner.is_none() && raft.expected_incarnations(*id).is_empty()),
            is_damaged: member.as_ref().is_some_and(|member| member.damaged_values() > 0),
            has_forgotten: holds.is_some_and(|(id, _)| raft.has_shortened_log(id)),
            log: holds.map(|(id, _)| raft.electable_log(id)).unwrap_or_default(),
            applied: member.map_or(0, |member| member.status().applied),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn progress_is_waived_only_beyond_documented_tolerance() {
        let ids = [MemberId(1), MemberId(2), MemberId(3), MemberId(3).to_witness()];
        let sound = |place: usize, index| {
            let (holds, log) = (Some(ids[place]), (1, index));
            Remains { is_available: true, holds, log, applied: index, ..Remains::default() }
        };
        let (lost, wiped) = (Remains::default(), Remains { is_available: true, ..Remains::default() });
        let empty = |place: usize| Remains { awaits: Some(ids[place]), ..wiped };
        let damaged = |place, index| Remains { is_damaged: true, ..sound(place, index) };
        let old_image = Remains { has_forgotten: true, ..sound(1, 5) };
        for (third, machines, is_operating, expected) in [
            (2, [sound(0, 5), sound(1, 9), lost], false, None),
            (2, [sound(0, 5), sound(1, 9), lost], true, Some(Excess::OperatorBlocked)),
            (2, [sound(0, 5), sound(1, 9), wiped], true, None),
            (2, [sound(0, 5), wiped, wiped], false, Some(Excess::NoQuorum)),
            (2, [empty(0), empty(1), empty(2)], false, None),
            (2, [empty(0), empty(1), lost], false, Some(Excess::NoQuorum)),
            (2, [damaged(0, 9), sound(1, 9), lost], false, None),
            (2, [damaged(0, 9), sound(1, 5), lost], false, Some(Excess::ValueLost)),
            (3, [sound(0, 9), lost, sound(3, 9)], false, None),
            (3, [sound(0, 5), lost, sound(3, 9)], false, Some(Excess::NewestLogLost)),
            (3, [sound(0, 5), sound(1, 5), sound(3, 9)], false, None),
            (3, [sound(0, 5), old_image, sound(3, 9)], false, None),
        ] {
            let members = [0, 1, third].map(|place| Member::new(ids[place], Vec::new(), false));
            assert_eq!(excess(&machines, &[&members], is_operating), expected, "{machines:?}");
        }
        let pair = [1, 3].map(|place| Member::new(ids[place], Vec::new(), false));
        assert_eq!(excess(&[old_image, sound(3, 9)], &[&pair], false), Some(Excess::NewestLogLost));
        assert_eq!(excess(&[sound(1, 5), sound(3, 9)], &[&pair], false), None);
    }

    #[test]
    fn removed_member_counts_unless_its_removal_was_lost() {
        let at = |id, index, has_forgotten| Remains {
            holds: Some(MemberId(id)),
            log: (1, index),
            applied: index,
            has_forgotten,
            ..Remains::default()
        };
        for (other, counts) in [(at(2, 6, true), false), (at(2, 7, true), true), (at(2, 6, false), true)] {
            let mut machines = [at(1, 9, false), other];
            // Entry 7 removes member 1.
            discount_stranded(&mut machines, |index, id| index < 7 || id != MemberId(1));
            assert_eq!(machines.map(|machine| machine.holds.is_some()), [counts, true], "{other:?}");
        }
    }
}
