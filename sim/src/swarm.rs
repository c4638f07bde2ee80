//! Everything that a run varies, drawn from its seed.

use crate::disk::DiskProfile;
use crate::network::NetworkProfile;
use crate::plan::{Plan, Rates};
use crate::random::Seed;
use crate::served::Tier;
use crate::workload::Load;
use sim_core::swarm as full;

pub use full::{Knobs, SizeGroup};

subset! {
    #[derive(Clone, Debug, PartialEq, Eq)]
    struct Swarm {
        seed: Seed, members: usize, knobs: Knobs, uneven: Vec<Knobs>, clocks: Vec<u32>, busy_turn_us: u64, scrub_interval_ms: u64,
        skips_pre_votes: bool, witness: bool, rejoins: bool, small_sizes: Vec<SizeGroup>, network: NetworkProfile, disk: DiskProfile,
        load: Load, tier: Tier,
    }
    nested { rates: Rates, plan: Plan } omitted { raises_alarms, compacts_on_pressure, clears_alarms_soon, priorities, older_peer }
}
serde_as_full!(Swarm);
delegate! { Swarm:
    fn knobs_of(&self, place: usize) -> Knobs;
    fn table(&self) -> Vec<(String, String)>;
}

impl Swarm {
    pub fn draw(seed: Seed) -> Swarm {
        Swarm::narrow(full::Swarm::draw(seed))
    }
}
