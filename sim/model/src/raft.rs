//! Raft, with one step for each call and its response. A candidate collects its votes and a leader commits in steps of their own,
//! so votes and acknowledgements can take effect long after their sender has forgotten them.
//!
//! As in raft-rs, a member goes by the membership that it has applied. Rejections are left out, because they only raise a term.

use crate::Cluster;
use crate::scenario::{Change, Loss};
use crate::state::{Damage, Entry, Node, Role, State, Victim, Violation};
use detcd_engine::raft::driver::witness_limit;
use detcd_engine::raft::{RaftMessage, proves_loss};

/// A step between the members at these places.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    Campaign(usize),
    Vote { candidate: usize, voter: usize },
    Propose { leader: usize, is_change: bool },
    Heartbeat { leader: usize, to: usize },
    Append { leader: usize, to: usize, is_degraded: bool },
    Commit(usize),
}

impl Cluster {
    pub(crate) fn raft_steps(&self, state: &State, mut add: impl FnMut(Step)) {
        for (place, node) in state.nodes.iter().enumerate().filter(|(_, node)| node.is_running()) {
            let can_reach = |other: &usize| {
                let peer = &state.nodes[*other];
                *other != place
                    && peer.is_running()
                    && peer.term <= node.term
                    && self.has_member(node, *other)
            };
            let peers = (0..self.ids.len()).filter(can_reach);
            match node.role {
                Role::Candidate(_) => {
                    peers.for_each(|voter| add(Step::Vote { candidate: place, voter }));
                }
                Role::Leader(_) => {
                    for to in peers {
                        // For any other member, an append does the same.
                        if to == self.scenario.victim && matches!(state.victim, Victim::Unaware(_)) {
                            add(Step::Heartbeat { leader: place, to });
                        }
                        add(Step::Append { leader: place, to, is_degraded: false });
                        if self.ids[to].is_witness() {
                            add(Step::Append { leader: place, to, is_degraded: true });
                        }
                    }
                    [false, true]
                        .into_iter()
                        .for_each(|is_change| add(Step::Propose { leader: place, is_change }));
                    add(Step::Commit(place));
                }
                _ => {}
            }
            // Two terms need two candidates, and the four other founders are alike.
            if self.scenario.founders < 5 || (1..=2).contains(&place) {
                add(Step::Campaign(place));
            }
        }
    }

    /// `None` if the step is not possible.
    pub(crate) fn take_raft_step(&self, state: &mut State, step: Step) -> Option<()> {
        match step {
            Step::Campaign(place) => self.campaign(state, place),
            Step::Vote { candidate, voter } => self.vote(state, candidate, voter),
            Step::Propose { leader, is_change: true } => {
                // A replacement begins with an application.
                let is_first = state.nodes[leader].log.changes_up_to(u8::MAX) == 0;
                (self.scenario.change != Change::Replace || !is_first).then_some(())?;
                self.propose_change(&mut state.nodes[leader])
            }
            Step::Propose { leader, is_change } => (state.entries < self.scenario.entries_max).then(|| {
                let leader = &mut state.nodes[leader];
                leader.log.push(Entry { term: leader.term, is_change });
                state.entries += 1;
            }),
            Step::Heartbeat { leader, to } => self.heartbeat(state, leader, to),
            Step::Append { leader, to, is_degraded } => self.append(state, leader, to, is_degraded),
            Step::Commit(leader) => self.commit(state, leader),
        }
    }

    /// Forgets what no later step can depend on, so that fewer states differ.
    pub(crate) fn normalize(&self, state: &mut State) {
        let is_source = self.scenario.loss == Loss::Corruption && state.victim != Victim::Recovered;
        let may_ask = |other: &Node, term| {
            other.term < term || other.term == term && matches!(other.role, Role::Candidate(_))
        };
        for place in 0..self.ids.len() {
            let Node { term, log, commit, .. } = state.nodes[place];
            let mut data_members = self.ids.iter().zip(&state.nodes).filter(|(id, _)| !id.is_witness());
            let is_settled =
                state.victim == Victim::Recovered && !data_members.any(|(_, other)| may_ask(other, term));
            let node = &mut state.nodes[place];
            node.vote = node
                .vote
                .filter(|_| !is_settled)
                .map(|vote| if place == self.scenario.victim { vote } else { 0 });
            match &mut node.role {
                Role::Leader(matched) => {
                    let is_needed = |other| other == self.scenario.victim || other == self.scenario.founders;
                    let others = matched.iter_mut().enumerate().filter(|(other, _)| !is_needed(*other));
                    others.for_each(|(_, index)| *index = if *index > commit { *index } else { 0 });
                }
                _ if is_source => {}
                _ => {
                    node.commit = (0..commit)
                        .find(|index| log.changes_up_to(*index) == log.changes_up_to(commit))
                        .unwrap_or(commit)
                }
            }
        }
    }

    /// Whether a member on an old image would break a promise in this term, or by any vote. No protocol detects that.
    fn is_undetectable(&self, state: &State, place: usize, term: Option<u8>) -> bool {
        let Victim::Unaware(forgotten) = state.victim else { return false };
        place == self.scenario.victim && term.is_none_or(|term| term < forgotten)
    }

    fn campaign(&self, state: &mut State, place: usize) -> Option<()> {
        let node = state.nodes[place];
        let may = node.term < self.scenario.terms_max && self.voters(&node) & 1 << place != 0;
        (may && !self.ids[place].is_witness() && !self.is_undetectable(state, place, None)).then(|| {
            let (role, vote) = (Role::Candidate(1 << place), Some(place as u8));
            state.nodes[place] = Node { role, term: node.term + 1, vote, ..node };
        })
    }

    fn vote(&self, state: &mut State, candidate: usize, voter: usize) -> Option<()> {
        let Node { role: Role::Candidate(votes), term, log, .. } = state.nodes[candidate] else {
            return None;
        };
        (!self.is_undetectable(state, voter, None)).then_some(())?;
        let node = &mut state.nodes[voter];
        if node.term < term {
            node.follow(term);
        }
        (node.vote.is_none() && log.end() >= node.log.end()).then_some(())?;
        node.vote = Some(candidate as u8);
        state.nodes[candidate].role = Role::Candidate(votes | 1 << voter);
        self.win(state, candidate);
        Some(())
    }

    /// `None` without a quorum.
    fn win(&self, state: &mut State, place: usize) -> Option<()> {
        let node = &mut state.nodes[place];
        let Role::Candidate(votes) = node.role else { return None };
        self.is_quorum(node, |voter| votes & 1 << voter != 0).then_some(())?;
        node.role = Role::Leader(Default::default());
        if state.led_terms & 1 << node.term != 0 {
            state.violation = Some(Violation::TwoLeaders);
        } else if node.term > state.commit_term && !node.log.starts_with(&state.committed) {
            state.violation = Some(Violation::CommittedEntryLost);
        }
        state.led_terms |= 1 << node.term;
        Some(())
    }

    /// A leader changes one member at a time, and only once it has committed an entry of its own term.
    pub(crate) fn propose_change(&self, leader: &mut Node) -> Option<()> {
        let applied = leader.log.changes_up_to(leader.commit);
        let may =
            leader.log.term_at(leader.commit) == leader.term && applied == leader.log.changes_up_to(u8::MAX);
        let Role::Leader(matched) = leader.role else { return None };
        // The last step of a replacement promotes a learner that has caught up.
        let is_promotion = self.scenario.change == Change::Replace && applied + 2 == self.memberships.len();
        let is_ready = !is_promotion || matched[self.scenario.founders] == leader.log.last_index;
        (may && is_ready && applied + 1 < self.memberships.len())
            .then(|| leader.log.push(Entry { term: leader.term, is_change: true }))
    }

    fn heartbeat(&self, state: &mut State, leader: usize, to: usize) -> Option<()> {
        let Node { role: Role::Leader(matched), term, commit, log, .. } = state.nodes[leader] else {
            return None;
        };
        (!self.is_undetectable(state, to, Some(term))).then_some(())?;
        let (node, commit) = (&mut state.nodes[to], commit.min(matched[to]));
        let message = RaftMessage {
            term: term.into(),
            commit: commit.into(),
            commit_term: log.term_at(commit).into(),
            ..RaftMessage::default()
        };
        if proves_loss(
            &message,
            node.term.into(),
            node.log.last_index.into(),
            node.log.term_at(commit).into(),
        ) {
            node.role = Role::Stopped;
            let is_unaware = matches!(state.victim, Victim::Unaware(_)) && to == self.scenario.victim;
            state.violation = (!is_unaware).then_some(Violation::CommittedEntryLost);
            state.victim = Victim::Damaged(Damage::LostEntries, None);
        } else {
            node.follow(term);
            node.commit = node.commit.max(commit.min(node.log.last_index));
            if !log.starts_with(&node.log.up_to(commit)) {
                state.violation = Some(Violation::CommittedEntryLost);
            }
        }
        Some(())
    }

    fn append(&self, state: &mut State, leader: usize, to: usize, is_degraded: bool) -> Option<()> {
        let Node { role: Role::Leader(mut matched), term, log, commit, .. } = state.nodes[leader] else {
            return None;
        };
        // A leader never sends again what was acknowledged.
        (!self.is_undetectable(state, to, Some(term)) && matched[to] <= state.nodes[to].log.last_index)
            .then_some(())?;
        let mut sent = log;
        if self.ids[to].is_witness() {
            sent = log.up_to(witness_limit(is_degraded, log.last_index.into(), commit.into()) as u8);
            state.violation = (!is_degraded && sent.last_index > commit).then_some(Violation::WitnessAhead);
        }
        let node = &mut state.nodes[to];
        node.follow(term);
        if !node.log.starts_with(&sent) {
            node.log = sent;
        }
        node.commit = node.commit.max(commit.min(sent.last_index));
        matched[to] = matched[to].max(sent.last_index);
        state.nodes[leader].role = Role::Leader(matched);
        let has_caught_up = to == self.scenario.victim && sent.end().0 == term;
        if has_caught_up && matches!(state.victim, Victim::Unaware(forgotten) if forgotten < term) {
            state.victim = Victim::Recovered;
        }
        Some(())
    }

    fn commit(&self, state: &mut State, leader: usize) -> Option<()> {
        let node = &mut state.nodes[leader];
        let Role::Leader(matched) = node.role else { return None };
        let is_held = |index: &u8| self.is_quorum(node, |voter| voter == leader || matched[voter] >= *index);
        let mut own =
            (node.commit + 1..=node.log.last_index).filter(|index| node.log.term_at(*index) == node.term);
        node.commit = own.rfind(is_held)?;
        let committed = node.log.up_to(node.commit);
        if committed.last_index > state.committed.last_index && committed.starts_with(&state.committed) {
            (state.committed, state.commit_term) = (committed, node.term);
        } else if !state.committed.starts_with(&committed) {
            state.violation = Some(Violation::CommittedEntryLost);
        }
        if !self.has_member(node, leader) {
            node.role = Role::Follower;
        }
        Some(())
    }
}
