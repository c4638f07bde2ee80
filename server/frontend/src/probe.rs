//! Checks that a member responds by reading a key. Any response counts, whatever the key's permissions.

use bytes::Bytes;
use detcd_engine::key_range::KeyRange;
use detcd_engine::mvcc::RangeRequest;
use detcd_engine::request::{Call, RequestError};
use detcd_member::callers::Proof;
use detcd_member::handle::MemberHandle;

/// Reads this member's own state, or, not `serializable`, what the cluster agrees on.
pub async fn read(member: &MemberHandle, serializable: bool) -> Result<(), RequestError> {
    let range = KeyRange::One(Bytes::from_static(b"health"));
    let request = RangeRequest { serializable, keys_only: true, limit: 1, ..RangeRequest::of(range) };
    // Whoever may do what: this is about the member.
    member.on_behalf_of(Proof::OfTheProcess).request(request.into_request(), false).await.map(drop)
}
