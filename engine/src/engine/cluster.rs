//! Passes events to the [coordinator](crate::cluster), and carries out its decisions.

use super::Engine;
use crate::cluster::{Action, Coordinator, HandoverCause};
use crate::ids::MemberId;
use crate::raft::Driver;
use crate::time::Time;

impl Engine {
    pub(super) fn coordinate<T>(&mut self, event: impl FnOnce(&mut Coordinator, Time, &Driver) -> T) -> T {
        let result = event(&mut self.cluster, self.now, &self.raft);
        for action in std::mem::take(&mut self.cluster.actions) {
            match action {
                Action::Send(to, message) => self.send(to, message),
                Action::Reject(member, reason) => self.reject_peer(member, reason.to_owned()),
                Action::SetCampaignDelayed(is_campaign_delayed) => {
                    self.raft.set_campaign_delayed(is_campaign_delayed)
                }
                Action::RetainAfter(index) => self.raft.set_needed_after(index),
                Action::SetSlow(members) => self.raft.set_slow_members(members),
                Action::HandOver(handover) => {
                    self.handover = Some(handover);
                    match handover.cause {
                        HandoverCause::HearsNobody => self.raft.force_campaign(handover.to),
                        _ => self.transfer_to(handover.to),
                    }
                }
                Action::RepeatTransfer { to, resends_entries } => {
                    self.raft.repeat_transfer(to, resends_entries)
                }
            }
        }
        result
    }

    /// Starts a leadership transfer, replacing any that is in progress. All transfers use this function.
    pub(super) fn transfer_to(&mut self, successor: MemberId) {
        // I25
        assert!(!successor.is_witness(), "witness {successor} was chosen to lead");
        self.raft.transfer_leader(successor);
    }

    /// Updates the disk state that the coordinator uses. Call it when a checkpoint has begun or ended, or the
    /// write buffers have changed.
    pub(super) fn note_disk_pressure(&mut self) {
        self.cluster.condition.has_checkpoint_room = !self.checkpoints.has_failed();
        self.cluster.condition.are_buffers_full = self.are_buffers_full();
    }
}
