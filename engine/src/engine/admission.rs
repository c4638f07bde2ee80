//! The checks that a member makes before it proposes a client's command.
//!
//! They depend on flags, which differ between members, so they cannot run at apply. `state::apply` has the
//! replicated checks.

use super::Engine;
use super::quota::no_space;
use crate::command::{COMMAND_BYTES_MAX, Command, decode, etcd_size};
use crate::request::{Alarm, AlarmKind, LeaseGrantRequest, LeaseId, PutValue, RequestError, Txn, TxnOp};
use crate::state::grows;
use crate::storage::{deletable_keys, deletion_fits};
use bytes::Bytes;

/// How far a command in the log may exceed `--max-request-bytes`, because its layout is less compact than
/// protobuf.
const LAYOUT_OVERHEAD_BYTES_MAX: usize = 2 << 20;
/// The overhead of a put beyond its key and value, as counted by etcd's quota.
const PUT_COST_BYTES: u64 = 256;

impl Engine {
    /// Checks that this member can serve clients. `require_leader` is etcd's `hasleader` metadata.
    pub(super) fn admit_caller(&self, require_leader: bool) -> Result<(), RequestError> {
        if self.is_isolated() {
            return Err(RequestError::Corrupt);
        }
        // Return `NoLeader`, which makes clients fail over, because a majority may still confirm this
        // member's state within seconds.
        if self.integrity.evidence().has_diverged {
            return Err(RequestError::NoLeader);
        }
        let is_refused = require_leader && !self.cluster.has_leader(self.now, &self.raft);
        if is_refused { Err(RequestError::NoLeader) } else { Ok(()) }
    }

    /// Fails if too many requests are pending.
    pub(super) fn admit_waiting(&self) -> Result<(), RequestError> {
        let is_full = self.pending.len() >= self.config.pending_requests_max;
        probe!("too_many_requests", is_full);
        if is_full { Err(RequestError::TooManyRequests) } else { Ok(()) }
    }

    /// Checks the disk and the quota. Above the quota, it returns an alarm to propose instead of the command,
    /// so that a client that gets NOSPACE finds the alarm raised.
    pub(super) fn admit_growth(&mut self, command: &Command) -> Result<Option<Alarm>, RequestError> {
        if self.state.values().is_paged() && !deletion_fits(&self.state, command, &self.limits) {
            self.deletable_keys = Some(deletable_keys(&self.state, &self.limits));
            return Err(RequestError::RequestTooLarge);
        }
        if !grows(command) {
            return Ok(None);
        }
        if self.is_out_of_space() {
            return Err(RequestError::NoSpace);
        }
        // If a CORRUPT alarm is also raised, leave it to apply to reject the command with that error, as in
        // etcd.
        if self.state.has_alarm(AlarmKind::NoSpace) && !self.state.has_alarm(AlarmKind::Corrupt) {
            return Err(RequestError::NoSpace);
        }
        let has_room = !self.is_over_quota(cost(command));
        probe!("index_exceeded_memory_budget", self.is_index_full());
        probe!("quota_exceeded", !has_room);
        if !has_room {
            self.quota.rejected_bytes = cost(command);
        }
        Ok((!has_room).then_some(no_space(self.config.member)))
    }

    pub(super) fn is_out_of_space(&self) -> bool {
        !self.cluster.condition.has_log_room
            || self.is_flush_blocked()
            || self.cluster.is_quorum_full(&self.raft)
    }

    /// Whether `admit_growth` would reject the command based on state that may be stale: another member may
    /// have just committed a compaction or disarmed the alarm.
    pub(super) fn may_be_full(&self, command: &Command) -> bool {
        grows(command)
            && !self.is_out_of_space()
            && (self.state.has_alarm(AlarmKind::NoSpace) || self.is_over_quota(cost(command)))
    }

    /// Chooses the lease ID if the client has not, and raises the TTL to the minimum for this member's
    /// election timeout.
    pub(super) fn resolve_grant(&mut self, grant: LeaseGrantRequest) -> Command {
        let id = if grant.id == LeaseId(0) { self.choose_lease_id() } else { grant.id };
        Command::LeaseGrant { id, ttl_secs: grant.ttl_secs.max(self.config.lease_ttl_secs_min()) }
    }

    /// A positive, unused ID. If another member picks the same one, apply rejects the later grant.
    fn choose_lease_id(&mut self) -> LeaseId {
        loop {
            let id = LeaseId((self.random.next_u64() >> 1).cast_signed());
            if id != LeaseId(0) && !self.state.leases.contains(id) {
                return id;
            }
        }
    }
}

/// Checks the size of an encoded command. Any command that etcd would accept with the same
/// `--max-request-bytes` is accepted, unless it could not be read back.
pub(super) fn admit_size(command: &Bytes, max_bytes: usize) -> Result<(), RequestError> {
    let fits_in_etcd = || {
        command.len() - max_bytes <= LAYOUT_OVERHEAD_BYTES_MAX
            && decode(command.clone())
                .ok()
                .as_ref()
                .and_then(etcd_size)
                .is_some_and(|bytes| bytes <= max_bytes)
    };
    let fits = command.len() <= COMMAND_BYTES_MAX && (command.len() <= max_bytes || fits_in_etcd());
    if fits { Ok(()) } else { Err(RequestError::RequestTooLarge) }
}

/// Estimates the bytes that a command adds. Releases may differ in this, so apply uses `grows` instead.
fn cost(command: &Command) -> u64 {
    match command {
        Command::Put(put) => put_cost(&put.key, &put.value),
        Command::Txn(txn) => txn_cost(txn),
        Command::LeaseGrant { .. } => 64,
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
        | Command::Authenticate(_) => 0,
    }
}

fn put_cost(key: &[u8], value: &PutValue) -> u64 {
    let value_bytes = match value {
        PutValue::Set(value) => value.len(),
        PutValue::Keep => 0,
    };
    PUT_COST_BYTES + (key.len() + value_bytes) as u64
}

fn txn_cost(txn: &Txn) -> u64 {
    let ops = txn.success.iter().chain(&txn.failure);
    ops.map(|op| match op {
        TxnOp::Put(put) => put_cost(&put.key, &put.value),
        TxnOp::Txn(nested) => txn_cost(nested),
        TxnOp::Range(_) | TxnOp::DeleteRange(_) => 0,
    })
    .sum()
}
