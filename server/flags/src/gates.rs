//! `--feature-gates`: what can be switched on and off by a name of its own, and what becomes of each here.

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
const LEASES: &str = "remaining times of leases are always recorded, and survive a restart";

/// All of them, by name.
pub(crate) const GATES: [Gate; 11] = [
    works(ALL_ALPHA, "ALPHA", "Switch all gates that are alpha, but for those that are named"),
    works(ALL_BETA, "BETA", "Switch all gates that are beta, but for those that are named"),
    means_nothing(
        "CompactHashCheck",
        "ALPHA",
        false,
        "Compare members' hashes after compactions",
        "members compare the hashes of their states at every 64th entry",
    ),
    means_nothing(
        "FastLeaseKeepAlive",
        "BETA",
        true,
        "Renew leases without waiting for what is being applied",
        "the leader renews a lease without writing anything, and waits for nothing else",
    ),
    means_nothing(
        "InitialCorruptCheck",
        "ALPHA",
        false,
        "Look for damage before serving",
        "every start verifies the checksums of all that it reads, and members compare their states as they go on",
    ),
    means_nothing("LeaseCheckpoint", "ALPHA", false, "Record the remaining times of leases", LEASES),
    means_nothing("LeaseCheckpointPersist", "ALPHA", false, "Keep those records over a restart", LEASES),
    means_nothing(
        "PriorityRequest",
        "ALPHA",
        false,
        "Take requests to revoke leases where others are refused",
        "leases that run out end under any load, and any request is taken until 100,000 wait",
    ),
    works(
        SET_MEMBER_LOCAL_ADDR,
        "ALPHA",
        "Call members from the first address of --initial-advertise-peer-urls that is not this machine's alone",
    ),
    means_nothing(
        "StopGRPCServiceOnDefrag",
        "ALPHA",
        false,
        "Serve nobody while defragmenting",
        "nothing is ever defragmented",
    ),
    means_nothing(
        "TxnModeWriteWithSharedBuffer",
        "BETA",
        true,
        "Share a buffer between writing transactions and reads",
        "reads of a transaction see the state itself",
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
            return Err(format!("invalid value of {name}={value}, true or false was expected"));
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
