//! The replicated record of a lease, and its validation.

use crate::ids::Grant;
use crate::request::LeaseId;
use twox_hash::XxHash3_128;

/// The replicated state of one lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lease {
    /// The lease ID.
    pub id: LeaseId,
    /// Its `Grant::number`, which distinguishes it from earlier and later leases with the same ID.
    pub grant_number: u64,
    /// Its TTL in seconds, fixed at its grant.
    pub granted_ttl_secs: i64,
    /// The last checkpointed remaining TTL in seconds. `None` means the full TTL.
    pub remaining_ttl_secs: Option<i64>,
}

impl Lease {
    /// Marks a removed lease in a list of changes. No real grant has number 0.
    pub(crate) fn removal(id: LeaseId) -> Lease {
        Lease { id, grant_number: 0, granted_ttl_secs: 0, remaining_ttl_secs: None }
    }

    /// Identifies this lease in a command, as distinct from later leases with the same ID.
    pub fn grant(&self) -> Grant {
        Grant { lease: self.id, number: self.grant_number }
    }

    /// The TTL that a new leader starts from, in seconds.
    pub fn ttl_left_secs(&self) -> i64 {
        self.remaining_ttl_secs.unwrap_or(self.granted_ttl_secs)
    }

    /// This lease's contribution to `Lessor::hash`. A remaining TTL is never negative, so -1 encodes `None`.
    pub(super) fn hash(&self) -> u128 {
        let mut bytes = [0; 32];
        bytes[..8].copy_from_slice(&self.id.0.to_le_bytes());
        bytes[8..16].copy_from_slice(&self.grant_number.to_le_bytes());
        bytes[16..24].copy_from_slice(&self.granted_ttl_secs.to_le_bytes());
        bytes[24..].copy_from_slice(&self.remaining_ttl_secs.unwrap_or(-1).to_le_bytes());
        XxHash3_128::oneshot(&bytes)
    }
}

/// The error for a snapshot with leases that no sequence of commands can produce.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadLeases {
    /// The leases are not in strictly ascending order of ID.
    #[error("leases are out of order: lease {} follows lease {}", id.0, after.0)]
    OutOfOrder {
        /// The lease that is out of order.
        id: LeaseId,
        /// The preceding lease.
        after: LeaseId,
    },
    /// A lease has ID 0, which requests an automatic ID and is never granted.
    #[error("invalid lease ID 0")]
    ZeroId,
    /// A grant number is not between 1 and the grant count.
    #[error("lease {} has invalid grant number {number}: the grant count is {grants}", id.0)]
    Number {
        /// The lease.
        id: LeaseId,
        /// Its grant number.
        number: u64,
        /// The cluster's total number of grants.
        grants: u64,
    },
    /// The TTL is below one second, or the remaining TTL is not between one second and the TTL.
    #[error("lease {} has an invalid TTL: {granted_ttl_secs} s granted, {remaining_ttl_secs:?} s remaining", id.0)]
    Ttl {
        /// The lease.
        id: LeaseId,
        /// Its TTL.
        granted_ttl_secs: i64,
        /// Its remaining TTL.
        remaining_ttl_secs: Option<i64>,
    },
}

/// Validates a lease against the preceding lease's ID and the total number of grants.
pub(super) fn check(lease: &Lease, after: Option<LeaseId>, grants: u64) -> Result<(), BadLeases> {
    let Lease { id, grant_number: number, granted_ttl_secs, remaining_ttl_secs } = *lease;
    if id.0 == 0 {
        return Err(BadLeases::ZeroId);
    }
    if let Some(after) = after
        && id <= after
    {
        return Err(BadLeases::OutOfOrder { id, after });
    }
    if !(1..=grants).contains(&number) {
        return Err(BadLeases::Number { id, number, grants });
    }
    let is_left_possible = remaining_ttl_secs.is_none_or(|left| (1..=granted_ttl_secs).contains(&left));
    if granted_ttl_secs < 1 || !is_left_possible {
        return Err(BadLeases::Ttl { id, granted_ttl_secs, remaining_ttl_secs });
    }
    Ok(())
}
