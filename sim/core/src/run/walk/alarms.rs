//! Alarms in the random walk. An operator's alarm stays until it is disarmed. An alarm that a member raised
//! clears itself once space is available.

use super::store::Outcome;
use super::{QUOTA_BYTES, Walk, require_equal};
use crate::check::Promise;
use crate::workload::client::put;
use bytes::Bytes;
use detcd_engine::key_range::KeyRange;
use detcd_engine::request::{
    Alarm, AlarmKind, AlarmRequest, CompactRequest, DeleteRangeRequest, Request, RequestError, Response,
};
use madsim::time::sleep;
use server_sim::callers::Proof;
use std::collections::BTreeSet;

const VALUE_BYTES: u64 = QUOTA_BYTES / 10;

impl Walk {
    pub(super) async fn raise_and_disarm_alarm(&mut self) -> Result<(), String> {
        let (place, kind) = (self.any_member(), self.stream.pick(&[AlarmKind::NoSpace, AlarmKind::Corrupt]));
        let alarm = Alarm { kind, member: self.run.cluster.id(place) };
        self.raise(alarm).await?;
        self.send_some_requests().await?;
        if self.stream.happens(500_000) { self.interrupt().await } else { self.let_a_follower_lag().await }?;
        self.send_some_requests().await?;
        let place = self.any_member();
        self.audit_alarms(place).await?;
        self.disarm(alarm).await
    }

    async fn raise(&mut self, alarm: Alarm) -> Result<(), String> {
        let place = self.any_member();
        self.alarms.insert(alarm);
        self.wait_until_ready().await?;
        // Authenticate as an operator, because an alarm raised through the plain handle would count as the
        // member's own.
        let member = self.run.cluster.handle(place).expect("it is present");
        let operator = member.on_behalf_of(Proof::Certificate("root".into()));
        let result = operator.request(Request::Alarm(AlarmRequest::Activate(alarm)), false).await;
        require_equal(alarm, result.map(drop), Ok(()))
    }

    /// Disarms an alarm and checks the next put, even on a member that has not applied the disarm yet.
    async fn disarm(&mut self, alarm: Alarm) -> Result<(), String> {
        let place = self.any_member();
        self.alarms.remove(&alarm);
        self.send_valid(place, Request::Alarm(AlarmRequest::Deactivate(alarm))).await?;
        let put = put(&self.client.key(), self.client.value());
        self.apply(Request::Put(put)).await
    }

    pub(super) async fn fill_quota(&mut self) -> Result<(), String> {
        let (key, place) = (Bytes::from("filler"), self.any_member());
        let value = vec![b'.'; usize::try_from(VALUE_BYTES).expect("it is small")];
        let request = Request::Put(put(&key, value.into()));
        loop {
            let result = self.send(place, request.clone()).await;
            let kept = self.model.store.kept();
            let size_bytes: u64 = kept.iter().map(|version| version.is.value.len() as u64).sum();
            let is_full = result == Err(RequestError::NoSpace);
            // The model does not count the overhead of a version, so these bounds are wide.
            if size_bytes > QUOTA_BYTES || is_full && size_bytes < QUOTA_BYTES / 2 {
                return Err(Promise::Model.broken(format!("at {size_bytes} bytes, a put gave {result:?}")));
            } else if is_full {
                break;
            }
            let expected = Outcome::expected(&mut self.model, &self.alarms, &request);
            require_equal("a put below the quota", Outcome::of(result), expected)?;
        }
        let alarm = Alarm { kind: AlarmKind::NoSpace, member: self.run.cluster.id(place) };
        self.alarms.insert(alarm);
        self.audit_alarms(place).await?;
        let is_operators = self.stream.happens(250_000);
        if is_operators {
            self.raise(alarm).await?;
        }
        let delete = DeleteRangeRequest { range: KeyRange::One(key), prev_kv: false };
        self.apply(Request::DeleteRange(delete)).await?;
        // Pad the log to trigger a checkpoint, which must record who raised the alarm.
        for _ in 0..self.stream.pick(&[0, 40]) {
            self.pad_log().await?;
        }
        self.interrupt().await?;
        let revision = self.model.store.revision();
        self.apply(Request::Compact(CompactRequest { revision, physical: true })).await?;
        if is_operators {
            sleep(4 * self.run.swarm.knobs.election_timeout()).await;
            self.audit_alarms(place).await?;
            return self.disarm(alarm).await;
        }
        self.alarms.clear();
        let is_raised = || self.run.cluster.handle(place).is_none_or(|it| !it.status().alarms.is_empty());
        let how = || "NOSPACE stays raised although there is room".to_owned();
        self.run.until(Promise::Model, || is_raised().then(how)).await
    }

    pub(super) async fn audit_alarms(&self, place: usize) -> Result<(), String> {
        let reply = self.send_valid(place, Request::Alarm(AlarmRequest::List(None))).await?;
        let Response::Alarm(raised) = reply.response else { unreachable!("it is a list of alarms") };
        require_equal("the list of alarms", &BTreeSet::from_iter(raised), &self.alarms)
    }
}
