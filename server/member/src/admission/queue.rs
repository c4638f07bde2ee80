//! Self-clocked fair queueing (Golestani, 1994).
//!
//! Each item gets a virtual finish time: that of its flow's previous item, or the current virtual time, plus
//! its cost. Items leave in that order. Every cost is positive, so virtual time reaches each item however
//! many others arrive.
//!
//! Bytes are shared equally among users, then among a user's connections, and then among a connection's size
//! classes, which are up to 25% apart. A small item therefore also overtakes a burst of large ones on its own
//! connection.

use std::collections::BTreeMap;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Flow {
    /// The authenticated user. If `None`, the connection gets a full share, as if it were a separate user.
    pub(crate) user: Option<String>,
    pub(crate) connection: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Ticket {
    finish: u128,
    number: u64,
}

/// The size class of `bytes`: the size rounded down to its three most significant bits.
fn class_of(bytes: u64) -> u64 {
    let shift = bytes.ilog2().saturating_sub(2);
    bytes >> shift << shift
}

#[derive(Debug)]
struct Waiting<T> {
    flow: Flow,
    bytes: u64,
    item: T,
}

/// The state of a flow that has queued items.
#[derive(Debug, Default)]
struct Backlog {
    last_finish: u128,
    items: usize,
}

#[derive(Debug)]
pub(crate) struct FairQueue<T> {
    waiting: BTreeMap<Ticket, Waiting<T>>,
    /// The backlogs, keyed by user, connection and size class.
    backlogs: BTreeMap<Option<String>, BTreeMap<u64, BTreeMap<u64, Backlog>>>,
    /// The virtual time: the finish time of the last dequeued item.
    now: u128,
    last_number: u64,
}

impl<T> Default for FairQueue<T> {
    fn default() -> Self {
        FairQueue { waiting: BTreeMap::new(), backlogs: BTreeMap::new(), now: 0, last_number: 0 }
    }
}

impl<T> FairQueue<T> {
    pub(crate) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    pub(crate) fn len(&self) -> usize {
        self.waiting.len()
    }

    pub(crate) fn push(&mut self, flow: Flow, bytes: u64, item: T) -> Ticket {
        assert!(bytes > 0, "an item without cost could starve the others");
        let connections = self.backlogs.entry(flow.user.clone()).or_default();
        let active = connections.len() + usize::from(!connections.contains_key(&flow.connection));
        let sizes = connections.entry(flow.connection).or_default();
        let active_sizes = sizes.len() + usize::from(!sizes.contains_key(&class_of(bytes)));
        let shares = active_sizes * if flow.user.is_some() { active } else { 1 };
        let (cost, backlog) = (u128::from(bytes) * shares as u128, sizes.entry(class_of(bytes)).or_default());
        backlog.last_finish = backlog.last_finish.max(self.now) + cost;
        backlog.items += 1;
        self.last_number += 1;
        let ticket = Ticket { finish: backlog.last_finish, number: self.last_number };
        self.waiting.insert(ticket, Waiting { flow, bytes, item });
        ticket
    }

    /// Moves an item ahead of all that have not been promoted, and returns its new ticket. Nothing starves
    /// if each promotion follows a regular turn.
    pub(crate) fn promote(&mut self, ticket: Ticket) -> Ticket {
        let waiting = self.waiting.remove(&ticket).expect("the ticket is queued");
        let promoted = Ticket { finish: 0, ..ticket };
        self.waiting.insert(promoted, waiting);
        promoted
    }

    /// The next item and its size.
    pub(crate) fn first(&self) -> Option<(Ticket, u64)> {
        self.waiting.first_key_value().map(|(ticket, next)| (*ticket, next.bytes))
    }

    /// Takes the next item if `fits` accepts its size.
    pub(crate) fn pop_if(&mut self, fits: impl FnOnce(u64) -> bool) -> Option<T> {
        let (&ticket, _) = self.waiting.first_key_value().filter(|(_, next)| fits(next.bytes))?;
        self.now = self.now.max(ticket.finish);
        self.remove(ticket)
    }

    /// Removes an item. Returns `None` if it is no longer queued.
    pub(crate) fn remove(&mut self, ticket: Ticket) -> Option<T> {
        let Waiting { flow, bytes, item } = self.waiting.remove(&ticket)?;
        let connections = self.backlogs.get_mut(&flow.user).expect("the user has an item");
        let sizes = connections.get_mut(&flow.connection).expect("the connection has an item");
        let backlog = sizes.get_mut(&class_of(bytes)).expect("the size has an item");
        backlog.items -= 1;
        if backlog.items == 0 {
            sizes.remove(&class_of(bytes));
        }
        if sizes.is_empty() {
            connections.remove(&flow.connection);
        }
        if connections.is_empty() {
            self.backlogs.remove(&flow.user);
        }
        Some(item)
    }
}
