//! What is checked once a run is over.

use super::Run;
use crate::check::alarms::Alarms;
use crate::check::reference_history::ReferenceHistory;
use crate::check::{
    Promise, compaction, fencing, leases, permissions, real_time, serialization, services, watches,
};
use crate::history::{History, KeyValue, Outcome, key_value};
use crate::workload::keys::everything;
use detcd_engine::request::{RangeRequest, Request, RequestError, Response};
use detcd_proptests::reference::KeyRange;
use server_sim::handle::MemberHandle;
use server_sim::{grpc, pb};
use std::time::Duration;

/// Of the revisions that are still readable, so many are read back at each member.
const SAMPLES: i64 = 8;

impl Run {
    /// Whether every promise was kept.
    pub(super) async fn verdict(&self) -> Result<(), String> {
        let reference = ReferenceHistory::new(self.event_log.revisions())?;
        for member in self.cluster.living() {
            self.reads_back(member, &reference).await?;
            self.has_logged_users(member).await?;
        }
        self.check_history(&self.history, &reference)
    }

    /// The verdict on a run that cannot come to rest, up to the last revision that the event log has.
    pub(super) fn verdict_so_far(&self) -> Result<(), String> {
        let (head, mut revisions) = (self.event_log.head(), self.event_log.revisions());
        revisions.retain(|revision, _| *revision <= head);
        let time = self.cluster.agreement().auth().states().first_after(head).unwrap_or(Duration::MAX);
        self.check_history(&self.history.before(time, head), &ReferenceHistory::new(revisions)?)
    }

    fn check_history(&self, history: &History, reference: &ReferenceHistory) -> Result<(), String> {
        let mut operations = history.operations();
        let alarms = Alarms::of(&operations);
        alarms.check(&operations)?;
        for operation in
            operations.iter_mut().filter(|it| it.outcome == Outcome::Refused(RequestError::Corrupt))
        {
            if self.may_lack_values() {
                (operation.outcome, operation.answered) = (Outcome::Unknown, None);
            } else if alarms.explains(operation) {
                operation.outcome = Outcome::NotDone;
            }
        }
        let places = serialization::check(&operations, reference)?;
        real_time::check(&operations, &places.unknown)?;
        compaction::check(&operations)?;
        let (streams, load) = (history.streams(), &self.swarm.load);
        let auth_states = self.cluster.agreement().auth().states();
        permissions::check(&operations, &streams, load, &auth_states, reference, &places)?;
        watches::check(&streams, &operations, reference)?;
        leases::check(&operations, reference, &places, self.cluster.agreement().clocks())?;
        services::check(&history.service_results(), reference)?;
        fencing::check(&history.claims(), reference)
    }

    /// Compares a member's store with the event log, at its newest revision and at some before.
    async fn reads_back(&self, member: usize, reference: &ReferenceHistory) -> Result<(), String> {
        let status = self.cluster.handle(member).expect("it has settled").status();
        let (first, last) = (status.compacted_revision.max(1), status.revision);
        let step = usize::try_from((last - first) / SAMPLES + 1).expect("positive");
        let revisions = (first..=last).rev().step_by(step);
        for revision in revisions.filter(|revision| *revision > 1) {
            let found = self.keys_at(member, revision).await?;
            let everything = KeyRange::all();
            let recorded: Vec<&KeyValue> = reference.at(&everything, revision).collect();
            if !found.iter().eq(recorded.iter().copied()) {
                let how =
                    format!("at revision {revision} member {member} has {found:?} and reported {recorded:?}");
                return Err(Promise::SameHistory.broken(how));
            }
        }
        Ok(())
    }

    /// Everything that a member has at a revision; 0 is the newest.
    pub(super) async fn keys_at(&self, member: usize, revision: i64) -> Result<Vec<KeyValue>, String> {
        let handle = self.cluster.handle(member).expect("it has settled");
        let mut range = RangeRequest::of(everything());
        (range.revision, range.serializable) = (revision, true);
        match handle.request(Request::Range(range), false).await.map(|reply| reply.response) {
            Ok(Response::Range(found)) => Ok(found.kvs.iter().map(key_value).collect()),
            // That reply is held in memory as a whole. The streamed Range that clients use has no such limit.
            Err(RequestError::RequestTooLarge) => stream_keys(handle, revision).await.map_err(|error| {
                Promise::Answers.broken(format!("a Range at revision {revision} failed: {error}"))
            }),
            answer => Err(Promise::Answers.broken(format!("for revision {revision} it said {answer:?}"))),
        }
    }
}

async fn stream_keys(member: MemberHandle, revision: i64) -> Result<Vec<KeyValue>, tonic::Status> {
    let service = grpc::service(member, grpc::ServiceConfig { txn_ops_max: 0, learner_serves_reads: true });
    let (key, range_end) = ("\0".into(), "\0".into());
    let request = pb::RangeRequest { key, range_end, revision, serializable: true, ..Default::default() };
    let mut metadata = tonic::metadata::MetadataMap::new();
    metadata.insert(grpc::CERTIFICATE_NAME, "root".parse().expect("it is ASCII"));
    let answer = service.range_answer(&metadata, request).await?;
    let response: pb::RangeResponse = grpc::Outgoing::Streamed(Box::new(answer)).into_message().await?;
    Ok(response.kvs.iter().map(crate::watch_response::key_value).collect())
}
