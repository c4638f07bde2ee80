//! Leases, whose keys are deleted unless a client renews the lease in time.
//!
//! A lease's state has two parts:
//!
//! - **The grant** is replicated: the ID, the grant number (an ID can be granted again), the TTL, the
//!   attached keys, and sometimes the remaining TTL. It is in `Lessor`, which only `apply` changes and which
//!   is equal on all members. It contains no `Time`, because members' clocks differ.
//! - **The deadline** exists only on the leader (`Deadlines`), which discards it when it steps down. A new
//!   leader restarts every lease from its replicated remaining TTL plus an election timeout, because clients
//!   could not renew while there was no leader. A lease may therefore outlive its TTL, but never expires
//!   early.
//!
//! Expiry is an ordinary command. The leader proposes to revoke the due leases in batches, and every member
//! deletes their keys when it applies the command.
//!
//! # The keepalive protocol
//!
//! A keepalive is a write that is not logged, so the leader must confirm its leadership before it responds:
//!
//! 1. Wait for a read-index round that began after the keepalive arrived. It proves that there was no other
//!    leader at that time.
//! 2. If the lease does not exist, or `Deadlines::is_expiring` is true (its revocation was proposed, and may
//!    already be in the log), respond with TTL 0.
//! 3. If `Deadlines::needs_clearing` is true, a remaining TTL has been logged or proposed. The next leader
//!    would start from it, and expire the lease before the full TTL that this response promises. Call
//!    `Deadlines::clearing`, propose to clear the remaining TTL, and continue once that is applied.
//! 4. Call `Deadlines::renewed`. Respond with the granted TTL, or with 0 if `renewed` returns false because
//!    the lease expired meanwhile.
//!
//! A later leader starts its timer after step 1 and from the full TTL, so the promised TTL holds.
//!
//! A lease does not expire while an authorized keepalive for it waits in one of these steps.
//!
//! # Remaining TTLs
//!
//! If every new leader started from the full TTL, a cluster with frequent leader changes would keep abandoned
//! leases forever. The leader therefore checkpoints the remaining TTL (`Deadlines::take_checkpoints`) of
//! leases that look abandoned, usually once only a quarter of the TTL is left (`deadlines` has the schedule).
//! Clients renew after a third of the TTL, so a healthy lease costs no log entry.

mod attachments;
mod deadlines;
mod granted;
mod lessor;
#[cfg(test)]
mod tests;

pub(crate) use attachments::LeaseKeys;
pub use deadlines::Deadlines;
pub use granted::{BadLeases, Lease};
pub use lessor::{LeaseView, Lessor};
