//! Passes events to [`Integrity`], and carries out its decisions.

use super::Engine;
use crate::cluster::integrity::{Action, Context, Integrity};
use crate::cluster::{Evidence, divergence_alarms};
use crate::command::Command;
use crate::peer_message::PeerBody;
use crate::request::{Alarm, Caller};

impl Engine {
    pub(super) fn integrity_context(&self) -> Context<'_> {
        let Engine { now, config, state, raft, cluster, .. } = self;
        Context { now: *now, config, state, raft, peers: &cluster.peers }
    }

    pub(super) fn verify<T>(&mut self, event: impl FnOnce(&mut Integrity, Context<'_>) -> T) -> T {
        let Engine { now, config, state, raft, cluster, integrity, .. } = self;
        let result = event(integrity, Context { now: *now, config, state, raft, peers: &cluster.peers });
        if !self.integrity.actions.is_empty() {
            self.apply_verdicts();
        }
        result
    }

    fn apply_verdicts(&mut self) {
        for action in std::mem::take(&mut self.integrity.actions) {
            match action {
                Action::Send(to, body) => self.send(to, body),
                Action::Respond(message) => self.effects.send.push(message),
                Action::Log(member, reason) => self.reject_peer(member, reason),
                Action::Quarantine => self.raft.quarantine(),
                Action::RaiseAlarm(member) => {
                    divergence_alarms(member)
                        .into_iter()
                        .for_each(|alarm| self.propose_own(Command::AlarmActivate(alarm)));
                }
                Action::RequestAlarm(leader) => {
                    let commands = divergence_alarms(self.config.member).map(|alarm| {
                        self.proposals.encode_own(0, Caller::Member, Command::AlarmActivate(alarm)).bytes
                    });
                    self.send(leader, PeerBody::Forward(commands.into()));
                }
                Action::Exit(diverged) => self.effects.diverged = Some(diverged),
                Action::FetchState => self.needs_state = true,
            }
        }
    }

    #[doc(hidden)]
    pub fn evidence(&self) -> Evidence {
        self.integrity.evidence()
    }

    /// Whether this member serves no requests, because it has detected a second history and no leader can
    /// raise the alarm for it.
    pub(super) fn is_isolated(&self) -> bool {
        let evidence = self.integrity.evidence();
        evidence.is_isolated || evidence.is_alarm_due && self.raft.leader().is_none()
    }

    /// The active alarms. An isolated member adds its own.
    pub(super) fn alarms(&self) -> Vec<Alarm> {
        let mut alarms = self.state.alarms.clone();
        if self.is_isolated() {
            alarms.extend(divergence_alarms(self.config.member));
        }
        alarms.into_iter().collect()
    }

    /// Persists the commit index. Otherwise, after a restart, this member would let a second history replace
    /// entries that it had not recorded as committed.
    pub(super) fn record_commit(&mut self) {
        if self.cluster.condition.has_log_room && !self.is_witness() {
            self.raft.record_commit();
        }
    }
}
