//! Serves reads between two loop iterations, on any thread, with the results that the next iteration would
//! give.

use super::Engine;
use crate::auth::{Asked, Auth};
use crate::cluster::TWO_HISTORIES;
use crate::effects::{Read, ReadQuery};
use crate::ids::RequestId;
use crate::mvcc::View;
use crate::request::{Caller, RangeRequest, RequestError};

/// The engine state needed to serve a Range. It is valid only until the next call of `Engine::handle` or
/// `Engine::poll` (I30).
#[derive(Debug)]
pub struct ReadState {
    /// A placeholder ID with counter 0, which no pending request has.
    id: RequestId,
    view: View,
    auth: Auth,
    term: u64,
    applied: u64,
    /// Whether the view is linearizable: no other member can have committed anything that it lacks.
    is_linearizable: bool,
}

impl ReadState {
    /// The index of the last entry that is applied to this state.
    #[doc(hidden)]
    pub fn applied(&self) -> u64 {
        self.applied
    }

    /// Whether `read` may be called for this request. Other requests must go through the engine.
    pub fn serves(&self, range: &RangeRequest) -> bool {
        range.serializable || self.is_linearizable
    }

    /// Authorizes a Range, and returns it with its view.
    ///
    /// # Errors
    /// The caller may not read these keys.
    pub fn read(&self, caller: &Caller, range: RangeRequest) -> Result<Read, RequestError> {
        assert!(self.serves(&range), "a linearizable read needs a read index");
        probe!("linearizable_read_without_a_turn", !range.serializable);
        probe!("serializable_read_without_a_turn", range.serializable);
        self.auth.decide(caller, Asked::Read(&range.range))?;
        Ok(Read { id: self.id, view: self.view.clone(), query: ReadQuery::Range(range), term: self.term })
    }
}

impl Engine {
    /// Returns the state for reads between loop iterations. Call it after `poll`. `None` if the engine may
    /// reject reads, or must see them to release leases held on standby.
    #[doc(hidden)]
    pub fn read_state(&self) -> Option<ReadState> {
        let is_ordinary = self.admit_caller(true).is_ok()
            && self.standby.is_none()
            && !self.state.alarms.contains(&TWO_HISTORIES);
        is_ordinary.then(|| ReadState {
            id: RequestId { member: self.config.member, boot: self.config.boot, counter: 0 },
            view: self.state.mvcc.view(),
            auth: self.state.auth.clone(),
            term: self.raft.term(),
            applied: self.state.applied().0,
            is_linearizable: self
                .raft
                .single_voter_read_index()
                .is_some_and(|index| index <= self.state.applied().0),
        })
    }
}
