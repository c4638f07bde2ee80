//! Checks that a member responds by reading a key. Any response counts, whatever the key's permissions.

use bytes::Bytes;
use detcd_engine::key_range::KeyRange;
use detcd_engine::mvcc::RangeRequest;
use detcd_engine::request::{Call, RequestError};
use detcd_member::callers::Proof;
use detcd_member::grpc::Service;
use detcd_member::handle::MemberHandle;
use std::sync::{Arc, Weak};
use tonic_health::ServingStatus;
use tonic_health::server::HealthReporter;

/// Makes the gRPC health service report `NOT_SERVING` while the member cannot serve, so that proxies avoid it.
pub(crate) async fn report_health(service: Weak<Service>, health: HealthReporter) {
    let mut could_serve = true;
    let check =
        |service: Arc<Service>| (service.member().health().can_serve(), service.member().next_second());
    while let Some((can_serve, next_second)) = service.upgrade().map(check) {
        if std::mem::replace(&mut could_serve, can_serve) != can_serve {
            let status = if can_serve { ServingStatus::Serving } else { ServingStatus::NotServing };
            let name = if can_serve { "SERVING" } else { "NOT_SERVING" };
            tracing::info!(service = "", status = name, "grpc service status changed");
            health.set_service_status("", status).await;
        }
        next_second.await;
    }
}

/// Reads this member's own state, or, not `serializable`, what the cluster agrees on.
pub async fn read(member: &MemberHandle, serializable: bool) -> Result<(), RequestError> {
    let range = KeyRange::One(Bytes::from_static(b"health"));
    let request = RangeRequest { serializable, keys_only: true, limit: 1, ..RangeRequest::of(range) };
    // Whoever may do what: this is about the member.
    member.on_behalf_of(Proof::OfTheProcess).request(request.into_request(), false).await.map(drop)
}
