//! Tests `MemberHandle`, with the test acting as the main loop.

use super::authentication::{TOKEN_POLL_MS_MAX, TOKEN_WAIT_MS};
use super::*;
use crate::clock::tests::{FastClock, in_time};
use crate::encoded_events::EncodedEvents;
use crate::readers::OnTheSpot;
use crate::reads::{Events, QueuedEvents};
use bytes::Bytes;
use detcd_engine::ids::WatchId;
use detcd_engine::key_range::KeyRange;
use detcd_engine::request::{Identity, RangeRequest, Response, Secret};
use detcd_engine::state::TokenChange;
use detcd_engine::watch::{DRAINED_BYTES_DUE, EventRange, WatchInput, WatchResponse};
use futures_util::FutureExt;

/// The main loop's ends of the channels.
struct MainLoop {
    requests: mpsc::Receiver<RequestCall>,
    watches: mpsc::UnboundedReceiver<(StreamId, WatchCall)>,
    status: watch::Sender<Status>,
    clock: FastClock,
    _queries: mpsc::Receiver<Query>,
}

fn member(status: Status) -> (MemberHandle, MainLoop) {
    let (requests, requested) = mpsc::channel(1);
    let (watches, watched) = mpsc::unbounded_channel();
    let (queries, _queries) = mpsc::channel(1);
    let (told, status) = watch::channel(status);
    let (clock, readers) = (FastClock::default(), Arc::new(OnTheSpot));
    let handle = MemberHandle {
        addresses: Arc::new(Addresses::new(MemberId(1), &[Member::new(MemberId(2), Vec::new(), false)])),
        diagnostics: Arc::default(),
        cluster: ClusterId(0xc),
        me: MemberId(1),
        admission: Arc::new(Admission::new(Arc::new(clock.clone()), 7000)),
        requests,
        watches,
        events: mpsc::unbounded_channel().0,
        queries,
        status,
        flags: Arc::default(),
        published: Arc::default(),
        streams: Arc::default(),
        callers: Arc::new(Callers::plain(Arc::new(clock.clone()))),
        compaction_hashes: CompactionHashes::new(Arc::<OnTheSpot>::clone(&readers)),
        readers,
        store: ValueStore::unused_by_test(),
        clock: Arc::new(clock.clone()),
        metrics: Metrics::new(),
        proof: Proof::None,
        origin: Origin::Application,
    };
    (handle, MainLoop { requests: requested, watches: watched, status: told, clock, _queries })
}

fn range() -> Request {
    Request::Range(RangeRequest::of(KeyRange::One(Bytes::from_static(b"k"))))
}

/// Finding abandoned requests scans all waiting clients, so a completed request must not trigger it.
#[tokio::test]
async fn only_cancelled_request_sets_abandoned_flag() {
    let (member, mut main_loop) = member(Status::default());
    let answers = async {
        let call = main_loop.requests.recv().await.expect("a request");
        let reply = Reply { revision: 5, term: 2, response: Response::LeaseLeases(Vec::new()) };
        call.client.send(Completion::Done(Ok(reply))).expect("the client is waiting");
    };
    let (answer, ()) = tokio::join!(member.request(range(), true), answers);
    assert_eq!(answer.map(|reply| reply.revision), Ok(5));
    assert!(!member.flags.has_abandoned.load(Ordering::Acquire));
    assert!(member.request(range(), true).now_or_never().is_none());
    assert!(member.flags.has_abandoned.load(Ordering::Acquire));
    assert!(main_loop.requests.recv().await.expect("a request").client.is_closed());
}

/// Covers requests that are queued, in progress, and sent after the member has stopped.
#[tokio::test]
async fn requests_to_stopping_member_fail_with_stopped() {
    let (member, mut main_loop) = member(Status::default());
    let stops = async {
        drop(main_loop.requests.recv().await);
        tokio::task::yield_now().await;
        drop(main_loop);
    };
    let ask = || member.request(range(), true);
    let (first, second, ()) = tokio::join!(ask(), ask(), stops);
    for answer in [first, second, ask().await] {
        assert_eq!(answer, Err(RequestError::Stopped));
    }
    assert_eq!((member.members().await, member.measurements().await.is_some()), (None, false));
    assert!(!member.reaches(|status| status.is_ready).await);
    assert!(!member.serves().await);
    assert_eq!(member.open_watch(false).recv().await, None);
}

/// Returns a handle with a token that another member issued in the entry at index 6.
fn on_behalf_of_alice(member: &MemberHandle) -> MemberHandle {
    member.on_behalf_of(Proof::Token(Secret::new("abc.6")))
}

#[tokio::test]
async fn token_is_accepted_once_its_entry_is_applied() {
    let before = Status { auth_enabled: true, applied: 5, ..Status::default() };
    let (member, main_loop) = member(before.clone());
    let asker = on_behalf_of_alice(&member);
    let hears = async {
        for _ in 0..3 {
            tokio::task::yield_now().await;
        }
        let (user, token) = ("alice".to_owned(), Secret::new("abc.6"));
        member.callers.on_changes(vec![TokenChange::Issued { user, token }]);
        main_loop.status.send_replace(Status { applied: 6, ..before });
    };
    let (caller, ()) = tokio::join!(asker.caller(&asker.proof), hears);
    let alice = Caller::User(Identity { name: "alice".to_owned(), auth_revision: 0 });
    assert_eq!(caller, Ok(alice.clone()));
    let sleeps = main_loop.clock.sleeps();
    assert!(sleeps > 0);
    assert_eq!(asker.caller(&asker.proof).await, Ok(alice));
    assert_eq!(main_loop.clock.sleeps(), sleeps, "there is nothing to wait for");
}

#[tokio::test]
async fn wait_for_forged_token_times_out() {
    let (member, main_loop) = member(Status { auth_enabled: true, applied: 5, ..Status::default() });
    let asker = on_behalf_of_alice(&member);
    let answer = in_time(asker.request(range(), true)).await;
    assert_eq!(answer, Err(RequestError::InvalidAuthToken));
    let waited_ms = main_loop.clock.now().as_ms();
    assert!((TOKEN_WAIT_MS..=TOKEN_WAIT_MS + TOKEN_POLL_MS_MAX).contains(&waited_ms), "{waited_ms}");
    let looks = main_loop.clock.sleeps();
    assert!(looks < 100, "polled too often: {looks}");
    // There is no wait if auth is disabled or the member has stopped.
    main_loop.status.send_replace(Status::default());
    assert_eq!(asker.caller(&asker.proof).await, Ok(Caller::Anonymous));
    main_loop.status.send_replace(Status { auth_enabled: true, ..Status::default() });
    let clock = main_loop.clock.clone();
    drop(main_loop);
    assert_eq!(asker.caller(&asker.proof).await, Err(RequestError::InvalidAuthToken));
    assert_eq!(clock.sleeps(), looks);
}

#[tokio::test]
async fn token_from_other_history_is_rejected_after_one_read() {
    let (member, mut main_loop) = member(Status { auth_enabled: true, applied: 5, ..Status::default() });
    let client = on_behalf_of_alice(&member);
    let engine = async {
        let listed = Reply { revision: 1, term: 1, response: Response::MemberList(Vec::new()) };
        for reply in [Err(RequestError::NoLeader), Ok(listed)] {
            let call = main_loop.requests.recv().await.expect("a read");
            assert_eq!(call.request, Request::MemberList { linearizable: true });
            assert!(call.client.send(Completion::Done(reply)).is_ok());
        }
    };
    let (caller, ()) = tokio::join!(client.caller(&client.proof), in_time(engine));
    assert_eq!(caller, Err(RequestError::InvalidAuthToken));
    assert!(main_loop.clock.now().as_ms() < 1000);
}

/// The engine limits the bytes queued for a stream, so all received bytes must be reported to it, in batches.
#[tokio::test]
async fn watch_stream_reports_drained_bytes_and_close() {
    let (member, mut main_loop) = member(Status::default());
    let mut stream = member.open_watch(true);
    let Some((_, WatchCall::Open { require_leader: true, responses })) = main_loop.watches.recv().await
    else {
        panic!("expected `WatchCall::Open`")
    };
    let events =
        EncodedEvents::new(EventRange { batch: 0, first: 0, end: 2 }, &[vec![Bytes::new(); 2].into()]);
    let response = WatchResponse::Events { id: WatchId(0), revision: 5, events, fragment: false };
    let piece = DRAINED_BYTES_DUE / 2;
    let mut drained = Vec::new();
    for _ in 0..4 {
        let queued = response.clone().map_events(|events| QueuedEvents::Ready(Events::Encoded(events)));
        responses
            .send(Box::new(QueuedResponse { response: queued, size_bytes: piece, revisions: None }))
            .expect("the stream is open");
        assert_eq!(stream.recv().await.as_ref(), Some(&response));
        drained.push(match main_loop.watches.try_recv() {
            Ok((_, WatchCall::Input(WatchInput::Drained { bytes }))) => bytes,
            _ => 0,
        });
    }
    assert_eq!(drained, [0, 2 * piece, 0, 2 * piece]);
    drop(stream);
    assert!(matches!(main_loop.watches.try_recv(), Ok((_, WatchCall::Close { .. }))));
    assert!(responses.is_closed());
}

#[tokio::test]
async fn write_above_peer_frame_limit_is_rejected_until_upgrade() {
    let (member, _main_loop) = member(Status::default());
    let put = |size_bytes| {
        let put = crate::pb::PutRequest {
            key: "k".into(),
            value: vec![0; size_bytes].into(),
            ..Default::default()
        };
        member
            .request(Request::Put(crate::wire::kv::put_request(put).expect("it is valid")), false)
            .now_or_never()
    };
    member.addresses.set_frame_limit(MemberId(2), Some(2_000_000));
    assert_eq!([put(1_998_000), put(1_999_960)], [None, Some(Err(RequestError::RequestTooLarge))]);
    member.addresses.set_frame_limit(MemberId(2), None);
    assert_eq!(put(1_999_960), None);
}
