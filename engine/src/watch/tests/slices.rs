//! Tests of histories and windows that exceed one slice.

use crate::ids::{LeaseId, StreamId};
use crate::key_range::KeyRange;
use crate::mvcc::{RecordRef, Store};
use crate::time::Time;
use crate::watch::WatchEffects;
use crate::watch::gathered::WINDOW_RECORDS_MAX;
use crate::watch::large_revision::slice_changes;
use crate::watch::response::RESPONSE_BYTES;
use crate::watch::{Event, Hub, WatchResponse};
use crate::watch::{WatchCreate, WatchInput};
use bytes::Bytes;
use std::collections::BTreeMap;

const STREAM: StreamId = StreamId(1);
/// A number of changes per revision that exceeds a full window.
const LARGE: usize = WINDOW_RECORDS_MAX + 500;

fn write(store: &mut Store, keys: impl Iterator<Item = usize>) -> Vec<RecordRef> {
    let mut write = store.write();
    for key in keys {
        write.put(format!("k{key:04}").as_bytes(), b"value", LeaseId(0));
    }
    write.finish()
}

pub(super) fn watch_from(start_revision: i64) -> WatchInput {
    let (range, id) = (KeyRange::From(Bytes::from_static(b"k")), None);
    let (progress_notify, no_put, no_delete, prev_kv, fragment) = (false, false, false, false, false);
    WatchInput::Create(WatchCreate {
        id,
        range,
        start_revision,
        progress_notify,
        no_put,
        no_delete,
        prev_kv,
        fragment,
    })
}

/// Pumps once, drains every response, and collects the positions sent to each watcher.
fn pump(hub: &mut Hub, store: &Store, sent: &mut BTreeMap<i64, Vec<(i64, u32)>>) -> bool {
    let mut out = WatchEffects::default();
    let has_more = hub.pump(Time::ZERO, store, &mut out);
    for (_, response) in &out.responses {
        if let WatchResponse::Events { id, events, .. } = response {
            let events = events.of(&out.batches);
            sent.entry(id.0).or_default().extend(events.iter().map(|event| event.record.position()));
            let last = events.last().unwrap().record.mod_revision();
            let all = store.history_from(last).take_while(|record| record.mod_revision() == last).count();
            let is_last = |position: &(i64, u32)| *position == (last, all as u32 - 1);
            assert!(sent[&id.0].last().is_some_and(is_last), "a response ends inside revision {last}");
        }
        let bytes = response.size_bytes(&out.batches);
        hub.handle(Time::ZERO, STREAM, WatchInput::Drained { bytes }, store);
    }
    has_more
}

fn wanted(store: &Store, from: i64) -> Vec<(i64, u32)> {
    store.history_from(from).map(RecordRef::position).collect()
}

#[test]
fn long_history_is_read_in_slices_of_whole_revisions() {
    let mut store = Store::new();
    for revision in 0..6 * WINDOW_RECORDS_MAX {
        write(&mut store, [revision % 7].into_iter());
        if revision % (2 * WINDOW_RECORDS_MAX) == 990 {
            write(&mut store, 0..LARGE);
        }
    }
    let mut hub = Hub::new(1 << 20, 1_000, 1);
    let starts = [1, 2, 980, 992, 993, 3_500, store.revision()];
    hub.handle(Time::ZERO, STREAM, WatchInput::Open { require_leader: false }, &store);
    starts.iter().for_each(|start| hub.handle(Time::ZERO, STREAM, watch_from(*start), &store));
    let mut sent = BTreeMap::new();
    let mut pumps = 1;
    while pump(&mut hub, &store, &mut sent) {
        pumps += 1;
    }
    assert!(pumps > 1, "history was read at once");
    for (id, start) in (0..).zip(starts) {
        assert_eq!(sent[&id], wanted(&store, start), "from {start}");
    }
}

#[test]
fn long_window_is_fanned_out_before_it_is_pumped() {
    let mut store = Store::new();
    let mut hub = Hub::new(1 << 20, 1_000, 1);
    hub.handle(Time::ZERO, STREAM, WatchInput::Open { require_leader: false }, &store);
    hub.handle(Time::ZERO, STREAM, watch_from(0), &store);
    for revision in 0..3 * WINDOW_RECORDS_MAX {
        let keys = if revision == WINDOW_RECORDS_MAX / 2 { 0..LARGE } else { 0..1 };
        let changes = write(&mut store, keys);
        hub.publish(&changes, &store);
    }
    let mut sent = BTreeMap::new();
    assert!(!pump(&mut hub, &store, &mut sent), "a synced watcher with room never lags");
    assert_eq!(sent[&0], wanted(&store, 2));
}

/// Publishes a revision 3 that deletes enough keys for several pumps. Each watcher has its own stream.
fn large_delete(watchers: &[WatchCreate]) -> (Hub, Store) {
    let (mut store, mut hub) = (Store::new(), Hub::new(1 << 16, 1_000, 1));
    write(&mut store, 0..10 * slice_changes());
    for (stream, create) in (0..).map(StreamId).zip(watchers) {
        hub.open(stream, false);
        hub.handle(Time::ZERO, stream, WatchInput::Create(create.clone()), &store);
    }
    hub.pump(Time::ZERO, &store, &mut WatchEffects::default());
    let mut delete = store.write();
    delete.delete_range(&KeyRange::From(Bytes::new()));
    let changes = delete.finish();
    hub.publish(&changes, &store);
    (hub, store)
}

fn with_previous(start_revision: i64) -> WatchCreate {
    let WatchInput::Create(create) = watch_from(start_revision) else { unreachable!() };
    WatchCreate { prev_kv: true, ..create }
}

/// Pumps until there is no more work, and returns the output and the number of pumps.
fn pump_all(hub: &mut Hub, store: &Store) -> (WatchEffects, usize) {
    let (mut out, mut pumps) = (WatchEffects::default(), 1);
    while hub.pump(Time::ZERO, store, &mut out) {
        pumps += 1;
    }
    (out, pumps)
}

#[test]
fn large_revision_is_prepared_in_slices_and_sent_whole() {
    let all = with_previous(0);
    let watchers = [
        all.clone(),
        WatchCreate { fragment: true, ..all.clone() },
        WatchCreate { range: KeyRange::One("k0007".into()), prev_kv: false, ..all.clone() },
        WatchCreate { no_delete: true, ..all.clone() },
        with_previous(4),
    ];
    let (mut hub, store) = large_delete(&watchers);
    assert!(hub.is_publishing());
    let (out, pumps) = pump_all(&mut hub, &store);
    assert!(pumps >= 3 && !hub.is_publishing(), "{pumps} pumps");
    assert_eq!(out.batches.len(), 2, "the first two watchers share a batch");
    for (stream, create) in (0..).map(StreamId).zip(&watchers) {
        let responses: Vec<_> =
            out.responses.iter().filter(|(to, _)| *to == stream).map(|(_, response)| response).collect();
        let mut sent = Vec::new();
        for (at, response) in responses.iter().enumerate() {
            let WatchResponse::Events { events, fragment, .. } = response else { panic!("{response:?}") };
            assert_eq!(*fragment, at + 1 < responses.len());
            assert!(!create.fragment || response.size_bytes(&out.batches) <= 1 << 16);
            sent.extend_from_slice(events.of(&out.batches));
        }
        let is_wanted = |record: &&RecordRef| create.range.contains(record.key()) && !create.no_delete;
        let expected = store.history_from(create.start_revision.max(3)).filter(is_wanted).map(|record| {
            Event { record: record.clone(), prev: store.get_at(record.key(), 2).filter(|_| create.prev_kv) }
        });
        assert!(expected.eq(sent), "{create:?}");
        assert!(create.fragment || responses.len() <= 1);
        let size_bytes: usize = responses.iter().map(|response| response.size_bytes(&out.batches)).sum();
        assert_eq!(hub.streams[&stream].outstanding_bytes, size_bytes + RESPONSE_BYTES, "with the creation");
    }
}

#[test]
fn compaction_between_slices_drops_prev_kvs_or_cancels_watcher() {
    for compacted in [3, 4] {
        let (mut hub, mut store) = large_delete(&[]);
        let changes = write(&mut store, 0..1);
        hub.publish(&changes, &store);
        hub.open(STREAM, false);
        hub.handle(Time::ZERO, STREAM, WatchInput::Create(with_previous(3)), &store);
        assert!(hub.pump(Time::ZERO, &store, &mut WatchEffects::default()) && !hub.is_publishing());
        store.compact(compacted).unwrap();
        let (out, _) = pump_all(&mut hub, &store);
        match &out.responses[0].1 {
            WatchResponse::Events { events, .. } if compacted == 3 => {
                let events = events.of(&out.batches);
                assert!(
                    events.len() == 10 * slice_changes() && events.iter().all(|event| event.prev.is_none())
                );
            }
            WatchResponse::Compacted { compact_revision: 4, .. } => {}
            response => panic!("{response:?} after a compaction at {compacted}"),
        }
    }
}
