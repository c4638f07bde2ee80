//! The parameters of a run, drawn from its seed: the cluster, its settings, the workload and the fault rates.
//! Each concern draws from its own stream.

mod knobs;
mod sizes;

pub use knobs::Knobs;
pub use sizes::SizeGroup;

use crate::disk::DiskProfile;
use crate::network::NetworkProfile;
use crate::plan::{Plan, Rates};
use crate::random::Seed;
use crate::served::{Served, Tier};
use crate::workload::Load;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// All parameters of a run that are drawn before it starts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Swarm {
    /// The seed that the parameters were drawn from.
    pub seed: Seed,
    /// The number of members: 1, 3 or 5.
    pub members: usize,
    /// The engine's limits and intervals, the same for all members; identities are filled in for each.
    pub knobs: Knobs,
    /// Per-member overrides of `knobs`, either one for each member or none. The election settings are always
    /// the same for all.
    pub uneven: Vec<Knobs>,
    /// Each member's initial clock rate, in microseconds per true second. Unlisted members have an exact
    /// clock (one million).
    pub clocks: Vec<u32>,
    /// The duration of a main loop iteration that has more work pending.
    #[serde(default)]
    pub busy_turn_us: u64,
    /// The interval between scrubs of memory and files; 0 for never.
    #[serde(default)]
    pub scrub_interval_ms: u64,
    /// `--pre-vote=false`.
    #[serde(default)]
    pub skips_pre_votes: bool,
    /// The last of at least three members is a witness.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub witness: bool,
    /// `--auto-rejoin`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub rejoins: bool,
    /// `--compact-on-pressure`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub compacts_on_pressure: bool,
    /// Whether the delay before a NOSPACE alarm is cleared automatically is short enough to elapse during a
    /// run.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub clears_alarms_soon: bool,
    /// An operator raises and disarms the CORRUPT alarm.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub raises_alarms: bool,
    /// Each member's `--leader-priority`; 0 for those that are not listed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub priorities: Vec<u64>,
    /// Until the faults end, this data member ignores the messages that commit bfecb36e does not support:
    /// health messages and repair calls.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub older_peer: Option<usize>,
    /// The engine's constants that are small in this run. All others have their shipped values.
    #[serde(default = "SizeGroup::original")]
    pub small_sizes: Vec<SizeGroup>,
    /// The network.
    pub network: NetworkProfile,
    /// The disks.
    pub disk: DiskProfile,
    /// The workload.
    pub load: Load,
    /// The number of faults of each class, from which the plan was drawn.
    pub rates: Rates,
    /// The faults.
    pub plan: Plan,
    /// Whether members serve gRPC.
    #[serde(default)]
    pub tier: Tier,
}

/// Lets a `&Swarm` be passed to the functions that also accept the released `Swarm` type.
impl From<&Swarm> for Swarm {
    fn from(swarm: &Swarm) -> Swarm {
        swarm.clone()
    }
}

impl Swarm {
    /// Draws the parameters from `seed`.
    pub fn draw(seed: Seed) -> Swarm {
        Swarm::draw_in(seed, Tier::is_served(seed))
    }

    /// Like `draw`, but `is_served` decides whether members serve gRPC.
    pub(crate) fn draw_in(seed: Seed, is_served: bool) -> Swarm {
        let mut stream = seed.stream("swarm/members");
        let members = stream.pick(&[1, 3, 3, 3, 3, 5]);
        let rates = Rates::draw(seed);
        let mut knobs = Knobs::draw(&mut seed.stream("swarm/knobs"));
        let witness = members >= 3 && seed.stream("swarm/witness").happens(180_000);
        let (mut load, plan) = (Load::draw(seed), Plan::draw(seed, members, &rates));
        let mut uneven = uneven(seed, members, &knobs);
        if let Some(quota_bytes) = scarce_space(seed) {
            knobs.quota_bytes = quota_bytes;
            uneven.iter_mut().for_each(|knobs| knobs.quota_bytes = quota_bytes);
            load.make_space();
        }
        enlarge(seed, &mut load);
        let mut tier = Tier::Members;
        if is_served {
            load.add_service_clients(seed);
            tier = Tier::Server(Served::draw(seed, members, load.clients.len(), plan.ends_ms));
        }
        let mut small_sizes = SizeGroup::draw(seed);
        // This group corresponds to a flag, so it also occurs with the shipped constants.
        if seed.stream("swarm/catch-up").happens(600_000) {
            small_sizes.push(SizeGroup::CatchUpEntries);
        }
        // Keep this group rare, because the leader then evaluates the compares and few are left for apply.
        if !small_sizes.is_empty() && seed.stream("swarm/compares").happens(150_000) {
            small_sizes.push(SizeGroup::Compares);
        }
        Swarm {
            seed,
            members,
            knobs,
            uneven,
            clocks: clocks(seed, members),
            busy_turn_us: busy_turn_us(seed),
            skips_pre_votes: seed.stream("swarm/pre-votes").happens(125_000),
            scrub_interval_ms: seed.stream("swarm/scrub").pick(&[0, 0, 700, 4000]),
            witness,
            rejoins: seed.stream("swarm/rejoins").happens(400_000),
            compacts_on_pressure: seed.stream("swarm/pressure").happens(400_000),
            clears_alarms_soon: seed.stream("swarm/alarms").happens(500_000),
            raises_alarms: seed.stream("swarm/corrupt alarms").happens(80_000),
            priorities: priorities(seed, members),
            older_peer: older_peer(seed, members),
            small_sizes,
            network: NetworkProfile::draw(seed, members),
            disk: DiskProfile::draw(seed),
            tier,
            load,
            plan,
            rates,
        }
    }

    pub(crate) fn has_witness(&self) -> bool {
        self.witness && self.members >= 3
    }

    /// Whether one member's value files are corrupted repeatedly during the fault phase.
    pub(crate) fn has_value_rot(&self) -> bool {
        self.seed.stream("value rot").happens(120_000) && self.members >= 3
    }

    /// Returns a member's settings, including its overrides.
    pub fn knobs_of(&self, place: usize) -> Knobs {
        self.uneven.get(place).copied().unwrap_or(self.knobs)
    }

    /// Whether members have a `--snapshot-catchup-entries`.
    pub(crate) fn limits_catch_up(&self) -> bool {
        self.small_sizes.contains(&SizeGroup::CatchUpEntries)
    }

    /// `--memory-budget-bytes`. If clients free space, it is so small that the index outgrows it and large
    /// reads are rejected. Otherwise it only sizes the buffers and the cache.
    pub(crate) fn memory_budget_bytes(&self) -> Option<u64> {
        let kibibytes = if self.load.frees_space { [6, 24, 192] } else { [8 * 1024, 16 * 1024, 256 * 1024] };
        let budget_bytes = 1024 * self.seed.stream("swarm/memory").pick(&kibibytes);
        self.small_sizes.contains(&SizeGroup::Memory).then_some(budget_bytes)
    }

    /// Returns the name and value of every setting, except the seed and the plan.
    pub fn table(&self) -> Vec<(String, String)> {
        let mut whole = serde_json::to_value(self).expect("plain data");
        let fields = whole.as_object_mut().expect("a struct");
        for not_a_knob in ["seed", "plan"] {
            fields.remove(not_a_knob);
        }
        let mut rows = Vec::new();
        flatten("", &whole, &mut rows);
        rows
    }
}

/// Appends a row for each field of nested objects, named by its path. A list is a single row.
fn flatten(path: &str, value: &Value, rows: &mut Vec<(String, String)>) {
    match value {
        Value::Object(fields) if !fields.is_empty() => {
            for (name, value) in fields {
                let dot = if path.is_empty() { "" } else { "." };
                flatten(&format!("{path}{dot}{name}"), value, rows);
            }
        }
        other => rows.push((path.to_owned(), other.to_string())),
    }
}

/// Draws per-member settings. In a quarter of the runs, each member has its own limits, as if it had
/// different flags.
fn uneven(seed: Seed, members: usize, common: &Knobs) -> Vec<Knobs> {
    let mut stream = seed.stream("swarm/uneven");
    if !stream.happens(250_000) {
        return Vec::new();
    }
    (0..members).map(|_| Knobs::draw(&mut stream).with_elections_of(common)).collect()
}

fn priorities(seed: Seed, members: usize) -> Vec<u64> {
    let mut stream = seed.stream("swarm/priorities");
    let count = if stream.happens(150_000) { members } else { 0 };
    (0..count).map(|_| stream.within(0..3)).collect()
}

fn older_peer(seed: Seed, members: usize) -> Option<usize> {
    let mut stream = seed.stream("swarm/older peer");
    (members > 1 && stream.happens(120_000)).then(|| stream.index(members))
}

/// Enlarges the workload in some runs: enough keys to split nodes of the shipped size, or values that span
/// disk blocks and chunks.
fn enlarge(seed: Seed, load: &mut Load) {
    let mut stream = seed.stream("swarm/large data");
    if stream.happens(100_000) {
        (load.keys, load.skew) = (stream.pick(&[40, 400]), 0);
    } else if stream.happens(60_000) && !load.frees_space {
        // A higher rate would overload the slower links.
        (load.value_bytes_max, load.think_ms) = (stream.pick(&[10_000, 70_000]), 100);
    }
}

/// Draws a small quota for one run in sixteen. The store then repeatedly exceeds it, and clients compact and
/// disarm the alarm.
fn scarce_space(seed: Seed) -> Option<u64> {
    let mut stream = seed.stream("swarm/space");
    let is_scarce = stream.happens(60_000);
    is_scarce.then(|| stream.pick(&[4 * 1024, 16 * 1024, 64 * 1024]))
}

/// Draws the duration of a busy main loop iteration. It is nonzero in one run of eight, which makes sweeps
/// and long queues slow.
fn busy_turn_us(seed: Seed) -> u64 {
    let mut stream = seed.stream("swarm/busy turns");
    let are_slow = stream.happens(125_000);
    if are_slow { stream.pick(&[300, 2000]) } else { 0 }
}

/// Draws the clock rates. In a quarter of the runs, every clock drifts by up to 2 %, as with a bad crystal.
/// Faults change the rate by more.
fn clocks(seed: Seed, members: usize) -> Vec<u32> {
    let mut stream = seed.stream("swarm/clocks");
    if !stream.happens(250_000) {
        return Vec::new();
    }
    let rate = |_| u32::try_from(stream.within(980_000..1_020_001)).expect("about a million");
    (0..members).map(rate).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::{BTreeMap, BTreeSet};

    #[test]
    fn at_least_fifty_knobs_vary() {
        let mut seen: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
        for seed in 0..300 {
            for (name, value) in Swarm::draw(Seed(seed)).table() {
                // Count the settings per frame kind, and the rates per fault class, as one knob each.
                let name = name.split('.').take_while(|part| *part != "kinds" && *part != "rates");
                seen.entry(name.collect::<Vec<_>>().join(".")).or_default().insert(value);
            }
        }
        let turned: Vec<&String> =
            seen.iter().filter(|(_, values)| values.len() > 1).map(|(name, _)| name).collect();
        assert!(turned.len() >= 50, "{}: {turned:?}", turned.len());
    }

    #[test]
    fn uneven_members_share_election_timeout() {
        let differ = (0..100).map(|seed| Swarm::draw(Seed(seed))).find(|swarm| !swarm.uneven.is_empty());
        let swarm = differ.expect("one in four");
        for place in 0..swarm.members {
            assert_eq!(swarm.knobs_of(place).election_timeout(), swarm.knobs.election_timeout());
        }
    }
}
