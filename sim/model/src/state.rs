//! A state of the model. It is small and `Copy`, because a search visits millions.

use std::fmt;

pub(crate) const MEMBERS_MAX: usize = 5;
const LOG_MAX: usize = 7;

#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
pub(crate) struct Entry {
    pub(crate) term: u8,
    /// It is the next step of the membership change.
    pub(crate) is_change: bool,
}

/// Indexes count from 1. Unused places are zero, so that equal logs have equal hashes.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
pub(crate) struct Log {
    entries: [Entry; LOG_MAX],
    pub(crate) last_index: u8,
}

impl Log {
    fn entries(&self) -> &[Entry] {
        &self.entries[..self.last_index.into()]
    }

    pub(crate) fn push(&mut self, entry: Entry) {
        self.entries[usize::from(self.last_index)] = entry;
        self.last_index += 1;
    }

    pub(crate) fn up_to(&self, index: u8) -> Log {
        let mut log = Log::default();
        self.entries().iter().take(index.into()).for_each(|entry| log.push(*entry));
        log
    }

    pub(crate) fn term_at(&self, index: u8) -> u8 {
        index.checked_sub(1).map_or(0, |before| self.entries[usize::from(before)].term)
    }

    /// Compares as in an election.
    pub(crate) fn end(&self) -> (u8, u8) {
        (self.term_at(self.last_index), self.last_index)
    }

    pub(crate) fn starts_with(&self, other: &Log) -> bool {
        self.entries().starts_with(other.entries())
    }

    pub(crate) fn changes_up_to(&self, index: u8) -> usize {
        self.entries().iter().take(index.into()).filter(|entry| entry.is_change).count()
    }
}

impl fmt::Debug for Log {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let word = |entry: &Entry| format!("{}{}", entry.term, if entry.is_change { "c" } else { "" });
        write!(f, "[{}]", Vec::from_iter(self.entries().iter().map(word)).join(" "))
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) enum Role {
    /// It has no directory.
    #[default]
    Absent,
    /// It has one, but has not started from it.
    Stopped,
    Follower,
    /// With the places that have voted for it, as bits.
    Candidate(u8),
    /// With the index that each place has acknowledged.
    Leader([u8; MEMBERS_MAX]),
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Node {
    pub(crate) role: Role,
    pub(crate) term: u8,
    pub(crate) vote: Option<u8>,
    pub(crate) log: Log,
    /// Also the applied index, which decides the membership that it goes by.
    pub(crate) commit: u8,
}

impl Node {
    pub(crate) fn is_running(&self) -> bool {
        !matches!(self.role, Role::Absent | Role::Stopped)
    }

    pub(crate) fn is_leader(&self) -> bool {
        matches!(self.role, Role::Leader(_))
    }

    pub(crate) fn follow(&mut self, term: u8) {
        self.vote = self.vote.filter(|_| term == self.term);
        (self.term, self.role) = (term, Role::Follower);
    }
}

/// What a peer has told a member that repairs its files.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Status {
    pub(crate) term: u8,
    pub(crate) is_leader: bool,
    pub(crate) commit: u8,
}

/// What is wrong with the victim's directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Damage {
    /// It has the marker of a proven loss.
    LostEntries,
    /// The state is gone, and the WAL is intact.
    State,
    /// The entries are gone too.
    Entries,
    /// So are the term and the vote.
    Everything,
}

/// The victim's way through its loss.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) enum Victim {
    #[default]
    Intact,
    /// It runs on an old image, and had reached this term.
    Unaware(u8),
    /// With the responses that its repair goes by.
    Damaged(Damage, Option<[Option<Status>; MEMBERS_MAX]>),
    /// With the place of the member that this process was last told of.
    Applying(Option<u8>),
    Recovered,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Violation {
    TwoLeaders,
    CommittedEntryLost,
    WitnessAhead,
    IdReused,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct State {
    pub(crate) nodes: [Node; MEMBERS_MAX],
    pub(crate) victim: Victim,
    pub(crate) entries: u8,
    /// The rest is known to no member. The terms that had a leader, as bits.
    pub(crate) led_terms: u8,
    pub(crate) committed: Log,
    /// The term in which the last of those entries was committed.
    pub(crate) commit_term: u8,
    pub(crate) violation: Option<Violation>,
}
