//! Paths and methods that are kept for code written against earlier releases (docs/rust-api.md). Within this
//! crate, only tests use them.
//!
//! Each module here is re-exported by the public module of the same name.

use crate::command::EntryBuilder;
use crate::config::Config;
use crate::effects::Effects;
use crate::engine::{Engine, Recovered, Replayed};
use crate::input::Input;
use crate::interface::Setup;
use crate::mvcc::{RangeRequest, RangeResponse, Write};
use crate::request::RequestError;
use crate::time::Time;

impl Engine {
    /// Starts a member from its recovered data.
    ///
    /// `seed` determines election timeouts and lease IDs, and must differ between the members of a cluster.
    pub fn recover(config: Config, recovered: Recovered, seed: u64, now: Time) -> Engine {
        Engine::start(config, recovered, None, Setup::default(), seed, now)
    }

    /// Like `recover`, for the result of a `StateReplay`.
    pub fn recover_replayed(
        config: Config,
        recovered: Recovered,
        replayed: Replayed,
        seed: u64,
        now: Time,
    ) -> Engine {
        Engine::start(config, recovered, Some(replayed), Setup::default(), seed, now)
    }

    /// Handles one input. Panics if `now` is earlier than in the previous call.
    pub fn step(&mut self, now: Time, input: Input) {
        self.handle(now, input.into());
    }

    /// Ends the loop iteration, and returns the effects for the caller to carry out.
    pub fn take_effects(&mut self) -> Effects {
        self.garbage.clear();
        let output = self.poll();
        self.garbage = output.garbage.map_or_else(Vec::new, |garbage| garbage.0);
        output.effects
    }

    /// Takes the data that the last `take_effects` made obsolete and that may be slow to free, such as the
    /// state before a large delete. Drop it on another thread. If it is not taken, the next `take_effects`
    /// frees it.
    pub fn take_garbage(&mut self) -> Option<impl Send + use<>> {
        (!self.garbage.is_empty()).then(|| std::mem::take(&mut self.garbage))
    }
}

impl EntryBuilder {
    /// Kept for programs written against release b3f1ceb.
    #[deprecated(note = "use `EntryBuilder::new`")]
    pub fn with_capacity(bytes: usize) -> EntryBuilder {
        EntryBuilder::new(1, bytes)
    }
}

impl Write<'_> {
    /// Kept for programs written against release b3f1ceb.
    #[deprecated(note = "use `Write::small_range`")]
    pub fn range(&self, request: &RangeRequest) -> Result<RangeResponse, RequestError> {
        let mut keys_left = u64::MAX;
        Ok(self.small_range(request, &mut keys_left).expect("there is no limit")?)
    }
}

pub(crate) mod command {
    /// Kept for programs written against release b3f1ceb.
    #[deprecated(note = "use `Release::format`")]
    pub const ENTRY_VERSION: u8 = 1;
}

pub(crate) mod raft {
    /// Kept for programs written against release b3f1ceb.
    #[deprecated(note = "use `peer_message::PeerMessage`")]
    pub type PeerMessage = crate::peer_message::PeerMessage;

    /// Kept for programs written against release b3f1ceb.
    #[deprecated(note = "use `peer_message::PeerBody`")]
    pub type PeerBody = crate::peer_message::PeerBody;

    /// Kept for programs written against release b3f1ceb.
    #[deprecated(note = "use `peer_message::LeaseRequest`")]
    pub type LeaseAsk = crate::peer_message::LeaseRequest;

    /// Kept for programs written against release b3f1ceb.
    #[deprecated(note = "use `peer_message::LeaseResponse`")]
    pub type LeaseAnswer = crate::peer_message::LeaseResponse;

    /// Kept for programs written against release b3f1ceb.
    #[deprecated(note = "use `snapshot::Checkpoint`")]
    pub type Checkpoint = crate::snapshot::Checkpoint;

    /// Kept for programs written against release b3f1ceb.
    #[deprecated(note = "use `snapshot::OutgoingSnapshot`")]
    pub type OutgoingSnapshot = crate::snapshot::OutgoingSnapshot;

    /// Kept for programs written against release b3f1ceb.
    #[deprecated(note = "use `snapshot::ReceivedSnapshot`")]
    pub type ReceivedSnapshot = crate::snapshot::ReceivedSnapshot;
}

pub(crate) mod snapshot {
    /// Kept for programs written against release b3f1ceb.
    #[deprecated(note = "use `Release::format`")]
    pub const FORMAT_VERSION: u32 = 1;
}

pub(crate) mod watch {
    use crate::watch::{EventRange, WatchResponse};

    /// Kept for programs written against release b3f1ceb.
    #[deprecated(note = "use `WatchResponse`")]
    pub type WatchOutput = WatchResponse<EventRange>;
}
