//! The *gate*: the replicated value that controls who may change a cluster's keys and leases during a cutover
//! (docs/migration.md#cutover). Not a stable API.
//!
//! The released command and snapshot header formats cannot be extended, so they encode a gate as an alarm
//! with a reserved member ID (docs/data-format.md#gate).

use crate::ids::{ClusterId, MemberId};
use crate::request::{Alarm, AlarmKind, RequestError};

const ATTEMPT_BITS: u32 = 30;
const ATTEMPT_MASK: u64 = (1 << ATTEMPT_BITS) - 1;
/// The upper 32 bits of the member ID that carries a gate.
const GATE_TAG: u64 = 0xdecd_6a7e;
/// The upper 16 bits of the member ID in a fence alarm (see `Gate::fence`). The next 18 bits come from the
/// cluster ID.
const FENCE_TAG: u64 = 0xfe0c;
const FENCE_CLUSTER_MASK: u64 = (1 << 18) - 1;

/// Controls which clients may write.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Phase {
    /// Applications may write, as in any cluster.
    #[default]
    Open = 0,
    /// Only the replay of another cluster's revisions may write. Leases do not expire.
    Shadow = 1,
    /// All writes are rejected while a switch back drains this cluster. Leases do not expire.
    Closed = 2,
}

impl Phase {
    /// The inverse of `as u32`.
    pub fn of_number(number: u32) -> Option<Phase> {
        [Phase::Open, Phase::Shadow, Phase::Closed].get(number as usize).copied()
    }
}

/// A phase, and a counter that each gate change increments. Each run of `detcd migrate` begins by changing
/// the gate, which supersedes earlier runs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Gate {
    /// The current phase.
    pub phase: Phase,
    /// 0 in a cluster that has never taken part in a cutover.
    pub attempt: u32,
}

/// How a member uses the client addresses that it takes over from etcd.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AddressUse {
    /// Does not bind the addresses, so that etcd can use them.
    Release,
    /// Binds the addresses so that etcd cannot, but accepts no connections.
    Hold,
    /// Serves clients on the addresses.
    Serve,
}

impl Gate {
    /// The error for a request that the current phase forbids. The engine does not use this variant
    /// otherwise, so the server can replace its text.
    pub const REJECTION: RequestError = RequestError::NotSupportedForLearner;

    /// Returns the gate with the given phase and the next attempt number.
    #[must_use]
    pub fn next(self, phase: Phase) -> Gate {
        Gate { phase, attempt: (self.attempt + 1) & ATTEMPT_MASK as u32 }
    }

    /// Whether applications may write.
    pub fn is_open(self) -> bool {
        self.phase == Phase::Open
    }

    /// How to use the addresses in this phase. `is_requested` is whether the current cutover attempt has
    /// requested them.
    pub fn address_use(self, is_requested: bool) -> AddressUse {
        match self.phase {
            Phase::Open => AddressUse::Serve,
            Phase::Shadow if !is_requested => AddressUse::Release,
            Phase::Shadow | Phase::Closed => AddressUse::Hold,
        }
    }

    /// Encodes the gate as an alarm. Raising the alarm sets the gate only if the current gate's `next`
    /// returns it. The response contains the resulting gate.
    pub fn to_alarm(self) -> Alarm {
        let low_bits = (self.phase as u64) << ATTEMPT_BITS | u64::from(self.attempt) & ATTEMPT_MASK;
        Alarm { kind: AlarmKind::Corrupt, member: MemberId(GATE_TAG << 32 | low_bits) }
    }

    /// Decodes a gate from an alarm. Returns `None` for a real alarm.
    pub fn of_alarm(Alarm { kind, member: MemberId(id) }: Alarm) -> Option<Gate> {
        let phase = Phase::of_number(id as u32 >> ATTEMPT_BITS)?;
        (kind == AlarmKind::Corrupt && id >> 32 == GATE_TAG)
            .then_some(Gate { phase, attempt: (id & ATTEMPT_MASK) as u32 })
    }

    /// The member ID of this attempt's *fence*: the CORRUPT alarm that blocks etcd's writes. `cluster` is the
    /// cluster that has the gate.
    pub fn fence(self, cluster: ClusterId) -> u64 {
        FENCE_TAG << 48 | (cluster.0 & FENCE_CLUSTER_MASK) << ATTEMPT_BITS | u64::from(self.attempt)
    }

    /// Whether `id` identifies the fence alarm of an earlier attempt by the same cluster. Only those alarms
    /// may be disarmed.
    pub fn supersedes_fence(self, cluster: ClusterId, id: u64) -> bool {
        (Gate::default().fence(cluster)..self.fence(cluster)).contains(&id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gate_encoding_is_stable() {
        for (phase, attempt, id) in [
            (Phase::Open, 2, 0xdecd_6a7e_0000_0002),
            (Phase::Shadow, 1, 0xdecd_6a7e_4000_0001),
            (Phase::Closed, 0x3fff_ffff, 0xdecd_6a7e_bfff_ffff),
        ] {
            let (gate, alarm) =
                (Gate { phase, attempt }, Alarm { kind: AlarmKind::Corrupt, member: MemberId(id) });
            assert_eq!((gate.to_alarm(), Gate::of_alarm(alarm)), (alarm, Some(gate)));
            assert_eq!(Gate::of_alarm(Alarm { kind: AlarmKind::NoSpace, ..alarm }), None);
        }
        for id in [0, 0xdecd_6a7e_c000_0000, u64::MAX] {
            assert_eq!(Gate::of_alarm(Alarm { kind: AlarmKind::Corrupt, member: MemberId(id) }), None);
        }
    }

    #[test]
    fn only_earlier_fences_of_the_same_cluster_are_superseded() {
        let ([first, second, third], own) =
            ([1, 2, 3].map(|attempt| Gate { phase: Phase::Shadow, attempt }), ClusterId(7));
        let fences = [first.fence(own), second.fence(own), third.fence(own), first.fence(ClusterId(6)), 1];
        assert_eq!(fences.map(|id| second.supersedes_fence(own, id)), [true, false, false, false, false]);
    }
}
