//! The walk's alarms. An operator's alarm stays until it is disarmed, and a member's clears once there is room.

use super::store::Outcome;
use super::{QUOTA_BYTES, Walk, require_equal};
use crate::check::Promise;
use crate::workload::client::put;
use bytes::Bytes;
use detcd_engine::key_range::KeyRange;
use detcd_engine::request::{
    Alarm, AlarmKind, AlarmRequest, CompactRequest, DeleteRangeRequest, Request, RequestError, Response,
};
use std::collections::BTreeSet;

const VALUE_BYTES: u64 = QUOTA_BYTES / 10;

impl Walk {
    pub(super) async fn raise_and_disarm_alarm(&mut self) -> Result<(), String> {
        let (place, kind) = (self.any_member(), self.stream.pick(&[AlarmKind::NoSpace, AlarmKind::Corrupt]));
        let alarm = Alarm { kind, member: self.run.cluster.id(place) };
        self.send_valid(place, Request::Alarm(AlarmRequest::Activate(alarm))).await?;
        self.alarms.insert(alarm);
        self.send_some_requests().await?;
        if self.stream.happens(500_000) { self.interrupt().await } else { self.let_a_follower_lag().await }?;
        self.send_some_requests().await?;
        let place = self.any_member();
        self.audit_alarms(place).await?;
        self.send_valid(place, Request::Alarm(AlarmRequest::Deactivate(alarm))).await?;
        self.alarms.clear();
        Ok(())
    }

    pub(super) async fn fill_quota(&mut self) -> Result<(), String> {
        let (key, place) = (Bytes::from("filler"), self.any_member());
        let value = vec![b'.'; usize::try_from(VALUE_BYTES).expect("it is small")];
        let request = Request::Put(put(&key, value.into()));
        let mut written_bytes = 0;
        loop {
            let result = self.send(place, request.clone()).await;
            if result == Err(RequestError::NoSpace) {
                break;
            }
            let expected = Outcome::expected(&mut self.model, &self.alarms, &request);
            require_equal("a put below the quota", Outcome::of(result), expected)?;
            written_bytes += VALUE_BYTES;
            if written_bytes > QUOTA_BYTES {
                return Err(Promise::Model.broken(format!("{written_bytes} bytes fit in the quota")));
            }
        }
        if written_bytes < QUOTA_BYTES / 2 {
            return Err(Promise::Model.broken(format!("only {written_bytes} bytes fit in the quota")));
        }
        self.alarms.insert(Alarm { kind: AlarmKind::NoSpace, member: self.run.cluster.id(place) });
        self.audit_alarms(place).await?;
        let delete = DeleteRangeRequest { range: KeyRange::One(key), prev_kv: false };
        // The repetitions make a checkpoint due, which must record who raised the alarm.
        for _ in 0..self.stream.within(1..40) {
            self.apply(Request::DeleteRange(delete.clone())).await?;
        }
        self.interrupt().await?;
        let revision = self.model.store.revision();
        self.apply(Request::Compact(CompactRequest { revision, physical: true })).await?;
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
