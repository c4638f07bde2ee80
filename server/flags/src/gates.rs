//! The gates of `--feature-gates` and their status in detcd.

use super::go_syntax;
use super::table::Kind;
use std::collections::BTreeMap;

/// One gate of etcd 3.7.
#[derive(Debug)]
pub(crate) struct Gate {
    pub name: &'static str,
    /// `ALPHA` or `BETA`: which of `AllAlpha` and `AllBeta` switches it.
    pub stage: &'static str,
    pub default: bool,
    pub meaning: &'static str,
    pub kind: Kind,
}

/// A gate as it is set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GateState {
    pub name: &'static str,
    pub stage: &'static str,
    pub is_on: bool,
}

pub(super) const SET_MEMBER_LOCAL_ADDR: &str = "SetMemberLocalAddr";
const ALL_ALPHA: &str = "AllAlpha";
const ALL_BETA: &str = "AllBeta";
const LEASES: &str = "remaining lease TTLs are always checkpointed and survive a restart";

/// All of them, by name.
pub(crate) const GATES: [Gate; 11] = [
    works(ALL_ALPHA, "ALPHA", "Set every alpha gate that is not set explicitly"),
    works(ALL_BETA, "BETA", "Set every beta gate that is not set explicitly"),
    means_nothing(
        "CompactHashCheck",
        "ALPHA",
        false,
        "Compare hashes between members after a compaction",
        "members compare state hashes continuously",
    ),
    means_nothing(
        "FastLeaseKeepAlive",
        "BETA",
        true,
        "Renew leases without waiting for pending entries to be applied",
        "a renewal always waits for a quorum to confirm the leader, and writes a log entry only to clear \
         a checkpointed TTL",
    ),
    means_nothing(
        "InitialCorruptCheck",
        "ALPHA",
        false,
        "Check for corruption before serving clients",
        "startup always verifies the checksums of the data it reads, and members compare state hashes \
         continuously",
    ),
    means_nothing("LeaseCheckpoint", "ALPHA", false, "Checkpoint remaining lease TTLs", LEASES),
    means_nothing("LeaseCheckpointPersist", "ALPHA", false, "Keep lease checkpoints across restarts", LEASES),
    means_nothing(
        "PriorityRequest",
        "ALPHA",
        false,
        "Accept lease revocations while other requests are rejected for overload",
        "leases expire under any load, and all requests are accepted until 100,000 are pending",
    ),
    works(
        SET_MEMBER_LOCAL_ADDR,
        "ALPHA",
        "Connect to peers from the first IP address in --initial-advertise-peer-urls that is not loopback \
         or unspecified",
    ),
    means_nothing(
        "StopGRPCServiceOnDefrag",
        "ALPHA",
        false,
        "Stop serving clients during defragmentation",
        "detcd never defragments",
    ),
    means_nothing(
        "TxnModeWriteWithSharedBuffer",
        "BETA",
        true,
        "Share the read buffer with write transactions",
        "detcd has no bbolt read buffer for transactions to copy or share",
    ),
];

const fn works(name: &'static str, stage: &'static str, meaning: &'static str) -> Gate {
    Gate { name, stage, default: false, meaning, kind: Kind::Works }
}

const fn means_nothing(
    name: &'static str,
    stage: &'static str,
    default: bool,
    meaning: &'static str,
    why: &'static str,
) -> Gate {
    Gate { name, stage, default, meaning, kind: Kind::MeansNothing(why) }
}

/// What a text sets, gate by gate; the later of two wins. The error is etcd's.
pub(super) fn parse(text: &str) -> Result<BTreeMap<&'static str, bool>, String> {
    let mut set = BTreeMap::new();
    for part in text.split(',').map(str::trim).filter(|part| !part.is_empty()) {
        let Some((name, value)) = part.split_once('=') else {
            return Err(format!("missing bool value for {part}"));
        };
        let (name, value) = (name.trim(), value.trim());
        let Some(on) = go_syntax::boolean(value) else {
            return Err(format!("invalid value of {name}={value}, expected true or false"));
        };
        let Some(found) = GATES.iter().find(|gate| gate.name == name) else {
            return Err(format!("unrecognized feature gate: {name}"));
        };
        set.insert(found.name, on);
    }
    for (all, stage) in [(ALL_ALPHA, "ALPHA"), (ALL_BETA, "BETA")] {
        let Some(&on) = set.get(all) else { continue };
        for gate in GATES.iter().filter(|gate| gate.stage == stage) {
            set.entry(gate.name).or_insert(on);
        }
    }
    Ok(set)
}

/// All gates, by what is said of each.
pub(super) fn states(is_on: impl Fn(&Gate) -> bool) -> Vec<GateState> {
    GATES.iter().map(|gate| GateState { name: gate.name, stage: gate.stage, is_on: is_on(gate) }).collect()
}

/// The gate of this name.
pub(super) fn find(name: &str) -> &'static Gate {
    GATES.iter().find(|gate| gate.name == name).expect("a gate of GATES")
}
