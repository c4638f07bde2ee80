//! Everything a client, a peer or an operator can get wrong: each has its exact code and text, and changes nothing.

mod alarms;
mod frames;
mod requests;
mod starting;
mod strangers;

use detcd::pb;
use detcd_testkit::Process;

/// What a refused request must not change.
#[derive(Debug, PartialEq)]
struct Holdings {
    revision: i64,
    keys: i64,
    leases: usize,
    alarms: usize,
}

impl Holdings {
    async fn of(member: &Process) -> Holdings {
        let all = pb::RangeRequest {
            key: b"\0".as_slice().into(),
            range_end: b"\0".as_slice().into(),
            count_only: true,
            ..Default::default()
        };
        let found = member.kv().range(all).await.unwrap().into_inner();
        let mut leases = pb::lease_client::LeaseClient::new(member.channel());
        let leases = leases.lease_leases(pb::LeaseLeasesRequest {}).await.unwrap().into_inner().leases;
        let mut maintenance = pb::maintenance_client::MaintenanceClient::new(member.channel());
        let alarms = maintenance.alarm(pb::AlarmRequest::default()).await.unwrap().into_inner().alarms;
        let revision = found.header.unwrap_or_default().revision;
        Holdings { revision, keys: found.count, leases: leases.len(), alarms: alarms.len() }
    }
}
