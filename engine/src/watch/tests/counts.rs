//! Tests of the stream and watcher counts that the metrics report.

use super::slices::watch_from;
use crate::ids::{StreamId, WatchId};
use crate::mvcc::Store;
use crate::time::Time;
use crate::watch::{Hub, WatchInput};

#[test]
fn counts_track_open_streams_and_watchers() {
    let (store, mut hub) = (Store::new(), Hub::new(1_000, 1_000, 1));
    let mut handle = |stream, input| {
        hub.handle(Time::ZERO, StreamId(stream), input, &store);
        (hub.stream_count(), hub.watcher_count())
    };
    assert_eq!(handle(1, WatchInput::Open { require_leader: false }), (1, 0));
    assert_eq!(handle(2, WatchInput::Open { require_leader: false }), (2, 0));
    for count in 1..=3 {
        assert_eq!(handle(1, watch_from(0)), (2, count));
    }
    assert_eq!(handle(2, watch_from(0)), (2, 4));
    assert_eq!(handle(1, WatchInput::Cancel(WatchId(1))), (2, 3));
    assert_eq!(handle(2, watch_from(0)), (2, 4), "the free slot is reused");
    assert_eq!(handle(1, WatchInput::Close), (1, 2));
    assert_eq!(handle(2, WatchInput::Close), (0, 0));
}
