//! Corrupt values, which the members must repair without an operator.
//!
//! In some runs, the value files of one member are corrupted during all the other faults. Others have a final
//! phase in which different values are corrupt or unreadable on each member; no request may fail during that
//! phase.

use super::Run;
use crate::check::Promise;
use crate::disk::Flaw;
use crate::workload::client::put;
use bytes::Bytes;
use detcd_engine::key_range::KeyRange;
use detcd_engine::request::{PutRequest, PutValue, RangeRequest, Request, Response};
use madsim::task::JoinHandle;
use madsim::time::sleep;
use server_sim::handle::MemberHandle;
use std::time::Duration;

const RUNS_PER_MILLION: u32 = 150_000;
const ROT_INTERVAL: Duration = Duration::from_millis(500);
pub(super) const KEYS: usize = 6;
/// The number of extra values written. Enough to fill the write buffer of any run with a small memory budget.
const FILLER_VALUES: usize = 12;

pub(super) fn key(number: usize) -> Bytes {
    format!("corruption/{number}").into()
}

/// Returns a value that starts with a unique marker.
pub(super) fn value(number: usize) -> Bytes {
    format!("<value {number}>{}", "v".repeat(600)).into()
}

impl Run {
    pub(super) fn start_value_rot(&self) -> Option<JoinHandle<()>> {
        let mut stream = self.swarm.seed.stream("rotting values");
        let machine = self.cluster.machine(stream.index(self.cluster.size()));
        let rot = async move {
            loop {
                sleep(stream.delay(ROT_INTERVAL)).await;
                machine.corrupt_any_value(&mut stream);
            }
        };
        self.swarm.has_value_rot().then(|| madsim::task::spawn(rot))
    }

    pub(super) async fn write_marked_values(&self) -> Result<(), String> {
        self.make_steady().await?;
        for number in 0..KEYS + FILLER_VALUES {
            self.must_serve(0, Request::Put(put(&key(number), value(number)))).await?;
        }
        self.until(Promise::Converges, || self.diverging()).await
    }

    pub(super) async fn until_none_is_damaged(&self) -> Result<(), String> {
        let is_damaged = |member: MemberHandle| member.damaged_values() > 0;
        let damaged =
            || (0..self.cluster.size()).find(|place| self.cluster.handle(*place).is_some_and(is_damaged));
        self.until(Promise::Progress, || damaged().map(|place| format!("member {place} is still damaged")))
            .await
    }

    /// Runs this phase if the run selects it, and returns whether it ran.
    pub(super) async fn values_are_repaired(&self) -> Result<bool, String> {
        let (mut stream, size) = (self.swarm.seed.stream("corruption"), self.cluster.data_members());
        if !stream.happens(RUNS_PER_MILLION) || !self.can_lose_a_member() {
            return Ok(false);
        }
        self.write_marked_values().await?;
        let mut corrupt = Vec::new();
        for (number, place) in (0..KEYS).map(|number| (number, number % size)) {
            if self.cluster.machine(place).has_value(&value(number)) {
                self.cluster.machine(place).corrupt_copies("val", &value(number), stream.pick(&Flaw::ALL));
                corrupt.push((number, place));
            }
        }
        // A restart empties the caches.
        (0..size).for_each(|place| self.restart(place));
        self.make_steady().await?;
        for &(number, place) in &corrupt {
            if stream.happens(500_000) {
                let touch = PutRequest { value: PutValue::Keep, ..put(&key(number), Bytes::new()) };
                self.must_serve(place, Request::Put(touch)).await?;
            }
            self.must_read(place, number).await?;
        }
        self.until_none_is_damaged().await.map(|()| true)
    }

    pub(super) fn restart(&self, place: usize) {
        self.cluster.abort(place);
        self.cluster.start(place);
    }

    pub(super) async fn must_serve(&self, place: usize, request: Request) -> Result<Response, String> {
        let failed =
            |cause: String| Promise::Answers.broken(format!("with corrupt files, member {place} {cause}"));
        let member = self.cluster.handle(place).ok_or_else(|| failed("is down".to_owned()))?;
        let reply = member.request(request, false).await;
        reply.map(|reply| reply.response).map_err(|error| failed(format!("responded: {error}")))
    }

    pub(super) async fn must_read(&self, place: usize, number: usize) -> Result<(), String> {
        match self.must_serve(place, Request::Range(RangeRequest::of(KeyRange::One(key(number))))).await? {
            Response::Range(found) if found.kvs.first().is_some_and(|kv| kv.value() == value(number)) => {
                Ok(())
            }
            wrong => {
                Err(Promise::SameHistory.broken(format!("member {place} has {wrong:?} for key {number}")))
            }
        }
    }
}
