//! Watches in the random walk. They use the same member and range with different options, because a member
//! encodes an event once for all its watchers.

use super::{Walk, require_equal};
use crate::check::Promise;
use crate::client_transport::in_process::decoded;
use crate::watch_response::WatchEvent;
use crate::workload::client::put;
use crate::workload::keys::everything;
use bytes::Bytes;
use detcd_engine::request::{Request, Txn, TxnOp};
use detcd_engine::watch::{WatchCreate, WatchInput, WatchResponse};
use detcd_proptests::reference::KeyRange;
use madsim::time::{sleep, timeout};
use server_sim::handle::WatchStream;
use std::time::Duration;

/// The size of a value. Five such values exceed the small fragment size.
const VALUE_BYTES: usize = 1000;
const CREATED_WITHIN: Duration = Duration::from_millis(20);
/// More watchers than a member creates or closes in one turn.
const CROWD: usize = 1100;

impl Walk {
    /// Closes a stream with very many watchers. Another stream's request in the same turn must be answered.
    pub(super) async fn close_crowded_watch_stream(&mut self) -> Result<(), String> {
        if !self.stream.happens(200_000) {
            return Ok(());
        }
        let place = self.any_member();
        let member = self.run.cluster.handle(place).expect("it is present");
        let mut previous = None;
        for count in [CROWD, 1] {
            let mut stream = member.open_watch(false);
            drop(previous.take());
            (0..count).for_each(|_| stream.send(WatchInput::Create(WatchCreate::of(everything()))));
            for _ in 0..count {
                let response = timeout(self.run.recovery(), stream.recv()).await.ok().flatten();
                let is_created = matches!(response, Some(WatchResponse::Created { .. }));
                require_equal(format_args!("creating {count} watchers"), is_created, true)?;
            }
            previous = Some(stream);
        }
        Ok(())
    }

    pub(super) async fn watch_with_different_options(&mut self) -> Result<(), String> {
        let place = self.any_member();
        let member = self.run.cluster.handle(place).expect("it is present");
        let mut watches = Vec::new();
        for _ in 0..self.stream.within(2..4) {
            let (create, stream) = (self.draw_watch(), member.open_watch(false));
            stream.send(WatchInput::Create(create.clone()));
            watches.push((create, stream));
        }
        sleep(CREATED_WITHIN).await;
        let puts =
            (0..5).map(|key| TxnOp::Put(put(&format!("k{key}").into(), vec![key; VALUE_BYTES].into())));
        let large = Txn { compares: Vec::new(), success: puts.collect(), failure: Vec::new() };
        let mut requests = Vec::from_iter((0..4).map(|_| self.draw_request()));
        requests.retain(|request| !matches!(request, Request::Compact(_)));
        requests.push(Request::Txn(large));
        self.stream.shuffle(&mut requests);
        for request in requests {
            self.apply(request).await?;
        }
        for (create, stream) in watches {
            let expected = self.events_for(&create);
            let how = |_| Promise::WatchReliable.broken(format!("{create:?} lacks some of {expected:?}"));
            let found = timeout(self.run.recovery(), receive(stream, expected.len())).await.map_err(how)?;
            require_equal(create, found, expected)?;
        }
        Ok(())
    }

    fn draw_watch(&mut self) -> WatchCreate {
        let (store, stream) = (&self.model.store, &mut self.stream);
        WatchCreate {
            id: None,
            range: everything(),
            start_revision: 1 + if stream.happens(250_000) {
                store.compacted().max(1)
            } else {
                store.revision()
            },
            progress_notify: false,
            no_put: stream.happens(100_000),
            no_delete: stream.happens(100_000),
            prev_kv: stream.happens(300_000),
            fragment: stream.happens(500_000),
        }
    }

    fn events_for(&self, create: &WatchCreate) -> Vec<WatchEvent> {
        let store = &self.model.store;
        let before = |key: &Bytes, revision: i64| store.at(&KeyRange::one(key.clone()), revision - 1).pop();
        let versions = store.versions().iter().filter(|version| {
            let is_filtered = if version.is_deletion() { create.no_delete } else { create.no_put };
            version.is.mod_revision >= create.start_revision && !is_filtered
        });
        Vec::from_iter(versions.map(|version| {
            WatchEvent {
                is_delete: version.is_deletion(),
                kv: version.is.clone(),
                prev: before(&version.is.key, version.is.mod_revision)
                    .filter(|_| create.prev_kv && version.is.version != 1),
            }
        }))
    }
}

/// Reads at least `count` events, unless the stream ends.
async fn receive(mut stream: WatchStream, count: usize) -> Vec<WatchEvent> {
    let mut found = Vec::new();
    while found.len() < count
        && let Some(response) = stream.recv().await
    {
        if let WatchResponse::Events { events, .. } = response {
            found.extend(decoded(&events));
        }
    }
    found
}
