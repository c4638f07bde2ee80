//! Maps pending requests to their waiting clients.
//!
//! Request IDs increase and complete roughly in order, so waiters are kept in a ring buffer indexed by the
//! counter, without hashing or searching. A slow request pins the front of the ring, and each later request
//! then takes eight bytes until the slow one completes.

use crate::reads::Unloaded;
use detcd_engine::effects::Read;
use detcd_engine::ids::{MemberId, RequestId};
use detcd_engine::request::{Reply, RequestError};
use std::collections::VecDeque;
use tokio::sync::oneshot;

/// The main loop's response to a client's task.
#[derive(Debug)]
pub(crate) enum Completion {
    /// The engine's final result.
    Done(Result<Reply, RequestError>),
    /// A write was applied, and the values that it returns are not loaded.
    Unloaded(Box<Unloaded<Reply>>),
    /// A read and the view to run it on. The client's task evaluates it.
    Read(Box<Read>),
}

/// The waiting clients of one boot of one member. Dropping it closes their channels, which signals that the
/// member has stopped.
#[derive(Debug)]
pub(crate) struct Replies {
    member: MemberId,
    boot: u32,
    /// The request counter of the ring's first slot.
    front: u64,
    ring: VecDeque<Option<oneshot::Sender<Completion>>>,
}

impl Replies {
    pub(crate) fn new(member: MemberId, boot: u32, numbers_offset: u64) -> Replies {
        Replies { member, boot, front: numbers_offset + 1, ring: VecDeque::new() }
    }

    /// Registers a waiting client and allocates its request ID.
    pub(crate) fn expect(&mut self, client: oneshot::Sender<Completion>) -> RequestId {
        let counter = self.front + self.ring.len() as u64;
        self.ring.push_back(Some(client));
        self.id(counter)
    }

    /// Sends the response to a client, unless it has stopped waiting.
    pub(crate) fn answer(&mut self, id: RequestId, answer: Completion) {
        assert!((id.member, id.boot) == (self.member, self.boot), "{id} is not a request of this boot");
        if let Some(client) = self.take(id.counter) {
            // The send fails only if the client has stopped waiting.
            drop(client.send(answer));
        }
    }

    /// Removes the clients that have stopped waiting, and returns their request IDs.
    pub(crate) fn abandoned(&mut self) -> Vec<RequestId> {
        let gone = |client: &Option<oneshot::Sender<Completion>>| {
            client.as_ref().is_some_and(oneshot::Sender::is_closed)
        };
        let places = self.ring.iter().enumerate().filter(|(_, client)| gone(client));
        let counters: Vec<u64> = places.map(|(place, _)| self.front + place as u64).collect();
        for counter in &counters {
            self.take(*counter);
        }
        counters.into_iter().map(|counter| self.id(counter)).collect()
    }

    fn id(&self, counter: u64) -> RequestId {
        RequestId { member: self.member, boot: self.boot, counter }
    }

    fn take(&mut self, counter: u64) -> Option<oneshot::Sender<Completion>> {
        let place = usize::try_from(counter.checked_sub(self.front)?).ok()?;
        let client = self.ring.get_mut(place)?.take();
        while let Some(None) = self.ring.front() {
            self.ring.pop_front();
            self.front += 1;
        }
        client
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member() -> Replies {
        Replies::new(MemberId(7), 3, 0)
    }

    #[test]
    fn out_of_order_responses_reach_their_clients() {
        let mut replies = member();
        let (clients, mut waiting): (Vec<_>, Vec<_>) = (0..3).map(|_| oneshot::channel()).unzip();
        let ids: Vec<RequestId> = clients.into_iter().map(|client| replies.expect(client)).collect();
        assert_eq!(ids.iter().map(|id| id.counter).collect::<Vec<_>>(), [1, 2, 3]);
        for (id, error) in
            [(1, RequestError::Timeout), (0, RequestError::NoSpace), (2, RequestError::Corrupt)]
        {
            replies.answer(ids[id], Completion::Done(Err(error)));
            let Ok(Completion::Done(Err(found))) = waiting[id].try_recv() else {
                panic!("no answer to {id}")
            };
            assert_eq!(found, error);
        }
        assert_eq!(replies.ring.len(), 0);
        assert_eq!(replies.expect(oneshot::channel().0).counter, 4);
    }

    #[test]
    fn abandoned_requests_are_reported_once() {
        let mut replies = member();
        let (staying, _kept) = oneshot::channel();
        let (leaving, gone) = oneshot::channel();
        replies.expect(staying);
        let left = replies.expect(leaving);
        drop(gone);
        assert_eq!(replies.abandoned(), [left]);
        assert_eq!(replies.abandoned(), []);
        replies.answer(left, Completion::Done(Err(RequestError::Timeout)));
    }
}
