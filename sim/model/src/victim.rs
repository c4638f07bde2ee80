//! The loss of a disk, and the way back. Every decision here is the engine's.

use crate::Cluster;
use crate::scenario::{Loss, urls};
use crate::state::{Damage, MEMBERS_MAX, Node, Role, State, Status, Victim, Violation};
use detcd_engine::cluster::recovery::{self, Remains, Report};
use detcd_engine::cluster::rejoin::{self, Placement};
use detcd_engine::cluster::start::{self, Defect, Directory, Flags, Peer, Repair, Start};
use detcd_engine::ids::MemberId;
use detcd_engine::raft::HardState;

type Statuses = [Option<Status>; MEMBERS_MAX];

/// A step of the victim.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    RollBack {
        term: u8,
        last_index: u8,
    },
    Corrupt(Damage),
    Wipe,
    /// It starts, and these places respond, as bits.
    Start(u8),
    Fetch,
    /// To the leader at this place, which a member that is asked waits for.
    Apply(usize),
    /// A new process applies.
    Restart,
}

impl Cluster {
    pub(crate) fn victim_steps(&self, state: &State, mut add: impl FnMut(Step)) {
        let Node { term, log, .. } = state.nodes[self.scenario.victim];
        match (state.victim, self.scenario.loss) {
            (Victim::Intact, Loss::OldImage) => {
                for last_index in 0..=log.last_index {
                    (log.term_at(last_index)..=term)
                        .for_each(|term| add(Step::RollBack { term, last_index }));
                }
            }
            (Victim::Intact, Loss::Corruption) if self.scenario.founders == 5 => {
                add(Step::Corrupt(Damage::Everything))
            }
            (Victim::Intact, Loss::Corruption) => {
                [Damage::State, Damage::Entries, Damage::Everything]
                    .into_iter()
                    .for_each(|it| add(Step::Corrupt(it)));
            }
            (Victim::Intact, Loss::Disk) => add(Step::Wipe),
            (Victim::Damaged(_, None), _) => {
                let running = (0..self.ids.len()).filter(|place| state.nodes[*place].is_running());
                let running = running.fold(0, |bits, place| bits | 1 << place);
                (0..=running).filter(|some| some & !running == 0).for_each(|some| add(Step::Start(some)));
            }
            (Victim::Damaged(_, Some(_)), _) => add(Step::Fetch),
            (Victim::Applying(_), _) => {
                (0..self.ids.len()).for_each(|leader| add(Step::Apply(leader)));
                add(Step::Restart);
            }
            (Victim::Unaware(_) | Victim::Recovered, _) => {}
        }
    }

    /// `None` if the step is not possible.
    pub(crate) fn take_victim_step(&self, state: &mut State, step: Step) -> Option<()> {
        let node = &mut state.nodes[self.scenario.victim];
        match (step, state.victim) {
            (Step::RollBack { term, last_index }, _) => {
                state.victim = Victim::Unaware(node.term);
                let (log, commit) = (node.log.up_to(last_index), node.commit.min(last_index));
                *node = Node { role: Role::Follower, term, vote: None, log, commit };
            }
            (Step::Corrupt(damage), _) => {
                let kept = match damage {
                    Damage::Entries => Node { term: node.term, vote: node.vote, ..Node::default() },
                    Damage::Everything => Node::default(),
                    _ => *node,
                };
                (*node, state.victim) = (Node { role: Role::Stopped, ..kept }, Victim::Damaged(damage, None));
            }
            (Step::Wipe, _) => {
                *node = Node::default();
                state.violation = (self.start_empty(state)? != Start::Apply).then_some(Violation::IdReused);
                state.victim = Victim::Applying(None);
            }
            (Step::Restart, _) => state.victim = Victim::Applying(None),
            (Step::Start(responding), Victim::Damaged(damage, _)) => {
                self.start_damaged(state, damage, responding)?
            }
            (Step::Fetch, Victim::Damaged(damage, Some(statuses))) => self.fetch(state, damage, &statuses)?,
            (Step::Apply(leader), Victim::Applying(named)) => self.apply(state, leader, named)?,
            _ => unreachable!("{step:?} in {state:?}"),
        }
        Some(())
    }

    fn start_empty(&self, state: &State) -> Option<Start> {
        let founds = Some((self.memberships[0].cluster(), self.ids[self.scenario.victim]));
        let flags = Flags { founds, is_strict: true, rejoins: true, ..Flags::default() };
        let peer =
            |node| Peer::Runs { cluster: self.membership(node).cluster(), has_data: true, listed_as: None };
        let peers = Vec::from_iter(state.nodes.iter().filter(|node| node.is_running()).map(peer));
        start::decide(&flags, Directory::Empty, &peers)
    }

    /// What the victim goes by in its repair. `None` if it resumes without one.
    fn remains(&self, node: &Node, damage: Damage) -> Option<Remains> {
        let defect = (damage == Damage::LostEntries).then_some(Defect::LostEntries);
        let directory = Directory::Read { is_corrupt: defect.is_none(), defect };
        let Some(Start::Repair(needed)) = start::decide(&Flags::default(), directory, &[]) else {
            return None;
        };
        let vote = node.vote.map_or(MemberId(0), |place| self.ids[usize::from(place)]);
        let hard_state = Some(HardState { term: node.term.into(), vote, commit: node.commit.into() });
        Some(match damage {
            _ if needed == Repair::Log => Remains::default(),
            Damage::Everything => Remains::default(),
            Damage::Entries => Remains { hard_state, base_index: None },
            Damage::State | Damage::LostEntries => {
                Remains { hard_state, base_index: Some(node.commit.into()) }
            }
        })
    }

    fn start_damaged(&self, state: &mut State, damage: Damage, responding: u8) -> Option<()> {
        let me = self.scenario.victim;
        let Some(remains) = self.remains(&state.nodes[me], damage) else {
            (state.nodes[me].role, state.victim) = (Role::Follower, Victim::Recovered);
            return Some(());
        };
        let statuses = std::array::from_fn(|place| {
            let node = &state.nodes[place];
            let status = Status { term: node.term, is_leader: node.is_leader(), commit: node.commit };
            (responding & 1 << place != 0).then_some(status)
        });
        recovery::plan(self.ids[me], remains, &self.reports(state, &statuses), &[]).ok()?;
        state.victim = Victim::Damaged(damage, Some(statuses));
        Some(())
    }

    fn reports(&self, state: &State, statuses: &Statuses) -> Vec<Report> {
        let report = |(member, status): (&MemberId, &Option<Status>)| {
            let Status { term, is_leader, commit } = (*status)?;
            let members =
                self.memberships[state.committed.changes_up_to(commit)].members.values().cloned().collect();
            Some(Report {
                member: *member,
                term: term.into(),
                is_leader,
                applied_index: commit.into(),
                members,
            })
        };
        self.ids.iter().zip(statuses).filter_map(report).collect()
    }

    fn fetch(&self, state: &mut State, damage: Damage, statuses: &Statuses) -> Option<()> {
        let (me, reports) = (self.scenario.victim, self.reports(state, statuses));
        let remains = self.remains(&state.nodes[me], damage)?;
        let plan = recovery::plan(self.ids[me], remains, &reports, &[]).ok()?;
        let source = self.place_of(plan.source.id)?;
        let Node { log, commit, .. } = state.nodes[source];
        match plan.index_min {
            Some(index) => u64::from(commit) >= index,
            None => self.is_confirmed(state, source) && commit == log.last_index,
        }
        .then_some(())?;
        let (own, fetched) = (state.nodes[me].log, log.up_to(commit));
        let log = if remains.base_index.is_some() && own.starts_with(&fetched) { own } else { fetched };
        let HardState { term, vote, commit } = plan.hard_state(commit.into(), fetched.end().0.into());
        let (vote, commit) =
            (self.place_of(vote).map(|place| place as u8), (commit as u8).min(log.last_index));
        state.nodes[me] = Node { role: Role::Follower, term: term as u8, vote, log, commit };
        state.victim = Victim::Recovered;
        Some(())
    }

    /// Whether a linearizable read succeeds on this leader.
    fn is_confirmed(&self, state: &State, leader: usize) -> bool {
        let node = &state.nodes[leader];
        let follows =
            |voter: usize| (state.nodes[voter].role, state.nodes[voter].term) == (Role::Follower, node.term);
        node.is_leader()
            && node.log.term_at(node.commit) == node.term
            && self.is_quorum(node, |voter| voter == leader || follows(voter))
    }

    fn apply(&self, state: &mut State, leader: usize, named: Option<u8>) -> Option<()> {
        self.is_confirmed(state, leader).then_some(())?;
        let named = named.map_or(MemberId(0), |place| self.ids[usize::from(place)]);
        let cluster = self.membership(&state.nodes[leader]).replacements();
        match rejoin::decide(cluster, &urls(self.scenario.victim), named) {
            Placement::Name(found) => state.victim = Victim::Applying(Some(self.place_of(found.id)? as u8)),
            // The replacement of an unused successor would be a second membership change.
            Placement::Replace(found) if self.place_of(found.id) == Some(self.scenario.victim) => {
                self.propose_change(&mut state.nodes[leader])?;
            }
            Placement::Grant(found) => {
                let place = self.place_of(found.id)?;
                state.violation = (place < self.scenario.founders).then_some(Violation::IdReused);
                (state.nodes[place].role, state.victim) = (Role::Follower, Victim::Recovered);
            }
            Placement::Replace(_) | Placement::Premature | Placement::Unregistered => return None,
        }
        Some(())
    }
}
