//! The checks at the end of a run.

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

/// The number of readable revisions that are read back from each member.
const SAMPLES: i64 = 8;

impl Run {
    /// Runs all final checks.
    pub(super) async fn verdict(&self) -> Result<(), String> {
        let reference = ReferenceHistory::new(self.event_log.revisions())?;
        for member in self.cluster.living() {
            self.reads_back(member, &reference).await?;
            self.has_logged_users(member).await?;
        }
        self.check_history(&self.history, &reference)
    }

    /// Checks a run that cannot settle, up to the last revision in the event log.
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

    /// Compares a member's store with the event log, at its latest revision and at some earlier ones.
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

    /// Reads all keys of a member at `revision`, where 0 means the latest.
    pub(super) async fn keys_at(&self, member: usize, revision: i64) -> Result<Vec<KeyValue>, String> {
        let handle = self.cluster.handle(member).expect("it has settled");
        let mut range = RangeRequest::of(everything());
        (range.revision, range.serializable) = (revision, true);
        match handle.request(Request::Range(range), false).await.map(|reply| reply.response) {
            Ok(Response::Range(found)) => Ok(found.kvs.iter().map(key_value).collect()),
            // This reply must fit in memory. The streamed Range that clients use has no such limit.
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
