//! Methods of the released API, which identify a machine by its member ID.

use super::{Network, SimTransport};
use detcd_engine::ids::MemberId;
use madsim::runtime::NodeHandle;
use std::sync::Arc;

impl Network {
    fn machine_of(&self, member: MemberId) -> usize {
        self.home_of(member).expect("a member of the cluster")
    }

    /// Starts a member on this node, and returns its transport.
    pub fn boot(&self, member: MemberId, node: Arc<NodeHandle>) -> SimTransport {
        self.attach(self.machine_of(member), node)
    }

    /// Gives a removed member's machine and links to a new member. Frames for the old one are lost.
    pub fn replace_member(&self, old: MemberId, new: MemberId, name: &str) {
        self.down(old);
        self.identify(self.machine_of(old), new, name);
    }

    /// Drops the frames that arrive for a member. Those that it has sent are still in flight.
    pub fn down(&self, member: MemberId) {
        self.detach(self.machine_of(member));
    }

    /// Drops the frames that a member's machine has queued.
    pub fn loses_power(&self, member: MemberId) {
        self.cut_power(self.machine_of(member));
    }

    /// Drops the frames in flight to a member, because another process has replaced it.
    pub fn imposter_starts(&self, member: MemberId) {
        self.close_connections_to(self.machine_of(member));
    }
}
