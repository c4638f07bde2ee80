//! Passes a member's outgoing messages to the checkers.

use super::Raft;
use crate::check::{Promise, witness};
use crate::disk::Machine;
use detcd_engine::ids::MemberId;
use detcd_engine::membership::Member;
use detcd_engine::peer_message::PeerMessage;
use detcd_engine::simulation::memory;
use server_sim::clock::BoxFuture;
use server_sim::peer::pb::fetch_request::Wanted;
use server_sim::peer::pb::{FetchRequest, SnapshotAck, SnapshotChunk};
use server_sim::peer::{Fetched, PeerInbox, Transport};

/// A peer transport that checks every outgoing message.
#[derive(Debug)]
pub struct CheckedTransport<T> {
    inner: T,
    raft: Raft,
    disk: Option<Machine>,
    is_planned_restart: bool,
}

impl<T> CheckedTransport<T> {
    /// Wraps `inner`.
    pub fn new(inner: T, raft: Raft) -> CheckedTransport<T> {
        CheckedTransport { inner, raft, disk: None, is_planned_restart: false }
    }

    /// Also checks that the member requests a repair only after a fault of `disk` or of its memory. Otherwise
    /// repairs would hide storage bugs.
    pub(crate) fn with_disk(self, disk: Machine) -> CheckedTransport<T> {
        CheckedTransport { disk: Some(disk), ..self }
    }

    /// Marks the boot as a planned restart, after which the member may fetch a peer's state without a fault,
    /// but no values or entries.
    pub(crate) fn with_planned_restart(self, is_planned_restart: bool) -> CheckedTransport<T> {
        CheckedTransport { is_planned_restart, ..self }
    }
}

impl<T: Transport> Transport for CheckedTransport<T> {
    fn attach(&self, inbox: PeerInbox) {
        self.inner.attach(inbox);
    }

    fn set_members(&self, members: &[Member]) {
        self.inner.set_members(members);
    }

    fn send(&self, message: PeerMessage) {
        witness::check_frame(&message);
        self.raft.sends(&message);
        self.inner.send(message);
    }

    fn send_chunk(&self, to: MemberId, chunk: SnapshotChunk) -> BoxFuture<'static, Option<SnapshotAck>> {
        if to.is_witness() {
            witness::check_piece(&chunk.piece);
        }
        self.inner.send_chunk(to, chunk)
    }

    fn fetch(&self, from: &Member, request: FetchRequest) -> Fetched {
        let is_explained = self.disk.as_ref().is_none_or(|disk| disk.is_damaged() || disk.has_failed())
            || self.raft.waiver().is_some()
            || memory::is_damaged(request.from)
            || self.is_planned_restart
                && matches!(request.wanted, Some(Wanted::Status(_) | Wanted::State(_)))
            || matches!(request.wanted, Some(Wanted::ApplicantNonce(_)));
        let promise = if matches!(request.wanted, Some(Wanted::Values(_))) {
            Promise::StaysUp
        } else {
            Promise::Starts
        };
        let how =
            || format!("member {} needs a repair, although its disk had no fault", MemberId(request.from));
        assert!(is_explained, "{}", promise.broken(how()));
        let (is_witness, is_state) =
            (MemberId(request.from).is_witness(), matches!(request.wanted, Some(Wanted::State(_))));
        let responses = self.inner.fetch(from, request);
        if is_witness { witness::check_fetched(responses, is_state) } else { responses }
    }

    fn offer(&self, donor: std::sync::Weak<dyn server_sim::peer::Donor>) {
        self.inner.offer(donor);
    }

    fn configured_peers(&self) -> Vec<Member> {
        self.inner.configured_peers()
    }

    fn detach(&self) {
        self.inner.detach();
    }
}
