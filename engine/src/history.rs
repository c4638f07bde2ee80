//! Identifies a committed log without its entries, and compares two such logs. Not a stable API.
//!
//! Raft identifies a log by the index and term of its last entry. That is insufficient once a data directory
//! has been copied, lost or restored, because two leaders can then share a term. Each leader therefore puts a
//! random ID in its first entry, which begins an *epoch*. Only that process appends in its epoch, so logs
//! that are in the same epoch at an index are equal up to that index.
//!
//! ```text
//!   index   2    5         9     12
//!   one     [ a ][ b      ][ c   ]       `one` and `other` fork at 7
//!   other   [ a ][ b ][ d        ]
//!                     7
//! ```
//!
//! A history is derived from the log, so it is not part of the state hash. Members may hold different parts
//! of it.

#[cfg(test)]
mod tests;

use crate::codec::{DecodeError, Decoder, Encode};
use crate::command::{self, Caller, Command, EntryBuilder, Proposal};
use crate::ids::{CommandId, Incarnation, MemberId};
use crate::membership::MemberAttributes;
use crate::raft::LogEntry;
use crate::release::Release;
use bytes::{Bytes, BytesMut};
use std::num::NonZeroU64;
use std::sync::Arc;
use twox_hash::XxHash3_128;

/// The prefix of every message that reports a fork.
pub const FORK_PREFIX: &str = "the cluster has two histories";
/// The index of the empty state, with which every log begins.
pub(crate) const FIRST_INDEX: u64 = 1;
/// The maximum number of epochs in a history, which bounds it at 24 KiB. Older epochs are dropped.
const EPOCHS_MAX: usize = 1024;
/// Marks `Epoch::is_chosen` in an encoded epoch ID.
const CHOSEN_BIT: u64 = 1 << 63;

/// An epoch's ID: a positive 63-bit number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct EpochId(NonZeroU64);

impl EpochId {
    pub(crate) fn derive(seed: u128, term: u64) -> EpochId {
        let hash = XxHash3_128::oneshot_with_seed(term, &seed.to_le_bytes()) as u64;
        EpochId::from_number(hash).unwrap_or(EpochId(NonZeroU64::MIN))
    }

    pub(crate) fn from_number(number: u64) -> Option<EpochId> {
        NonZeroU64::new(number & !CHOSEN_BIT).map(EpochId)
    }

    pub(crate) fn number(self) -> u64 {
        self.0.get()
    }

    /// The data of a leader's first entry. It sets the attributes of member 0, which is a no-op for releases
    /// before 0.1.2.
    pub(crate) fn to_entry(self) -> Bytes {
        let command = Command::Attributes(MemberAttributes {
            id: MemberId(0),
            name: String::new(),
            client_urls: Vec::new(),
            incarnation: Incarnation(self.number()),
            release: Release::FIRST,
        });
        let proposal = Proposal { id: CommandId::default(), caller: Caller::Member, command };
        let command = command::encode(&mut BytesMut::new(), &proposal);
        let mut entry = EntryBuilder::new(Release::FIRST.format(), command.len() + 4);
        entry.push(&command);
        entry.finish()
    }

    pub(crate) fn in_proposals(proposals: &[Proposal]) -> Option<EpochId> {
        let [Proposal { command: Command::Attributes(attributes), .. }] = proposals else { return None };
        EpochId::from_number(attributes.incarnation.0).filter(|_| attributes.id == MemberId(0))
    }

    /// Returns the epoch ID in the entry, if any. This decodes the entry, so call it only for the first entry
    /// of a term.
    pub(crate) fn in_entry(entry: &LogEntry) -> Option<EpochId> {
        EpochId::in_proposals(&command::decode_entry(entry.data.clone()).ok()?)
    }
}

/// The entries of one term.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Epoch {
    /// The index of the epoch's first known entry. The oldest epoch of a history may have begun earlier.
    first_index: u64,
    term: u64,
    /// The epoch's ID. `None` on a witness, or if a release before 0.1.2 wrote the epoch or stored its
    /// beginning.
    id: Option<EpochId>,
    /// Whether an operator started this epoch with a restore or a recovery.
    is_chosen: bool,
}

impl Epoch {
    fn differs_from(&self, other: &Epoch) -> bool {
        self.term != other.term || self.id.zip(other.id).is_some_and(|(own, other)| own != other)
    }

    fn is_same_as(&self, other: &Epoch) -> bool {
        self.id.is_some() && (self.term, self.id) == (other.term, other.id)
    }
}

/// The newest epochs of a committed log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct History {
    /// The epochs, sorted by index and by term. Never empty.
    epochs: Arc<Vec<Epoch>>,
    last_index: u64,
}

/// How two histories relate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Relation {
    /// The shorter history is a prefix of the longer one.
    Prefix,
    /// The histories have different entries at this index, and are not known to differ before it.
    Fork(u64),
    /// The histories have no entry in common.
    Unrelated,
    /// No difference was found, but the epoch or its ID is unknown at the end of the shorter history.
    Unknown,
}

impl Relation {
    /// An index at which each history has an entry that the other lacks.
    pub fn fork_index(self) -> Option<u64> {
        match self {
            Relation::Fork(index) => Some(index),
            Relation::Unrelated => Some(FIRST_INDEX + 1),
            Relation::Prefix | Relation::Unknown => None,
        }
    }
}

impl History {
    /// The history of a log of which only the last index and term are known.
    pub fn ending_at(position: (u64, u64)) -> History {
        History::ending_in(position, None)
    }

    pub(crate) fn ending_in((index, term): (u64, u64), id: Option<EpochId>) -> History {
        let epoch = Epoch { first_index: index, term, id, is_chosen: false };
        History { epochs: Arc::new(vec![epoch]), last_index: index }
    }

    /// The history of a restored state. Members that restore the same state get the same history.
    pub(crate) fn restored_at((index, term): (u64, u64), state_hash: u128) -> History {
        let id = Some(EpochId::derive(state_hash, term));
        let epoch = Epoch { first_index: index, term, id, is_chosen: true };
        History { epochs: Arc::new(vec![epoch]), last_index: index }
    }

    pub fn last_index(&self) -> u64 {
        self.last_index
    }

    fn last(&self) -> &Epoch {
        self.epochs.last().expect("a history has an epoch")
    }

    /// The index and the term of the last entry.
    pub(crate) fn position(&self) -> (u64, u64) {
        (self.last_index, self.last().term)
    }

    /// Adds the next entry. `id` is used only for the first entry of a term.
    pub(crate) fn push(&mut self, term: u64, id: Option<EpochId>) {
        self.last_index += 1;
        if term != self.last().term {
            self.begin(Epoch { first_index: self.last_index, term, id, is_chosen: false });
        }
    }

    /// Starts a new epoch for the state that a recovery produced at this position.
    pub(crate) fn recover_at(&mut self, (index, term): (u64, u64), state_hash: u128) {
        let id = Some(EpochId::derive(state_hash, term));
        self.begin(Epoch { first_index: self.last_index + 1, term, id, is_chosen: true });
        self.last_index = index;
    }

    fn begin(&mut self, epoch: Epoch) {
        assert!(epoch.term > self.last().term, "{epoch:?} follows {:?}", self.last());
        let epochs = Arc::make_mut(&mut self.epochs);
        if epochs.len() == EPOCHS_MAX {
            epochs.remove(0);
        }
        epochs.push(epoch);
    }

    /// Appends the entries that directly continue the history, and ignores the others.
    #[must_use]
    pub fn followed_by<'a>(mut self, entries: impl IntoIterator<Item = &'a LogEntry>) -> History {
        for entry in entries {
            let term = self.last().term;
            if entry.index == self.last_index + 1 && entry.term >= term {
                self.push(entry.term, (entry.term > term).then(|| EpochId::in_entry(entry)).flatten());
            }
        }
        self
    }

    /// Fills in the missing epoch ID of the last term from `parts`, which are other parts of the same
    /// history.
    #[must_use]
    pub fn identified_by(&self, parts: &[History]) -> History {
        let id = parts.iter().find_map(|part| part.id_of(self.last().term));
        if self.is_only_position() { History::ending_in(self.position(), id) } else { self.clone() }
    }

    fn epoch_at(&self, index: u64) -> Option<&Epoch> {
        self.epochs[..self.epochs.partition_point(|epoch| epoch.first_index <= index)].last()
    }

    pub(crate) fn id_of(&self, term: u64) -> Option<EpochId> {
        self.epochs[self.epochs.binary_search_by_key(&term, |epoch| epoch.term).ok()?].id
    }

    /// Compares two histories. The result is symmetric.
    pub fn compare(&self, other: &History) -> Relation {
        let end = self.last_index.min(other.last_index);
        // Every history begins with the empty state.
        if end <= FIRST_INDEX {
            return Relation::Prefix;
        }
        let epochs_at = |index| self.epoch_at(index).zip(other.epoch_at(index));
        if epochs_at(end).is_some_and(|(own, other)| own.is_same_as(other)) {
            return Relation::Prefix;
        }
        let starts =
            self.epochs.iter().chain(&*other.epochs).map(|epoch| epoch.first_index.max(FIRST_INDEX + 1));
        // A log without epoch IDs can have a recovery's term, but the recovery has no entries before its last index.
        let differs = |&index: &u64| {
            epochs_at(index).is_some_and(|(own, theirs)| {
                own.differs_from(theirs) || self.has_skipped(index) != other.has_skipped(index)
            })
        };
        match starts.filter(|index| *index <= end).filter(differs).min() {
            Some(index) if index == FIRST_INDEX + 1 => Relation::Unrelated,
            Some(index) => Relation::Fork(index),
            None => Relation::Unknown,
        }
    }

    /// Whether an operator has chosen this history with a restore or a recovery, and `other` shares none of
    /// the epochs that followed it.
    pub(crate) fn supersedes(&self, other: &History) -> bool {
        let Some(chosen) = self.epochs.iter().rposition(|epoch| epoch.is_chosen) else { return false };
        !self.epochs[chosen + 1..]
            .iter()
            .any(|epoch| epoch.id.is_some() && other.id_of(epoch.term) == epoch.id)
    }

    /// Whether Raft could have overruled the uncommitted entries of this log in favour of `other`. That
    /// requires a later term, and that no term has a different leader in each log.
    pub fn may_yield_to(&self, other: &History) -> bool {
        let has_rival =
            |epoch: &Epoch| epoch.id.zip(other.id_of(epoch.term)).is_some_and(|(own, theirs)| own != theirs);
        other.last().term > self.last().term && !self.epochs.iter().any(has_rival)
    }

    /// Whether a restore or a recovery started an epoch after this index.
    pub fn was_chosen_after(&self, index: u64) -> bool {
        self.epochs.iter().any(|epoch| epoch.is_chosen && epoch.first_index > index)
    }

    /// Whether a recovery skipped this index, so that any entry there belongs to another history.
    pub(crate) fn has_skipped(&self, index: u64) -> bool {
        // A recovery's only entry is at the last index of its epoch.
        index < self.last_index
            && self
                .epoch_at(index)
                .is_some_and(|epoch| epoch.is_chosen && self.epoch_at(index + 1) == Some(epoch))
    }

    /// Whether the last epoch is a restore or a recovery, meaning that no leader has committed anything
    /// since.
    pub(crate) fn ends_with_choice(&self) -> bool {
        self.last().is_chosen
    }

    /// Whether the log is known to have started from an empty state, with no recovery since.
    pub(crate) fn was_founded(&self) -> bool {
        self.epochs[0].first_index == FIRST_INDEX && !self.was_chosen_after(0)
    }

    /// Whether epochs may have been dropped.
    pub(crate) fn is_full(&self) -> bool {
        self.epochs.len() == EPOCHS_MAX
    }

    /// Whether the history holds no information beyond a log position.
    pub(crate) fn is_only_position(&self) -> bool {
        *self == History::ending_at(self.position())
    }

    /// Serializes the history as its last index, followed by the first index, term and ID of each epoch.
    pub(crate) fn to_numbers(&self) -> impl Iterator<Item = u64> {
        let numbers = |epoch: &Epoch| {
            let id = epoch.id.map_or(0, EpochId::number) | if epoch.is_chosen { CHOSEN_BIT } else { 0 };
            [epoch.first_index, epoch.term, id]
        };
        [self.last_index].into_iter().chain(self.epochs.iter().flat_map(numbers))
    }

    pub(crate) fn from_numbers(numbers: &[u64]) -> Option<History> {
        let (&last_index, rest) = numbers.split_first()?;
        let (epochs, []) = rest.as_chunks() else { return None };
        let epochs = Vec::from_iter(epochs.iter().map(|&[first_index, term, id]| Epoch {
            first_index,
            term,
            id: EpochId::from_number(id),
            is_chosen: id & CHOSEN_BIT != 0,
        }));
        let is_valid = epochs.len() <= EPOCHS_MAX
            && epochs.last()?.first_index <= last_index
            && last_index < u64::MAX
            && epochs.is_sorted_by(|one, next| one.first_index < next.first_index && one.term < next.term);
        is_valid.then(|| History { epochs: Arc::new(epochs), last_index })
    }

    pub fn encode(&self) -> Bytes {
        let mut out = Vec::new();
        self.to_numbers().for_each(|number| out.put_u64_field(number));
        out.into()
    }

    /// # Errors
    /// The bytes are not a valid history. This includes the empty input from a release that sends none.
    pub fn decode(bytes: Bytes) -> Result<History, DecodeError> {
        let history = match bytes.as_chunks() {
            (numbers, []) if numbers.len() <= 1 + 3 * EPOCHS_MAX => {
                History::from_numbers(&Vec::from_iter(numbers.iter().copied().map(u64::from_le_bytes)))
            }
            _ => None,
        };
        history.ok_or_else(|| Decoder::new(bytes).error("history", "expected ascending epochs"))
    }
}
