//! Requests the other members' diagnostic reports for the `doctor` command. They use the Repair service
//! because it authenticates members.

use super::Repairer;
use crate::clock::BoxFuture;
use crate::observation::diagnostics::ReportClient;
use crate::pb::detcdpb::MemberReport;
use crate::peer::pb::fetch_request::Wanted;
use detcd_engine::membership::Member;
use prost::Message;
use std::io;

/// How long after the end of its interval a report may arrive.
const GRACE_MS: u64 = 3000;

impl ReportClient for Repairer {
    fn report_of<'a>(
        &'a self,
        peer: &'a Member,
        interval_ms: u32,
    ) -> BoxFuture<'a, io::Result<MemberReport>> {
        Box::pin(async move {
            let mut responses = self.peers.fetch(peer, Wanted::ReportIntervalMs(interval_ms));
            let response = self.peers.next(&mut responses, u64::from(interval_ms) + GRACE_MS).await?;
            Ok(MemberReport::decode(response.ok_or(io::ErrorKind::UnexpectedEof)?.piece)?)
        })
    }
}
