//! Tests of the gRPC transport over local sockets.

use super::*;
use crate::clock::RealClock;
use crate::clock::tests::{FastClock, Standing, in_time};
use crate::peer::Delivered;
use crate::peer::pb::PingRequest;
use crate::peer::pb::peer_server::PeerServer;
use crate::peer::pb::probe_server::{Probe, ProbeServer};
use crate::peer::tests::{Arrived, inbox, message};
use detcd_engine::frame;
use detcd_engine::input::Input;
use detcd_engine::interface::Event;
use detcd_engine::peer_message::PeerBody;
use detcd_engine::time::Time;
use prometheus::TextEncoder;
use tokio::io::AsyncReadExt;
use tokio::net::TcpListener;
use tokio::sync::oneshot;
use tonic::transport::Server;
use tonic::transport::server::TcpIncoming;

/// A URL at which nothing listens.
const DEAD: &str = "http://127.0.0.1:1";

/// A generous timeout for any wait in these tests.
const PATIENCE: Time = Time::from_ms(20_000);

/// Polls until `ask` returns a value.
async fn eventually<T>(what: &str, mut ask: impl FnMut() -> Option<T>) -> T {
    let clock = RealClock::start();
    loop {
        if let Some(answer) = ask() {
            return answer;
        }
        assert!(clock.now() < PATIENCE, "timed out waiting for {what}");
        clock.sleep_until(clock.now().plus_ms(2)).await;
    }
}

/// Starts a peer service for member `id`. Returns its URL and the receivers of its messages.
fn served(id: u64) -> (String, Arrived) {
    let (inbox, arrived) = inbox(id, &[member(1, &[DEAD])]);
    let incoming = TcpIncoming::bind("127.0.0.1:0".parse().expect("an address")).expect("a port");
    let url = format!("http://{}", incoming.local_addr().expect("it is bound"));
    let service = PeerService::new(inbox);
    let server = Server::builder()
        .add_service(PeerServer::new(service.clone()))
        .add_service(ProbeServer::new(service));
    tokio::spawn(server.serve_with_incoming(incoming));
    (url, arrived)
}

/// A clock that stays at zero. Sleeps of up to 80 ms complete immediately, and longer ones never do.
#[derive(Debug)]
struct ShortSleeps;

impl Clock for ShortSleeps {
    fn now(&self) -> Time {
        Time::ZERO
    }

    fn sleep_until(&self, when: Time) -> BoxFuture<'static, ()> {
        if when.as_ms() <= 80 { Box::pin(tokio::task::yield_now()) } else { Box::pin(std::future::pending()) }
    }
}

fn member(id: u64, urls: &[&str]) -> Member {
    Member::new(MemberId(id), urls.iter().map(|url| (*url).to_owned()).collect(), false)
}

/// Creates member 1's transport. Also returns its events and metrics.
fn transport() -> (GrpcTransport, Arrived) {
    transport_by(Arc::new(RealClock::start()), Arc::new(DialPlain))
}

fn transport_by(clock: Arc<dyn Clock>, dialer: Arc<dyn Dial>) -> (GrpcTransport, Arrived) {
    let (inbox, arrived) = inbox(1, &[member(1, &[DEAD])]);
    let metrics = Arc::clone(&arrived.metrics.peers);
    let transport = GrpcTransport::new(clock, dialer, metrics);
    transport.attach(inbox);
    (transport, arrived)
}

fn unreachable(told: &mut Arrived) -> Option<MemberId> {
    match told.inputs.try_recv().ok()? {
        Event::Input(Input::PeerUnreachable(member)) => Some(member),
        other => panic!("unexpected event from the transport: {other:?}"),
    }
}

fn number(arrived: &mut Arrived) -> Option<u64> {
    let Delivered::Message { message, .. } = arrived.messages.try_recv().ok()? else { return None };
    match message.body {
        PeerBody::ReadIndex { attempt } => Some(attempt),
        other => panic!("{other:?} was never sent"),
    }
}

/// Resends until a message arrives, because messages are dropped while there is no connection.
async fn reaches(transport: &GrpcTransport, other: &mut Arrived) {
    eventually("a message to arrive", || {
        transport.send(message(1, 2, 0));
        number(other)
    })
    .await;
}

/// The value of a series by its name and labels.
fn measured(at: &Arrived, series: &str) -> u64 {
    let text = TextEncoder::new().encode_to_string(&at.metrics.registry().gather()).expect("names of ours");
    let value = text.lines().find_map(|line| line.strip_prefix(series)?.strip_prefix(' '));
    value.map_or(0, |value| value.parse().expect("a number"))
}

#[tokio::test]
async fn member_is_reached_at_any_responding_url() {
    // With this clock, the delay between connection attempts never expires, so the chosen URL does not depend
    // on the machine's load.
    let (transport, mut told) = transport_by(Arc::new(ShortSleeps), Arc::new(DialPlain));
    let ((first, mut at_first), (second, mut at_second)) = (served(2), served(2));
    transport.set_members(&[member(1, &[DEAD]), member(2, &[DEAD, &served(3).0, &first, &second])]);
    reaches(&transport, &mut at_first).await;
    let is_active = "etcd_network_active_peers{Local=\"1\",Remote=\"2\"}";
    assert_eq!((unreachable(&mut told), measured(&told, is_active)), (None, 1));
    // Stopping the member closes its open streams.
    drop(at_first);
    eventually("the end of the stream", || unreachable(&mut told)).await;
    reaches(&transport, &mut at_second).await;
    let broken = "etcd_network_disconnected_peers_total{Local=\"1\",Remote=\"2\"}";
    assert_eq!((measured(&told, is_active), measured(&told, broken)), (1, 1));
}

#[tokio::test]
async fn membership_changes_lose_no_messages() {
    let (transport, told) = transport();
    let (url, mut other) = served(2);
    let (me, member_2, member_3) = (member(1, &[DEAD]), member(2, &[&url]), member(3, &[DEAD]));
    transport.set_members(&[me.clone(), member_2.clone()]);
    reaches(&transport, &mut other).await;
    // Drain the messages that were queued before the connection opened, to free capacity in the inbox.
    while number(&mut other).is_some() {}
    transport.send(message(1, 2, u64::MAX));
    eventually("the inbox to drain", || number(&mut other).filter(|number| *number == u64::MAX)).await;
    let is_known = "etcd_network_known_peers{Local=\"1\",Remote=\"2\"}";
    assert_eq!(measured(&told, is_known), 1);
    let members = [vec![me.clone(), member_2.clone(), member_3], vec![me.clone(), member_2], vec![me]];
    for (place, members) in (0..).zip(&members) {
        (1..=10).for_each(|number| transport.send(message(1, 2, 10 * place + number)));
        transport.set_members(members);
    }
    for expected in 1..=30 {
        let arrived = eventually("a message", || number(&mut other).filter(|number| *number > 0)).await;
        assert_eq!(arrived, expected);
    }
    eventually("the member to be forgotten", || (measured(&told, is_known) == 0).then_some(())).await;
}

#[tokio::test]
async fn send_queue_is_bounded_and_drops_are_counted() {
    let (transport, told) = transport();
    transport.set_members(&[member(2, &[DEAD])]);
    (0..QUEUE_MESSAGES as u64 + 10).for_each(|number| transport.send(message(1, 2, number)));
    let lost = "etcd_network_peer_sent_failures_total{To=\"2\"}";
    assert_eq!(measured(&told, lost), 10);
    // The queued messages are dropped as stale after the failed dial.
    let all = QUEUE_MESSAGES as u64 + 10;
    eventually("all messages to be dropped", || (measured(&told, lost) == all).then_some(())).await;
}

#[tokio::test]
async fn detach_closes_connections() {
    let (transport, _told) = transport();
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let url = format!("http://{}", listener.local_addr().expect("it is bound"));
    transport.set_members(&[member(2, &[&url])]);
    let (mut connection, _) = listener.accept().await.expect("a connection");
    assert!(connection.read_u8().await.is_ok());
    transport.detach();
    let (clock, mut rest) = (RealClock::start(), Vec::new());
    tokio::select! {
        biased;
        // The read ends when the connection is reset or closed.
        _ = connection.read_to_end(&mut rest) => {}
        () = clock.sleep_until(PATIENCE) => panic!("timed out waiting for the connection to close"),
    }
}

#[tokio::test]
async fn snapshot_chunks_use_the_url_that_works_or_fail_with_the_cause() {
    let (transport, mut told) = transport();
    let (url, mut other) = served(2);
    let frozen = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let frozen = format!("http://{}", frozen.local_addr().expect("it is bound"));
    transport.set_members(&[member(2, &[DEAD, &frozen, &url]), member(3, &[DEAD])]);
    reaches(&transport, &mut other).await;
    eventually("a failed dial", || unreachable(&mut told).filter(|id| id.0 == 3)).await;
    let send = |id| transport.try_send_chunk(MemberId(id), SnapshotChunk::default());
    assert_eq!(send(2).await, Ok(SnapshotAck { offset: 0, refused: true }));
    for (id, cause) in
        [(3, "failed to dial http://127.0.0.1:1: Connection refused"), (4, "4 is not a member")]
    {
        let error = send(id).await.expect_err("it is unreachable");
        assert!(error.starts_with(cause), "{error}");
    }
}

/// A non-member can be, for example, a removed member that has not yet learned of its removal.
#[tokio::test]
async fn non_member_is_reached_at_announced_urls() {
    let (transport, _told) = transport();
    let (url, mut other) = served(2);
    transport.send(message(1, 2, 1));
    let inbox = transport.peers().inbox.clone().expect("it is attached");
    inbox.addresses.note(MemberId(2), vec![DEAD.to_owned(), url]);
    for expected in 2..5 {
        transport.send(message(1, 2, expected));
        assert_eq!(eventually("the answer", || number(&mut other)).await, expected);
    }
}

#[tokio::test]
async fn broken_stream_is_counted_for_its_sender() {
    let (url, other) = served(2);
    let cluster = inbox(1, &[]).0.cluster();
    let too_large = vec![0; 5 << 20];
    let frames = [frame::encode(&message(1, 2, 0), cluster), too_large];
    let frames = frames.map(|frame| Frame { frame: frame.into(), urls: Vec::new() });
    let mut client = PeerClient::new(DialPlain.dial_lazily(&url).expect("a URL"));
    client.messages(tokio_stream::iter(frames)).await.expect_err("tonic's default limit is 4 MiB");
    assert_eq!(measured(&other, "etcd_network_peer_received_failures_total{From=\"1\"}"), 1);
}

/// A dialer that passes each connection attempt to the test. Dropping the attempt fails it.
#[derive(Debug)]
struct Unanswered(mpsc::UnboundedSender<oneshot::Sender<Channel>>);

impl Dial for Unanswered {
    fn dial(&self, _: &str) -> BoxFuture<'static, Option<Channel>> {
        let (attempt, connected) = oneshot::channel();
        drop(self.0.send(attempt));
        Box::pin(async { connected.await.ok() })
    }

    fn dial_lazily(&self, _: &str) -> Option<Channel> {
        None
    }
}

#[tokio::test]
async fn dial_backoff_doubles_up_to_one_second() {
    let (clock, (dialed, mut attempts)) = (FastClock::default(), mpsc::unbounded_channel());
    let (transport, _told) = transport_by(Arc::new(clock.clone()), Arc::new(Unanswered(dialed)));
    transport.set_members(&[member(2, &[DEAD])]);
    for expected_ms in [0, 50, 150, 350, 750, 1550, 2550, 3550] {
        let _attempt = in_time(attempts.recv()).await;
        assert_eq!(clock.now().as_ms(), expected_ms);
    }
}

#[tokio::test]
async fn ping_from_peer_ends_backoff() {
    let (dialed, mut attempts) = mpsc::unbounded_channel();
    let (transport, _told) = transport_by(Arc::new(ShortSleeps), Arc::new(Unanswered(dialed)));
    let (inbox, members) = (transport.peers().inbox.clone().expect("it is attached"), [member(2, &[DEAD])]);
    inbox.addresses.set_members(&members);
    transport.set_members(&members);
    for _ in 0..2 {
        drop(in_time(attempts.recv()).await);
    }
    for _ in 0..100 {
        tokio::task::yield_now().await;
    }
    assert!(attempts.is_empty(), "the second backoff never ends by this clock");
    let ping =
        PingRequest { cluster: inbox.cluster.0, from: 2, to: 1, padding: "padding".into(), progress: None };
    let response = PeerService::new(inbox).ping(Request::new(ping)).await.expect("it is for this member");
    assert_eq!(response.into_inner().padding, "padding");
    assert!(in_time(attempts.recv()).await.is_some());
}

/// A dialer that fails with these errors in order, and then repeats the last one.
#[derive(Debug)]
struct Failing(Mutex<Vec<io::ErrorKind>>);

impl Dial for Failing {
    fn dial(&self, _: &str) -> BoxFuture<'static, Option<Channel>> {
        Box::pin(async { None })
    }

    fn dial_lazily(&self, _: &str) -> Option<Channel> {
        None
    }

    fn open(&self, _: &str) -> BoxFuture<'static, io::Result<Channel>> {
        let mut kinds = self.0.lock().expect("no panic while it is held");
        let kind = if kinds.len() > 1 { kinds.remove(0) } else { kinds[0] };
        Box::pin(async move { Err(kind.into()) })
    }
}

#[tokio::test]
async fn only_prompt_refusal_without_subscription_reports_process_gone() {
    use io::ErrorKind::{ConnectionRefused, ConnectionReset, Other, TimedOut};
    for (errors, is_subscribed, reported_at_ms) in [
        (vec![ConnectionRefused], false, Some(0)),
        (vec![ConnectionReset, ConnectionReset, ConnectionRefused], false, Some(20)),
        (vec![ConnectionRefused], true, None),
        (vec![TimedOut, ConnectionRefused], false, None),
        (vec![Other], false, None),
    ] {
        let ((mut inbox, told), clock) = (inbox(1, &[member(2, &[DEAD])]), FastClock::default());
        inbox.clock = Arc::new(clock.clone());
        let (queue, _messages) = mpsc::channel(1);
        assert!(!is_subscribed || inbox.addresses.subscribe(MemberId(2), Incarnation(1), queue));
        let prober =
            Prober { peer: MemberId(2), inbox, dialer: Arc::new(Failing(Mutex::new(errors.clone()))) };
        assert!(in_time(prober.redial(DEAD)).await.is_err());
        let found = (!told.messages.is_empty()).then(|| clock.now().as_ms());
        assert_eq!(found, reported_at_ms, "{errors:?}, subscribed: {is_subscribed}");
    }
}

#[tokio::test]
async fn dials_to_non_members_are_limited_and_deduplicated() {
    let (dialed, mut attempts) = mpsc::unbounded_channel();
    let (transport, _told) = transport_by(Arc::new(Standing::default()), Arc::new(Unanswered(dialed)));
    let inbox = transport.peers().inbox.clone().expect("it is attached");
    let mut attempts_to_answer = async |non_members: Vec<u64>| {
        // Let the tasks of dropped attempts exit.
        tokio::task::yield_now().await;
        for id in non_members {
            inbox.addresses.note(MemberId(id), vec![DEAD.to_owned()]);
            transport.send(message(1, id, 0));
        }
        tokio::task::yield_now().await;
        std::iter::from_fn(|| attempts.try_recv().ok()).collect::<Vec<_>>()
    };
    let first = attempts_to_answer(vec![2, 2, 2]).await;
    let others = attempts_to_answer((2..30).collect()).await;
    assert_eq!((first.len(), others.len()), (1, NON_MEMBERS_MAX - 1));
    drop(first);
    assert_eq!(attempts_to_answer(vec![40, 41]).await.len(), 1, "only one slot was freed");
}

/// A peer service that accepts the log stream and never reads it.
struct Stalled;

#[tonic::async_trait]
impl Peer for Stalled {
    async fn messages(&self, _unread: Request<Streaming<Frame>>) -> Result<Response<Done>, Status> {
        std::future::pending().await
    }

    async fn snapshot(&self, _: Request<SnapshotChunk>) -> Result<Response<SnapshotAck>, Status> {
        Err(Status::unimplemented(""))
    }

    async fn inspect(&self, _: Request<InspectRequest>) -> Result<Response<InspectResponse>, Status> {
        Err(Status::unimplemented(""))
    }
}

#[tokio::test]
async fn control_messages_arrive_while_the_log_is_stalled() {
    let (inbox, mut arrived) = inbox(2, &[member(1, &[DEAD])]);
    let incoming = TcpIncoming::bind("127.0.0.1:0".parse().expect("an address")).expect("a port");
    let url = format!("http://{}", incoming.local_addr().expect("it is bound"));
    let control = crate::peer::pb::control_server::ControlServer::new(PeerService::new(inbox));
    let server = Server::builder().add_service(PeerServer::new(Stalled)).add_service(control);
    tokio::spawn(server.serve_with_incoming(incoming));
    let (transport, _told) = transport();
    transport.set_members(&[member(1, &[DEAD]), member(2, &[&url])]);
    let body = PeerBody::Forward(vec![vec![0; 8 << 20].into()]);
    transport.send(PeerMessage { body, ..message(1, 2, 0) });
    reaches(&transport, &mut arrived).await;
}

#[tokio::test]
async fn ping_shows_whether_peer_joins_parts() {
    let incoming = TcpIncoming::bind("127.0.0.1:0".parse().expect("an address")).expect("a port");
    let old_url = format!("http://{}", incoming.local_addr().expect("it is bound"));
    let without_pings = PeerServer::new(PeerService::new(inbox(2, &[]).0));
    tokio::spawn(Server::builder().add_service(without_pings).serve_with_incoming(incoming));
    let ((new_url, _arrived), (inbox, _own)) = (served(2), inbox(1, &[member(2, &[DEAD])]));
    let prober = Prober { peer: MemberId(2), inbox, dialer: Arc::new(DialPlain) };
    for (url, expected) in [(old_url, Some(MemberId(2))), (new_url, None)] {
        prober.connect(&url).await.expect("it responds");
        assert_eq!(prober.inbox.addresses.too_old_for(FRAME_BYTES_MAX as u64), expected);
    }
}
