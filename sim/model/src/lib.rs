//! Checks the witness, rejoin and no-vote rules together, in every state of a small cluster (docs/simulation.md#the-exhaustive-model).
//!
//! Raft itself is abstract (`raft`). What a witness gets, what proves a loss, and how a member starts, is repaired or rejoins
//! (`victim`) is decided by the engine's own functions.

mod raft;
mod scenario;
mod state;
mod victim;

use detcd_engine::ids::MemberId;
use scenario::{Change, Membership, Scenario};
use state::{Node, Role, State, Victim};
use stateright::{Checker, HasDiscoveries, Model, Property};
use std::fmt::Write;

const SAFE: &str = "no invariant is violated";
const RECOVERS: &str = "the victim returns, and the membership change is committed";

struct Cluster {
    scenario: Scenario,
    /// By place.
    ids: Vec<MemberId>,
    /// By the number of changes that are applied.
    memberships: Vec<Membership>,
    /// Likewise: the places of all members and of the voters, as bits.
    places: Vec<(u8, u8)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    Raft(raft::Step),
    Victim(victim::Step),
}

impl Cluster {
    fn new(scenario: Scenario) -> Cluster {
        let (ids, memberships) = scenario.expand();
        let bits = |membership: &Membership, with_learners: bool| {
            let has =
                |id| membership.members.get(id).is_some_and(|member| with_learners || !member.is_learner);
            ids.iter().enumerate().filter(|(_, id)| has(*id)).fold(0, |bits, (place, _)| bits | 1 << place)
        };
        let places = memberships.iter().map(|it| (bits(it, true), bits(it, false))).collect();
        Cluster { scenario, ids, memberships, places }
    }

    fn place_of(&self, id: MemberId) -> Option<usize> {
        self.ids.iter().position(|known| *known == id)
    }

    fn membership(&self, node: &Node) -> &Membership {
        &self.memberships[node.log.changes_up_to(node.commit)]
    }

    fn has_member(&self, node: &Node, place: usize) -> bool {
        self.places[node.log.changes_up_to(node.commit)].0 & 1 << place != 0
    }

    fn voters(&self, node: &Node) -> u8 {
        self.places[node.log.changes_up_to(node.commit)].1
    }

    fn is_quorum(&self, node: &Node, agrees: impl Fn(usize) -> bool) -> bool {
        let voters = self.voters(node);
        let count = (0..self.ids.len()).filter(|place| voters & 1 << place != 0 && agrees(*place)).count();
        2 * count > voters.count_ones() as usize
    }
}

impl Model for Cluster {
    type State = State;
    type Action = Step;

    fn init_states(&self) -> Vec<State> {
        let mut state = State::default();
        // An added voter runs from the beginning, but nobody sends to it until it is a member.
        let running = self.scenario.founders + usize::from(self.scenario.change == Change::AddVoter);
        state.nodes[..running].iter_mut().for_each(|node| node.role = Role::Follower);
        vec![state]
    }

    fn actions(&self, state: &State, steps: &mut Vec<Step>) {
        self.raft_steps(state, |step| steps.push(Step::Raft(step)));
        self.victim_steps(state, |step| steps.push(Step::Victim(step)));
    }

    fn next_state(&self, last: &State, step: Step) -> Option<State> {
        let mut state = *last;
        match step {
            Step::Raft(step) => self.take_raft_step(&mut state, step)?,
            Step::Victim(step) => self.take_victim_step(&mut state, step)?,
        }
        self.normalize(&mut state);
        (state != *last).then_some(state)
    }

    fn properties(&self) -> Vec<Property<Cluster>> {
        vec![
            Property::always(SAFE, |_, state: &State| state.violation.is_none()),
            Property::sometimes(RECOVERS, |cluster: &Cluster, state: &State| {
                state.victim == Victim::Recovered
                    && state.committed.changes_up_to(u8::MAX) + 1 == cluster.memberships.len()
            }),
        ]
    }
}

/// Explores every scenario within these bounds, and reports each with its number of states.
///
/// # Errors
/// The steps that violate an invariant, or a scenario in which the victim never returns.
pub fn check(terms_max: u8, entries_max: u8, mut report: impl FnMut(String)) -> Result<(), String> {
    for scenario in Scenario::all(terms_max, entries_max) {
        let threads = std::thread::available_parallelism().map_or(1, usize::from);
        let checker =
            Cluster::new(scenario).checker().threads(threads).finish_when(HasDiscoveries::AnyFailures);
        let checker = checker.spawn_bfs().join();
        let replay = format!("replay: cargo run --release -p detcd-model -- {terms_max} {entries_max}");
        if let Some(path) = checker.discovery(SAFE) {
            let mut text = format!("invariant violated in {scenario:?}\n");
            let last = *path.last_state();
            path.into_actions()
                .iter()
                .for_each(|step| writeln!(text, "  {step:?}").expect("a string takes all"));
            return Err(format!("{text}{last:#?}\n{replay}"));
        }
        checker
            .discovery(RECOVERS)
            .ok_or_else(|| format!("in no state of {scenario:?} {RECOVERS}\n{replay}"))?;
        report(format!("{:>9} states of {scenario:?}", checker.unique_state_count()));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    #[test]
    fn invariants_hold_in_one_term() {
        if let Err(violation) = super::check(1, 1, drop) {
            panic!("{violation}");
        }
    }
}
