//! Applies commands, which is the only way to change the replicated state.
//!
//! `apply` takes no time, seed or configuration, so members that apply the same log hold the same state (I5).
//! A rejection is part of the outcome and is the same on every member. Any other failure is a panic.

use super::{LEASE_TTL_SECS_MAX, Progress, State};
use crate::command::{Caller, Command, DowngradeStep, Proposal};
use crate::gate::{Gate, Phase};
use crate::ids::{Grant, LeaseId, MemberId};
use crate::membership::Member;
use crate::mvcc::{RecordRef, View};
use crate::release::Release;
use crate::request::{
    Alarm, AlarmKind, AuthChange, Authenticate, Authenticated, DeleteRangeResponse, LeaseGrantResponse,
    RequestError, Secret, Txn, TxnOp, TxnResponse,
};
use crate::txn::{self, Unfinished};

/// The result of applying one command.
#[derive(Debug)]
pub(crate) struct Applied {
    /// The outcome to report to the client.
    pub(crate) outcome: Result<Outcome, RequestError>,
    /// The changes that it made. A rejected command makes none.
    pub(crate) effect: Effect,
    /// The store's revision after the command.
    pub(crate) revision: i64,
}

/// The outcome of a successful command, by kind of command.
#[derive(Debug)]
pub(crate) enum Outcome {
    /// The previous version of the key, if it was requested and the key existed.
    Put(Option<RecordRef>),
    /// Keys were deleted.
    DeleteRange(DeleteRangeResponse),
    /// A transaction ran.
    Txn(TxnResponse),
    /// A transaction ran. Its deferred ranges must still be evaluated on this view of the resulting store.
    UnfinishedTxn(Unfinished, View),
    /// The store was compacted. Holds a view from before the compaction.
    Compact(View),
    /// A lease was granted.
    LeaseGrant(LeaseGrantResponse),
    /// A lease was revoked.
    LeaseRevoke,
    /// The alarms that were raised or disarmed.
    Alarm(Vec<Alarm>),
    /// The members after a membership change.
    Members(Vec<Member>),
    /// The cluster version before the downgrade request took effect.
    Downgrade(Release),
    /// Users, roles or permissions were changed.
    AuthChange,
    /// A login succeeded.
    Authenticated(Authenticated),
    /// A member's internal command was applied. No client waits for a response.
    Internal,
}

/// The changes made by a command.
#[derive(Debug, Default)]
pub(crate) struct Effect {
    /// Changes to keys, in order. They span at most one revision, unless several leases expired.
    pub(crate) changes: Vec<RecordRef>,
    /// Changes to leases, for the leader's deadlines.
    pub(crate) leases: Vec<LeaseChange>,
    /// The member that was added, removed, promoted or updated.
    pub(crate) member: Option<MemberId>,
    /// Changes to simple tokens, which every member keeps in memory.
    pub(crate) tokens: Vec<TokenChange>,
}

/// An update for the table of simple tokens. Tokens are not part of the replicated state, so a member starts
/// with none.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TokenChange {
    /// A new token.
    Issued {
        /// The user that it was issued to.
        user: String,
        /// The token as the client will send it.
        token: Secret,
    },
    /// Invalidates the tokens of a user that was deleted or whose password changed.
    OfUserVoid(String),
    /// Invalidates all tokens.
    AllVoid,
}

/// A lease change that affects the leader's deadlines.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LeaseChange {
    /// A new lease and its TTL in seconds.
    Granted(Grant, i64),
    /// The lease was revoked or expired.
    Ended(LeaseId),
    /// The lease's remaining TTL was cleared, which restores its full TTL.
    Cleared(LeaseId),
}

impl State {
    /// Applies one command. Returns `None` if it is a duplicate, is too old for the deduplication window, or
    /// is from a removed member.
    pub(crate) fn apply(&mut self, proposal: &Proposal) -> Option<Applied> {
        let mut progress = self.admit(proposal)?;
        let applied = self.resume(&proposal.command, &mut progress, &mut { u64::MAX });
        Some(applied.expect("no command reaches the deletion limit"))
    }

    /// The first half of `apply`. `resume` must then be called until the command is finished.
    pub(crate) fn admit(&mut self, proposal: &Proposal) -> Option<Progress> {
        if self.removed.contains(&proposal.id.member) {
            return None;
        }
        // I13
        if !self.window.admit(proposal.id) {
            return None;
        }
        let Proposal { caller, command, .. } = proposal;
        let rejection = self.alarm_error(command).or_else(|| self.authorize(caller, command).err());
        let rejection = rejection.or((!self.passes_gate(caller, command)).then_some(Gate::REJECTION));
        if rejection.is_none() {
            self.note_alarm_origin(caller, command);
        }
        Some(Progress::new(rejection))
    }

    /// I39: an alarm counts as member-raised only if no operator has raised it since it was last disarmed.
    fn note_alarm_origin(&mut self, caller: &Caller, command: &Command) {
        let (Command::AlarmActivate(alarm) | Command::AlarmDeactivate(alarm)) = command else { return };
        if alarm.kind != AlarmKind::NoSpace {
            return;
        }
        if matches!(command, Command::AlarmDeactivate(_)) || *caller != Caller::Member {
            self.own_alarms.remove(&alarm.member);
        } else if !self.alarms.contains(alarm) {
            self.own_alarms.insert(alarm.member);
        }
    }

    /// Continues an admitted command. Returns `None` if it is suspended because it has deleted `keys_left`
    /// keys. The result does not depend on where it is suspended.
    pub(crate) fn resume(
        &mut self,
        command: &Command,
        progress: &mut Progress,
        keys_left: &mut u64,
    ) -> Option<Applied> {
        let outcome = match progress.rejection {
            Some(rejection) => Err(rejection),
            None => self.run(command, progress, keys_left).transpose()?,
        };
        Some(Applied {
            outcome,
            effect: std::mem::take(&mut progress.effect),
            revision: self.mvcc.revision(),
        })
    }

    /// Whether applying these commands from etcd's log would leave the keys, the compacted revision, the
    /// leases, the alarms and the auth state unchanged.
    pub fn is_unchanged_by(&self, commands: &[(Caller, Command)]) -> bool {
        let summary = |state: &State| {
            let leases: Vec<_> =
                state.leases.iter().map(|lease| (lease.id, lease.granted_ttl_secs)).collect();
            (state.mvcc.hash(), leases, state.alarms.clone(), state.auth.is_enabled(), state.auth.sum())
        };
        let mut after = self.clone();
        for (caller, command) in commands {
            if after.alarm_error(command).is_none() && after.authorize(caller, command).is_ok() {
                // etcd has no limit on compares, so it may have applied a transaction that exceeds the limit
                // here. Any other rejected command was also rejected by etcd.
                let outcome = after.run(command, &mut Progress::default(), &mut { u64::MAX });
                if matches!(outcome, Err(RequestError::TooManyKeysCompared)) {
                    return false;
                }
            }
        }
        summary(&after) == summary(self)
    }

    /// NOSPACE rejects commands that grow the state, and CORRUPT all that touch keys or leases (etcd's capped
    /// and corrupt appliers).
    fn alarm_error(&self, command: &Command) -> Option<RequestError> {
        if command.changes_data() && self.has_alarm(AlarmKind::Corrupt) {
            return Some(RequestError::Corrupt);
        }
        if grows(command) && self.has_alarm(AlarmKind::NoSpace) {
            return Some(RequestError::NoSpace);
        }
        None
    }

    /// Whether any member has raised this alarm.
    pub(crate) fn has_alarm(&self, kind: AlarmKind) -> bool {
        self.alarms.iter().any(|alarm| alarm.kind == kind)
    }

    /// Runs or continues a command. Returns `None` if it is suspended.
    fn run(
        &mut self,
        command: &Command,
        progress: &mut Progress,
        keys_left: &mut u64,
    ) -> Result<Option<Outcome>, RequestError> {
        Ok(match command {
            Command::DeleteRange(delete) => {
                self.delete_range(delete, progress, keys_left).map(Outcome::DeleteRange)
            }
            Command::Txn(txn) => self.run_txn(txn, progress, keys_left)?.map(|done| match done.finish() {
                Ok(response) => Outcome::Txn(response),
                Err(unfinished) => Outcome::UnfinishedTxn(unfinished, self.mvcc.view()),
            }),
            Command::LeaseRevoke(id) => {
                self.end_lease(*id, progress, keys_left)?.then_some(Outcome::LeaseRevoke)
            }
            Command::LeaseExpire(grants) => {
                self.expire(grants, progress, keys_left)?.then_some(Outcome::Internal)
            }
            bounded => Some(self.run_bounded(bounded, &mut progress.effect)?),
        })
    }

    /// Runs a command that deletes no keys.
    fn run_bounded(&mut self, command: &Command, effect: &mut Effect) -> Result<Outcome, RequestError> {
        match command {
            Command::DeleteRange(_) | Command::Txn(_) | Command::LeaseRevoke(_) | Command::LeaseExpire(_) => {
                unreachable!("commands that delete keys run in slices")
            }
            Command::Put(put) => {
                let mut write = self.mvcc.write();
                let prev = txn::put(&mut write, &mut self.leases, put)?;
                effect.add(write.finish());
                Ok(Outcome::Put(prev))
            }
            Command::Compact(revision) => {
                self.mvcc.compact(*revision)?;
                Ok(Outcome::Compact(self.mvcc.before_compaction()))
            }
            Command::LeaseGrant { id, ttl_secs } => {
                if *ttl_secs > LEASE_TTL_SECS_MAX {
                    return Err(RequestError::LeaseTtlTooLarge);
                }
                let grant = self.leases.grant(*id, *ttl_secs)?;
                effect.leases.push(LeaseChange::Granted(grant, *ttl_secs));
                Ok(Outcome::LeaseGrant(LeaseGrantResponse { id: *id, ttl_secs: *ttl_secs }))
            }
            Command::LeaseRemaining(notes) => {
                for (grant, remaining_secs) in notes {
                    self.note_remaining(*grant, *remaining_secs, effect);
                }
                Ok(Outcome::Internal)
            }
            Command::AlarmActivate(alarm) => Ok(Outcome::Alarm(vec![self.activate_alarm(*alarm, effect)])),
            Command::AlarmDeactivate(alarm) => {
                let was_raised = self.alarms.remove(alarm);
                Ok(Outcome::Alarm(if was_raised { vec![*alarm] } else { Vec::new() }))
            }
            Command::Attributes(attributes) => {
                self.set_attributes(attributes);
                Ok(Outcome::Internal)
            }
            Command::Membership(change, rules) => {
                self.change_membership(change, *rules)?;
                effect.member = Some(change.member());
                Ok(Outcome::Members(self.members.values().cloned().collect()))
            }
            Command::MembershipRefused(refusal) => Err((*refusal).into()),
            Command::Downgrade(step) => self.downgrade_step(*step),
            Command::Auth(change) => self.change_auth(change, effect),
            Command::Authenticate(checked) => self.authenticate(checked, effect),
        }
    }

    fn downgrade_step(&mut self, step: DowngradeStep) -> Result<Outcome, RequestError> {
        match step {
            DowngradeStep::Enable(to) => Ok(Outcome::Downgrade(self.enable_downgrade(to)?)),
            DowngradeStep::Lower(to) => {
                self.lower_version(to);
                Ok(Outcome::Internal)
            }
            DowngradeStep::Cancel => Ok(Outcome::Downgrade(self.cancel_downgrade())),
        }
    }

    fn change_auth(&mut self, change: &AuthChange, effect: &mut Effect) -> Result<Outcome, RequestError> {
        self.auth.change(change)?;
        effect.tokens.extend(invalidated_tokens(change));
        Ok(Outcome::AuthChange)
    }

    /// Issues a token on every member. Its second half is this entry's index, so that a member that has not
    /// applied the entry yet can wait for it.
    fn authenticate(&self, checked: &Authenticate, effect: &mut Effect) -> Result<Outcome, RequestError> {
        let Authenticate { name, token, auth_revision } = checked;
        self.auth.admits_log_in(name, *auth_revision)?;
        let index = self.applied.0;
        let token = [token.expose().as_ref(), format!(".{index}").as_bytes()].concat();
        effect.tokens.push(TokenChange::Issued { user: name.clone(), token: Secret::new(token) });
        Ok(Outcome::Authenticated(Authenticated { index, auth_revision: self.auth.revision() }))
    }

    fn note_remaining(&mut self, grant: Grant, remaining_secs: Option<i64>, effect: &mut Effect) {
        if !self.leases.is_granted(grant) {
            return;
        }
        match remaining_secs {
            Some(secs) => self.leases.checkpoint(grant.lease, secs),
            None => {
                self.leases.clear_remaining(grant.lease);
                effect.leases.push(LeaseChange::Cleared(grant.lease));
            }
        }
    }

    /// Whether the cutover gate allows the command (I31).
    fn passes_gate(&self, caller: &Caller, command: &Command) -> bool {
        match (self.gate.phase, command) {
            (Phase::Open, _) => !caller.is_replay(),
            (Phase::Shadow, Command::LeaseRemaining(_)) => true,
            (Phase::Shadow, _) => caller.is_replay() || !command.changes_data(),
            (Phase::Closed, _) => !command.changes_data() && !matches!(command, Command::Auth(_)),
        }
    }

    /// Raises an alarm, or changes the cutover gate if the alarm encodes one. Returns the active alarm.
    fn activate_alarm(&mut self, alarm: Alarm, effect: &mut Effect) -> Alarm {
        if let Some(wanted) = Gate::of_alarm(alarm) {
            self.change_gate(wanted, effect);
            return self.gate.to_alarm();
        }
        self.alarms.insert(alarm);
        alarm
    }

    /// Advances the cutover gate. A phase change resets each lease to its full TTL, because the leases'
    /// clients are moving between clusters.
    fn change_gate(&mut self, wanted: Gate, effect: &mut Effect) {
        if wanted != self.gate.next(wanted.phase) {
            return;
        }
        if std::mem::replace(&mut self.gate, wanted).phase != wanted.phase {
            let recorded = self.leases.iter().filter(|lease| lease.remaining_ttl_secs.is_some());
            for grant in Vec::from_iter(recorded.map(|lease| lease.grant())) {
                self.note_remaining(grant, None, effect);
            }
        }
    }
}

impl Effect {
    /// Appends the changes of one revision.
    pub(super) fn add(&mut self, changes: Vec<RecordRef>) {
        if self.changes.is_empty() {
            self.changes = changes;
        } else {
            self.changes.extend(changes);
        }
    }
}

/// Whether a command can make the state larger, as etcd's quota counts it: puts (anywhere in a transaction)
/// and grants.
pub(crate) fn grows(command: &Command) -> bool {
    match command {
        Command::Put(_) | Command::LeaseGrant { .. } => true,
        Command::Txn(txn) => puts(txn),
        Command::DeleteRange(_)
        | Command::Compact(_)
        | Command::LeaseRevoke(_)
        | Command::LeaseExpire(_)
        | Command::LeaseRemaining(_)
        | Command::AlarmActivate(_)
        | Command::AlarmDeactivate(_)
        | Command::Attributes(_)
        | Command::Membership(..)
        | Command::MembershipRefused(_)
        | Command::Downgrade(_)
        | Command::Auth(_)
        | Command::Authenticate(_) => false,
    }
}

/// The tokens that a change invalidates.
fn invalidated_tokens(change: &AuthChange) -> Option<TokenChange> {
    match change {
        AuthChange::Disable => Some(TokenChange::AllVoid),
        AuthChange::UserDelete(name) | AuthChange::UserChangePassword { name, .. } => {
            Some(TokenChange::OfUserVoid(name.clone()))
        }
        AuthChange::Enable
        | AuthChange::UserAdd { .. }
        | AuthChange::UserGrantRole { .. }
        | AuthChange::UserRevokeRole { .. }
        | AuthChange::RoleAdd(_)
        | AuthChange::RoleDelete(_)
        | AuthChange::RoleGrantPermission { .. }
        | AuthChange::RoleRevokePermission { .. } => None,
    }
}

fn puts(txn: &Txn) -> bool {
    txn.success.iter().chain(&txn.failure).any(|op| match op {
        TxnOp::Put(_) => true,
        TxnOp::Txn(nested) => puts(nested),
        TxnOp::Range(_) | TxnOp::DeleteRange(_) => false,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::Caller;
    use crate::ids::{CommandId, Incarnation, MemberId};
    use crate::membership::MemberAttributes;
    use crate::memory_member::first_state;

    fn publish(state: &mut State, incarnation: u64, name: &str) {
        let id = CommandId { member: MemberId(1), boot: 1, number: 0 };
        let command = Command::Attributes(MemberAttributes {
            id: MemberId(1),
            name: name.to_owned(),
            client_urls: vec![format!("http://{name}:2379")],
            incarnation: Incarnation(incarnation),
            release: Release::THIS,
        });
        state
            .apply(&Proposal { id, caller: Caller::Member, command })
            .expect("a member's own commands are not deduplicated");
    }

    #[test]
    fn attributes_from_replaced_disk_are_ignored() {
        let mut state = first_state(3).1;
        publish(&mut state, 7, "first");
        publish(&mut state, 8, "imposter");
        publish(&mut state, 7, "renamed");
        let member = &state.members()[&MemberId(1)];
        assert_eq!((member.incarnation, member.name.as_str()), (Some(Incarnation(7)), "renamed"));
        publish(&mut state, 8, "imposter");
        assert_eq!(state.members()[&MemberId(1)].name, "renamed");
    }
}
