//! Maps each command and read to the permissions that it needs. `Auth::decide` checks them.
//!
//! A lease gives access to its keys, because revoking it deletes them. Revoking or renewing a lease, or
//! attaching a key to it, therefore needs write permission for all its keys. Listing its keys needs read
//! permission for them, and listing all leases needs it for the keys of every lease. Administrators skip
//! these checks.

use super::State;
use crate::auth::Asked;
use crate::command::{Caller, Command};
use crate::ids::LeaseId;
use crate::key_range::KeyRange;
use crate::lease::LeaseKeys;
use crate::request::{
    AuthRead, DeleteRangeRequest, PutLease, PutRequest, RangeRequest, RequestError, Txn, TxnOp,
};

type Decision = Result<(), RequestError>;

impl State {
    /// Checks that the caller may perform every part of a command.
    pub(super) fn authorize(&self, caller: &Caller, command: &Command) -> Decision {
        match command {
            Command::Put(put) => self.authorize_put(caller, put),
            Command::DeleteRange(delete) => self.authorize_delete(caller, delete),
            Command::Txn(txn) => self.authorize_txn(caller, txn),
            Command::LeaseGrant { .. } => self.auth.decide(caller, Asked::BeSomebody),
            Command::LeaseRevoke(lease) => {
                self.auth.decide(caller, Asked::BeSomebody)?;
                self.authorize_lease_write(caller, *lease)
            }
            Command::Compact(_)
            | Command::LeaseExpire(_)
            | Command::LeaseRemaining(_)
            | Command::AlarmActivate(_)
            | Command::AlarmDeactivate(_)
            | Command::Attributes(_)
            | Command::Membership(..)
            | Command::MembershipRefused(_)
            | Command::Downgrade(_)
            | Command::Auth(_) => self.auth.decide(caller, Asked::Administer),
            // The password has already been verified, and no permission is needed.
            Command::Authenticate(_) => Ok(()),
        }
    }

    /// Checks that the caller may read this range.
    pub(crate) fn authorize_range(&self, caller: &Caller, range: &RangeRequest) -> Decision {
        self.auth.decide(caller, Asked::Read(&range.range))
    }

    /// Checks a whole transaction, including nested transactions and both branches. Compares count as reads.
    pub(crate) fn authorize_txn(&self, caller: &Caller, txn: &Txn) -> Decision {
        if !self.auth.is_enabled() {
            return Ok(());
        }
        for compare in &txn.compares {
            self.auth.decide(caller, Asked::Read(&compare.range))?;
        }
        for op in txn.success.iter().chain(&txn.failure) {
            match op {
                TxnOp::Range(range) => self.authorize_range(caller, range)?,
                TxnOp::Put(put) => self.authorize_put(caller, put)?,
                TxnOp::DeleteRange(delete) => self.authorize_delete(caller, delete)?,
                TxnOp::Txn(nested) => self.authorize_txn(caller, nested)?,
            }
        }
        Ok(())
    }

    pub(crate) fn authorize_put(&self, caller: &Caller, put: &PutRequest) -> Decision {
        if !self.auth.is_enabled() {
            return Ok(());
        }
        let key = KeyRange::One(put.key.clone());
        self.auth.decide(caller, Asked::Write(&key))?;
        if let PutLease::Set(lease) = put.lease {
            self.authorize_lease_write(caller, lease)?;
        }
        if put.prev_kv { self.auth.decide(caller, Asked::Read(&key)) } else { Ok(()) }
    }

    pub(crate) fn authorize_delete(&self, caller: &Caller, delete: &DeleteRangeRequest) -> Decision {
        self.auth.decide(caller, Asked::Write(&delete.range))?;
        if delete.prev_kv { self.auth.decide(caller, Asked::Read(&delete.range)) } else { Ok(()) }
    }

    /// Checks that the caller may renew a lease.
    pub(crate) fn authorize_renewal(&self, caller: &Caller, lease: LeaseId) -> Decision {
        self.auth.decide(caller, Asked::BeSomebody)?;
        self.authorize_lease_write(caller, lease)
    }

    /// Checks that the caller may read a lease's TTL, and its keys if `keys` is set.
    pub(crate) fn authorize_time_to_live(&self, caller: &Caller, lease: LeaseId, keys: bool) -> Decision {
        self.auth.decide(caller, Asked::BeSomebody)?;
        if keys { self.authorize_lease_read(caller, lease) } else { Ok(()) }
    }

    /// Checks that the caller may list all leases.
    pub(crate) fn authorize_lease_list(&self, caller: &Caller) -> Decision {
        self.auth.decide(caller, Asked::BeSomebody)?;
        if self.auth.decide(caller, Asked::Administer).is_ok() {
            return Ok(());
        }
        self.leases.iter().try_for_each(|lease| self.authorize_lease_read(caller, lease.id))
    }

    pub(crate) fn authorize_grant(&self, caller: &Caller) -> Decision {
        self.auth.decide(caller, Asked::BeSomebody)
    }

    /// Reading the status, the members and the alarms needs only valid credentials, as in etcd. Probes and
    /// backup tools use certificates whose name matches no user.
    pub(crate) fn authorize_any_user(&self, caller: &Caller) -> Decision {
        match caller {
            Caller::User(_) => Ok(()),
            Caller::Anonymous | Caller::Member => self.auth.decide(caller, Asked::BeSomebody),
        }
    }

    /// Checks that the caller is an administrator.
    pub(crate) fn authorize_administrator(&self, caller: &Caller) -> Decision {
        self.auth.decide(caller, Asked::Administer)
    }

    /// Checks that the caller may watch these keys.
    pub(crate) fn authorize_watch(&self, caller: &Caller, range: &KeyRange) -> Decision {
        self.auth.decide(caller, Asked::Read(range))
    }

    /// Checks that the caller may perform this read of users or roles.
    pub(crate) fn authorize_auth_read(&self, caller: &Caller, read: &AuthRead) -> Decision {
        match read {
            // Clients use this to find out whether they must log in.
            AuthRead::Status => Ok(()),
            AuthRead::UserList | AuthRead::RoleList => self.auth.decide(caller, Asked::Administer),
            AuthRead::UserGet(name) => self.auth.decide(caller, Asked::SeeUser(name)),
            AuthRead::RoleGet(name) => self.auth.decide(caller, Asked::SeeRole(name)),
        }
    }

    fn authorize_lease_write(&self, caller: &Caller, lease: LeaseId) -> Decision {
        self.authorize_lease_keys(caller, lease, |range| Asked::Write(range))
    }

    fn authorize_lease_read(&self, caller: &Caller, lease: LeaseId) -> Decision {
        self.authorize_lease_keys(caller, lease, |range| Asked::Read(range))
    }

    fn authorize_lease_keys(
        &self,
        caller: &Caller,
        lease: LeaseId,
        ask: fn(&KeyRange) -> Asked<'_>,
    ) -> Decision {
        if self.auth.decide(caller, Asked::Administer).is_ok() {
            return Ok(());
        }
        let Some((first, last)) = self.leases.attached(lease).and_then(LeaseKeys::bounds) else {
            return Ok(());
        };
        // One permission usually covers all keys of a lease, which saves a walk over them.
        let span = KeyRange::Span { start: first.clone(), end: [last, &[0][..]].concat().into() };
        if self.auth.decide(caller, ask(&span)).is_ok() {
            return Ok(());
        }
        self.leases.keys(lease).try_for_each(|key| self.auth.decide(caller, ask(&KeyRange::One(key.clone()))))
    }
}
