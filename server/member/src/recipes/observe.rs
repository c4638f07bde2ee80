//! Streams the values that an election's leaders proclaim.
//!
//! Watches the leader's key until it is deleted, then looks up the current leader. As in etcd, a leader that
//! came and went in between is not reported.

use super::queue::Queue;
use super::{Refusal, ask, refused};
use crate::handle::{MemberHandle, WatchStream};
use crate::wire::{DecodedEvent, Event, KeyValue};
use bytes::Bytes;
use detcd_engine::key_range::KeyRange;
use detcd_engine::request::{Reply, RequestError};
use detcd_engine::watch::{WatchCreate, WatchInput, WatchResponse};
use std::collections::VecDeque;

/// `DecodedEvent::kind` of a delete.
const DELETE: i32 = 1;

/// Observes the leaders of one election.
#[derive(Debug)]
pub struct Observer {
    member: MemberHandle,
    queue: Queue,
    require_leader: bool,
    /// The current watch. `None` while the leader is unknown.
    followed: Option<Followed>,
}

/// A watch on the leader's key, or on the whole queue while it is empty.
#[derive(Debug)]
struct Followed {
    watch: WatchStream,
    /// Events that were received from the watch but not yet returned.
    events: VecDeque<Reply<DecodedEvent>>,
}

impl Observer {
    /// Starts with the current leader. With `require_leader`, fails after this member has had no Raft leader
    /// for a prolonged time.
    pub fn new(member: MemberHandle, name: &[u8], require_leader: bool) -> Observer {
        Observer { member, queue: Queue::of(name), require_leader, followed: None }
    }

    /// Waits for the next value that a leader proclaims.
    ///
    /// # Errors
    /// Fails if a request is rejected, the member stops, or the cluster has no Raft leader.
    pub async fn next(&mut self) -> Result<Reply<KeyValue>, Refusal> {
        loop {
            let Some(followed) = &mut self.followed else {
                if let Some(found) = self.find_leader().await? {
                    return Ok(found);
                }
                continue;
            };
            match followed.next(&self.member).await? {
                Some(Reply { revision, term, response: DecodedEvent { kind, kv: Some(kv), .. } })
                    if kind != DELETE =>
                {
                    return Ok(Reply { revision, term, response: kv });
                }
                _ => self.followed = None,
            }
        }
    }

    /// Finds the current leader, waiting for the first candidate if there is none, and starts watching its
    /// key. Returns `None` if the history was compacted meanwhile.
    async fn find_leader(&mut self) -> Result<Option<Reply<KeyValue>>, Refusal> {
        let Reply { revision, term, response } = ask(&self.member, self.queue.first()).await?;
        let found = match response.kvs.into_iter().next() {
            Some(record) => Reply { revision, term, response: KeyValue::of(record) },
            None => {
                let mut nobody = self.follow(self.queue.range(), revision + 1);
                // The event must be a put, because the queue is empty.
                let Some(event) = nobody.next(&self.member).await? else { return Ok(None) };
                let kv = event.response.kv.expect("an event has a key");
                // Later events in the same batch are delivered again by the new watch, which starts after
                // this revision.
                Reply { revision: kv.mod_revision(), term: event.term, response: kv }
            }
        };
        let key = KeyRange::One(Bytes::copy_from_slice(found.response.key()));
        self.followed = Some(self.follow(key, found.revision + 1));
        Ok(Some(found))
    }

    fn follow(&self, range: KeyRange, start_revision: i64) -> Followed {
        let watch = self.member.open_watch(self.require_leader);
        watch.send(WatchInput::Create(WatchCreate {
            id: None,
            range,
            start_revision,
            progress_notify: false,
            no_put: false,
            no_delete: false,
            prev_kv: false,
            fragment: false,
        }));
        Followed { watch, events: VecDeque::new() }
    }
}

impl Followed {
    /// Returns the next event, or `None` if it has been compacted.
    async fn next(&mut self, member: &MemberHandle) -> Result<Option<Reply<DecodedEvent>>, RequestError> {
        loop {
            if let Some(event) = self.events.pop_front() {
                return Ok(Some(event));
            }
            match self.watch.recv().await {
                Some(WatchResponse::Events { revision, events, .. }) => {
                    let term = member.status().term;
                    let decoded =
                        events.bodies().iter().map(|body| Event::of_encoded(body.clone()).decoded());
                    self.events.extend(decoded.map(|response| Reply { revision, term, response }));
                }
                Some(WatchResponse::Compacted { .. }) => return Ok(None),
                Some(WatchResponse::NoLeader) => return Err(RequestError::NoLeader),
                Some(WatchResponse::Rejected { reason, .. }) => return Err(refused(reason)),
                Some(_) => {}
                None => return Err(RequestError::Stopped),
            }
        }
    }
}
