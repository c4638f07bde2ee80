//! Finds a second history in a message whose sender is rejected, because the two histories have different members.
//!
//! | The sender | The accident | Who gets the alarm |
//! | --- | --- | --- |
//! | leads with another directory than the recorded one | A majority started empty, and founded the cluster again | the sender |
//! | has another directory, and the leader's state, unlike this member | The same, and this member has followed | the leader |
//! | was never a member | This side is from before the sender was added | this side |
//! | was removed, and contradicts a committed entry or asks for the alarm | This side replaced the member that remembers | this side |
//!
//! Anybody can send such a message, so an alarm needs the incarnation of the member that raises it. A history that an operator
//! has chosen, by a restore or a recovery, gets none from the members that it left behind.

use super::{explain, is_from_leader};
use crate::cluster::{RECOVERY_JUMP, TWO_HISTORIES};
use crate::command::{self, Command};
use crate::engine::Engine;
use crate::engine::reads::WaitingRead;
use crate::ids::MemberId;
use crate::peer_message::{PeerBody, PeerMessage};
use crate::raft::RaftMessage;
use bytes::Bytes;

/// A restore raises the term to the Unix time, which no cluster reaches by elections.
const RESTORED_TERM_MIN: u64 = 1_000_000_000;
/// A cluster that grew from one member is founded again if that member starts empty. Nobody knows its new incarnation, so for this
/// long it accepts any.
const FOUNDING_MS: u64 = 60_000;
const ACTION: &str = "raising the CORRUPT alarm; delete no data directory";

impl Engine {
    /// The reason to log, if the message shows a second history.
    pub(in crate::engine) fn examine_rejected(&mut self, message: &PeerMessage) -> Option<String> {
        if let PeerBody::Forward(commands) = &message.body {
            return self.examine_alarm_request(message, commands);
        }
        if let PeerBody::StateHash { index, hash } = message.body {
            return self.examine_hash(message.from, index, hash);
        }
        let (from, PeerBody::Raft(raft)) = (message.from, &message.body) else { return None };
        if self.state.members().contains_key(&from) {
            return self.examine_founder(message, raft);
        }
        let is_founding = (self.config.boot, self.state.members().len()) == (1, 1)
            && self.now.ms_since(self.started_at) < FOUNDING_MS
            && self.raft.term() < RESTORED_TERM_MIN;
        let is_credible =
            message.to_incarnation.is_some_and(|meant| meant == self.config.incarnation || is_founding);
        let is_left_behind = self.raft.committed().saturating_sub(raft.commit) > u64::from(RECOVERY_JUMP / 2);
        if !is_credible || is_left_behind {
            return None;
        }
        if self.state.removed().contains(&from) {
            return (raft.commit_term > 0 && self.raft.contradicts_commit(raft.commit, raft.commit_term))
                .then(|| {
                    self.raise_alarm_for(from);
                    explain(
                        &format!("removed member {from} has committed another entry {}", raft.commit),
                        ACTION,
                    )
                });
        }
        if self.state.alarms.contains(&TWO_HISTORIES) {
            let evidence = format!(
                "member {from} belongs to this cluster, but this member has no record of its addition"
            );
            return Some(explain(&evidence, ACTION));
        }
        // A deposed leader has missed additions too, so a quorum must confirm this one first.
        if self.raft.is_leader() && self.now >= self.backoff.unknown_sender {
            self.backoff.unknown_sender = self.now.plus_ms(self.config.election_timeout_ms);
            self.reads.push(WaitingRead::UnknownSender(from));
        }
        None
    }

    /// A cluster that is founded again repeats its terms, so Raft can take its log for a continuation of this one. The hashes
    /// differ, but this member would never see a majority against it, because it rejects a part of that majority.
    fn examine_hash(&mut self, from: MemberId, index: u64, hash: u128) -> Option<String> {
        if !self.state.members().contains_key(&from) || !self.is_hash_of_differing_leader(index, hash) {
            return None;
        }
        self.begin_conflict(&format!(
            "the leader's state differs from this member's, and equals that of another data directory of member {from}"
        ));
        self.conflict.clone()
    }

    /// A member that has met this history no longer campaigns, so its request is the only evidence if its removal committed first.
    fn examine_alarm_request(&mut self, message: &PeerMessage, commands: &[Bytes]) -> Option<String> {
        let from = message.from;
        let is_credible =
            self.state.removed().contains(&from) && message.to_incarnation == Some(self.config.incarnation);
        let request = command::decode(commands.last().filter(|_| is_credible)?.clone()).ok()?;
        (request.command == Command::AlarmActivate(TWO_HISTORIES)).then(|| {
            self.raise_alarm_for(from);
            explain(&format!("removed member {from} has committed other entries"), ACTION)
        })
    }

    /// The state now has every member that was added before that message arrived.
    pub(in crate::engine) fn check_unknown_sender(&mut self, from: MemberId) {
        if !self.state.members().contains_key(&from) && !self.state.removed().contains(&from) {
            self.raise_alarm_for(from);
        }
    }

    fn examine_founder(&mut self, message: &PeerMessage, raft: &RaftMessage) -> Option<String> {
        let from = message.from;
        let is_replaced = self.state.members()[&from].incarnation? != message.from_incarnation;
        if !is_replaced
            || !is_from_leader(raft)
            || raft.term >= RESTORED_TERM_MIN
            || self.state.mvcc.revision() == 1
        {
            return None;
        }
        // With the incarnations of that history. The response to a forged message is therefore rejected.
        let request = self.alarm_request(from, raft.term).map(|request| PeerMessage {
            from_incarnation: message.to_incarnation.unwrap_or(request.from_incarnation),
            to_incarnation: Some(message.from_incarnation),
            ..request
        });
        self.effects.send.extend(request);
        Some(explain(
            &format!("member {from} leads with another data directory, so a majority has lost its data"),
            ACTION,
        ))
    }
}
