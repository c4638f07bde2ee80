//! Processes Raft's output: messages, WAL writes, snapshots, committed entries and confirmed reads.

use super::Engine;
use crate::cluster::integrity::Integrity;
use crate::effects::{Installed, Persist, SnapshotVerdict};
use crate::ids::MemberId;
use crate::peer_message::PeerBody;
use crate::raft::{RaftMessage, SnapshotMeta};
use crate::snapshot::OutgoingSnapshot;
use crate::state::TokenChange;

impl Engine {
    /// Takes Raft's messages, writes and committed entries, and processes them.
    pub(super) fn take_raft_output(&mut self) {
        let mut output = self.raft.take_output();
        let waiting = output.persist.iter_mut().flat_map(|persist| &mut persist.then_send);
        for (to, message) in output.send.iter_mut().chain(waiting).chain(&mut output.snapshots_to_send) {
            self.integrity_context().stamp(*to, message);
        }
        for (to, message) in output.send {
            self.send(to, PeerBody::Raft(message));
        }
        if let Some(persist) = output.persist {
            if !persist.records.is_empty() {
                self.cluster.condition.write_began(self.now, persist.id);
            }
            let then_send =
                persist.then_send.into_iter().map(|(to, message)| self.address(to, PeerBody::Raft(message)));
            let then_send = then_send.collect();
            let before =
                self.effects.persist.replace(Persist { id: persist.id, records: persist.records, then_send });
            assert!(before.is_none(), "one persist for each take_effects");
        }
        self.finish_received(output.installed);
        for (to, message) in output.snapshots_to_send {
            self.send_snapshot(to, message);
        }
        self.apply_committed(output.committed);
        self.reads.dropped(&output.reads_dropped);
        for (ticket, index) in output.reads {
            self.on_read_confirmed(ticket, index);
        }
    }

    /// Streams the current state to a member that lags behind the log.
    fn send_snapshot(&mut self, to: MemberId, message: RaftMessage) {
        let meta = message.snapshot.clone().expect("a snapshot message has metadata");
        probe!("snapshot_sent");
        assert_eq!(meta.index, self.state.applied().0, "raft announces the state as it is applied now");
        if !self.coordinate(|cluster, now, _| cluster.admits_snapshot_for(now, to)) {
            return self.raft.report_snapshot(to, false);
        }
        let message = self.address(to, PeerBody::Raft(message));
        let state = if to.is_witness() { self.state.view().for_witness() } else { self.state.view() };
        self.effects.send_snapshots.push(OutgoingSnapshot { message, meta, state });
    }

    /// Installs the received snapshot if Raft accepted it. Otherwise the local state is newer, and the
    /// snapshot is dropped.
    fn finish_received(&mut self, installed: Option<SnapshotMeta>) {
        let received = std::mem::take(&mut self.received);
        probe!("snapshot_received_too_late", installed.is_none() && !received.is_empty());
        let Some(meta) = installed else {
            return;
        };
        probe!("snapshot_installed");
        probe!("snapshot_installed_during_compaction", self.state.mvcc.is_sweeping());
        probe!("snapshot_installed_during_checkpoint", self.checkpoints.is_in_progress());
        probe!("snapshot_installed_under_watchers", self.watches.has_watchers());
        probe!("snapshot_installed_while_clients_wait", self.pending.len() > 0);
        let applied_before = self.state.applied().0;
        self.effects.installed = Some(Installed { index: meta.index, term: meta.term, applied_before });
        let received =
            received.into_iter().find(|(_, received)| received.state.applied() == (meta.index, meta.term));
        let (place, received) = received.expect("Raft installs only received snapshots");
        self.effects.received[place] = SnapshotVerdict::Installed;
        if self.state.auth().is_enabled() {
            // Invalidate all tokens, because the skipped entries may have changed their users.
            self.effects.tokens.push(TokenChange::AllVoid);
        }
        // I34
        let fork = self.state.history().compare(received.state.history()).fork_index();
        assert_eq!(fork, None, "snapshot {meta:?} would replace another history");
        self.garbage.extend(self.backlog.clear());
        self.replace_state(*received.state);
        self.publish_members();
        self.checkpoints.installed(meta.index, &self.state, self.config.release);
        self.watches.restored(&self.state.mvcc);
        self.fail_skipped_requests();
        self.verify(Integrity::on_installed);
        #[cfg(feature = "simulation")]
        crate::simulation::memory::renew(self.config.member.0);
        self.report_hash();
        self.raft.applied(meta.index);
        self.raft.set_snapshot(meta);
    }
}
