//! Limits the bytes that a leader has sent to a follower without an acknowledgement.
//!
//! raft-rs limits only the number of appends. Those for a stalled follower wait in the transport, where they
//! keep entries in memory that the log has released. A follower whose window is full is paused, and later
//! catches up from the log or the WAL.

use super::Driver;
use crate::ids::MemberId;
use crate::raft::convert::message_into_raft;
use crate::raft::{RaftMessage, RaftMessageKind};
use raft::{Progress, ProgressState};
use std::collections::VecDeque;

/// The position of an append's last entry, and the size of all its entries.
#[derive(Debug)]
struct Sent {
    index: u64,
    term: u64,
    size_bytes: usize,
}

/// One follower's unacknowledged appends.
#[derive(Debug, Default)]
pub(super) struct SendWindow {
    sent: VecDeque<Sent>,
    size_bytes: usize,
    is_full: bool,
}

impl SendWindow {
    /// Records a sent append. Drops earlier ones at or after its index, because `release` requires ascending
    /// order and raft-rs can rewind and resend between two calls of `release`.
    fn push(&mut self, new: Sent) {
        while let Some(sent) = self.sent.pop_back_if(|sent| sent.index >= new.index) {
            self.size_bytes -= sent.size_bytes;
        }
        self.size_bytes += new.size_bytes;
        self.sent.push_back(new);
    }

    /// Removes the appends that were acknowledged, or that raft-rs will resend.
    fn release(&mut self, progress: &Progress) {
        let is_streaming = progress.state == ProgressState::Replicate;
        while let Some(sent) = self.sent.pop_front_if(|sent| sent.index <= progress.matched || !is_streaming)
        {
            self.size_bytes -= sent.size_bytes;
        }
        while let Some(sent) = self.sent.pop_back_if(|sent| sent.index >= progress.next_idx) {
            self.size_bytes -= sent.size_bytes;
        }
    }
}

impl Driver {
    pub(super) fn note_sent(&mut self, to: MemberId, message: &RaftMessage) {
        let Some(last) = message.entries.last() else { return };
        let size_bytes = message.entries.iter().map(|entry| entry.data.len()).sum();
        self.send_windows.entry(to).or_default().push(Sent {
            index: last.index,
            term: last.term,
            size_bytes,
        });
    }

    /// Pauses the followers whose window is full, and resumes the others.
    pub(super) fn update_send_windows(&mut self) {
        let (bytes_max, is_leader) = (self.backlog_bytes_max() / 2, self.is_leader());
        let raft = &mut self.raw.raft;
        self.send_windows.retain(|to, window| {
            let Some(progress) = raft.prs().get(to.0) else { return false };
            window.release(progress);
            let is_full = window.size_bytes > bytes_max;
            if std::mem::replace(&mut window.is_full, is_full) != is_full {
                probe!("send_window_full", is_full);
                raft.adjust_max_inflight_msgs(to.0, if is_full { 0 } else { raft.max_inflight });
                if is_leader && !is_full {
                    raft.send_append(to.0);
                }
            }
            true
        });
    }

    /// Sends an empty append to a paused follower. Its response reveals whether entries or acknowledgements
    /// were lost.
    pub(super) fn probe_full_window(&mut self, to: MemberId) {
        let window = self.send_windows.get(&to).filter(|window| window.is_full && self.is_leader());
        let Some(&Sent { index, term: log_term, .. }) = window.and_then(|window| window.sent.back()) else {
            return;
        };
        let (kind, term, commit) = (RaftMessageKind::Append, self.term(), self.committed());
        let message = RaftMessage { kind, term, index, log_term, commit, ..RaftMessage::default() };
        self.raw.raft.msgs.push(message_into_raft(self.me, to, message));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn resent_appends_do_not_keep_window_full() {
        let mut window = SendWindow::default();
        [4, 5, 2, 3].into_iter().for_each(|index| window.push(Sent { index, term: 1, size_bytes: 100 }));
        let mut progress = Progress::new(4, 8);
        (progress.state, progress.matched) = (ProgressState::Replicate, 3);
        window.release(&progress);
        assert_eq!(window.size_bytes, 0);
    }
}
