//! Commands that can delete any number of keys, and the progress of one that is applied in slices.
//!
//! A suspended command leaves the state in the middle of a revision. The engine therefore slices commands
//! only on a private copy of the state.

use super::State;
use super::apply::{Effect, LeaseChange};
use crate::command::Command;
use crate::ids::{Grant, LeaseId};
use crate::key_range::KeyRange;
use crate::lease::LeaseKeys;
use crate::mvcc::SuspendedWrite;
use crate::request::{DeleteRangeRequest, DeleteRangeResponse, RequestError, Txn, TxnOp};
use crate::txn::{self, Execution};
use bytes::Bytes;

/// How far an admitted command has been applied.
#[derive(Debug, Default)]
pub(crate) struct Progress {
    /// Set if an alarm or RBAC rejects the command.
    pub(super) rejection: Option<RequestError>,
    pub(super) effect: Effect,
    write: Option<SuspendedWrite>,
    delete: Option<DeleteRangeResponse>,
    txn: Option<Execution>,
    /// The keys of the lease that is being revoked, and the next one to delete.
    revoke: Option<(LeaseKeys, Bytes)>,
    /// The number of grants of a `LeaseExpire` command that have been processed.
    expired: usize,
}

impl Progress {
    pub(super) fn new(rejection: Option<RequestError>) -> Progress {
        Progress { rejection, ..Progress::default() }
    }
}

impl State {
    /// An upper bound on the keys of this state that a command deletes. Takes O(log n) per operation.
    pub(crate) fn deletions_max(&self, command: &Command) -> u64 {
        let of_lease = |id| self.leases.attached(id).map_or(0, LeaseKeys::len);
        match command {
            Command::DeleteRange(delete) => self.range_deletions_max(&delete.range),
            Command::Txn(txn) => self.txn_deletions_max(txn),
            Command::LeaseRevoke(id) => of_lease(*id),
            Command::LeaseExpire(grants) => grants.iter().map(|grant| of_lease(grant.lease)).sum(),
            Command::Put(_)
            | Command::Compact(_)
            | Command::LeaseGrant { .. }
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

    fn range_deletions_max(&self, range: &KeyRange) -> u64 {
        match range {
            KeyRange::One(_) => 1,
            KeyRange::Span { .. } | KeyRange::From(_) => self.mvcc.current().live_count(range),
        }
    }

    fn txn_deletions_max(&self, txn: &Txn) -> u64 {
        let of_op = |op: &TxnOp| match op {
            TxnOp::DeleteRange(delete) => self.range_deletions_max(&delete.range),
            TxnOp::Txn(nested) => self.txn_deletions_max(nested),
            TxnOp::Range(_) | TxnOp::Put(_) => 0,
        };
        txn.success.iter().map(of_op).sum::<u64>().max(txn.failure.iter().map(of_op).sum())
    }

    /// Runs or continues a DeleteRange. Returns `None` if it is suspended.
    pub(super) fn delete_range(
        &mut self,
        request: &DeleteRangeRequest,
        progress: &mut Progress,
        keys_left: &mut u64,
    ) -> Option<DeleteRangeResponse> {
        let mut write = self.mvcc.resume_write(progress.write.take());
        let response = progress.delete.get_or_insert_with(txn::empty_delete_response);
        if !txn::delete_range(&mut write, &mut self.leases, request, response, keys_left) {
            progress.write = Some(write.suspend());
            return None;
        }
        progress.effect.add(write.finish());
        progress.delete.take()
    }

    /// Runs or continues a transaction. Returns `None` if it is suspended.
    pub(super) fn run_txn(
        &mut self,
        txn: &Txn,
        progress: &mut Progress,
        keys_left: &mut u64,
    ) -> Result<Option<Execution>, RequestError> {
        let mut write = self.mvcc.resume_write(progress.write.take());
        let execution = match &mut progress.txn {
            Some(execution) => execution,
            none => none.insert(txn::begin(&mut write, &mut self.leases, txn)?),
        };
        if !execution.resume(&mut write, &mut self.leases, txn, keys_left) {
            progress.write = Some(write.suspend());
            return Ok(None);
        }
        progress.effect.add(write.finish());
        Ok(progress.txn.take())
    }

    /// Runs or continues the expiry of `grants`. Returns whether it has finished.
    pub(super) fn expire(
        &mut self,
        grants: &[Grant],
        progress: &mut Progress,
        keys_left: &mut u64,
    ) -> Result<bool, RequestError> {
        while let Some(grant) = grants.get(progress.expired) {
            // A client may have revoked the lease, and been granted its ID again, while the expiry was in
            // flight.
            let is_due = progress.revoke.is_some() || self.leases.is_granted(*grant);
            if is_due && !self.end_lease(grant.lease, progress, keys_left)? {
                return Ok(false);
            }
            progress.expired += 1;
        }
        Ok(true)
    }

    /// Deletes the lease and its keys in one revision, and returns whether it has finished. I10: it is called
    /// only for a committed command that names this lease or its grant.
    pub(super) fn end_lease(
        &mut self,
        id: LeaseId,
        progress: &mut Progress,
        keys_left: &mut u64,
    ) -> Result<bool, RequestError> {
        let (keys, start) = match progress.revoke.take() {
            Some(suspended) => suspended,
            None => (self.leases.end(id)?, Bytes::new()),
        };
        let mut write = self.mvcc.resume_write(progress.write.take());
        let mut rest = keys.iter_from(&start);
        let slice = rest.by_ref().take(usize::try_from(*keys_left).unwrap_or(usize::MAX));
        let slice: Vec<&[u8]> = slice.map(AsRef::as_ref).collect();
        *keys_left -= slice.len() as u64;
        // I9: this asserts that the keys exist.
        write.delete_live(&slice);
        if let Some(next) = rest.next() {
            progress.write = Some(write.suspend());
            progress.revoke = Some((keys.clone(), next.clone()));
            return Ok(false);
        }
        probe!("lease_with_keys_ended", keys.len() >= 2);
        progress.effect.add(write.finish());
        progress.effect.leases.push(LeaseChange::Ended(id));
        Ok(true)
    }
}
