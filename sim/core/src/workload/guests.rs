//! Unprivileged users that attempt both permitted and forbidden operations: reads, writes, nested
//! transactions and watches. They also use each other's leases, which may have keys that they cannot access,
//! and try to grant themselves the root role.

use super::client::{Client, put};
use super::load::{ROOT, Role};
use crate::client_transport::WatchFeed;
use crate::watch_response::WatchResponse;
use bytes::Bytes;
use detcd_engine::key_range::KeyRange;
use detcd_engine::request::{
    AuthChange, AuthRequest, Compare, CompareOperand, CompareResult, DeleteRangeRequest, LeaseGrantRequest,
    LeaseId, LeaseTimeToLiveRequest, PutLease, RangeRequest, Request, Txn, TxnOp,
};
use detcd_engine::watch::{WatchCreate, WatchInput};
use detcd_proptests::reference::auth::World;
use madsim::time::timeout;

/// The bytes that guests' keys consist of.
const ALPHABET: &[u8] = b"\0ab";
/// The maximum length of a key or a range bound.
const KEY_BYTES_MAX: usize = 2;

/// Returns a set of keys large enough to distinguish any two of the guests' ranges.
pub fn world() -> World {
    World::of(ALPHABET, KEY_BYTES_MAX + 1)
}

/// Draws a key or a range, as `key` and `range_end`.
pub fn keys(client: &mut Client) -> (Bytes, Bytes) {
    let (one, other) = (key(client), key(client));
    match client.stream.index(8) {
        0..4 => (one, Bytes::new()),
        4 => (one, Bytes::from_static(b"\0")),
        _ => (one.clone().min(other.clone()), one.max(other)),
    }
}

fn key(client: &mut Client) -> Bytes {
    let length = 1 + client.stream.index(KEY_BYTES_MAX);
    (0..length).map(|_| client.stream.pick(ALPHABET)).collect()
}

fn range(client: &mut Client) -> KeyRange {
    let (key, range_end) = keys(client);
    KeyRange::parse(key, range_end)
}

/// Runs one client until the run ends.
pub async fn run(mut client: Client) {
    let mut leases = Leases { granted: 0 };
    while client.goes_on().await {
        let request = match client.stream.index(13) {
            0..4 => Request::Range(RangeRequest {
                serializable: client.stream.happens(200_000),
                ..RangeRequest::of(range(&mut client))
            }),
            4..6 => match write(&mut client, &leases) {
                TxnOp::Put(put) => Request::Put(put),
                TxnOp::DeleteRange(delete) => Request::DeleteRange(delete),
                other => unreachable!("no write: {other:?}"),
            },
            6..8 => Request::Txn(txn(&mut client, &leases)),
            10 => leases.grant(&client),
            11..13 => leases.ask(&mut client),
            8 if client.stream.happens(100_000) => {
                Request::Auth(AuthRequest::Change(AuthChange::UserGrantRole {
                    user: client.load.user_of(client.place).expect("a guest is somebody").to_owned(),
                    role: ROOT.to_owned(),
                }))
            }
            _ => {
                watch(&mut client).await;
                continue;
            }
        };
        client.ask_with_retries(request).await;
    }
}

/// Counts this client's lease grant requests.
struct Leases {
    granted: i64,
}

impl Leases {
    fn grant(&mut self, client: &Client) -> Request {
        self.granted += 1;
        let id = Leases::id(client.place, self.granted);
        Request::LeaseGrant(LeaseGrantRequest { id, ttl_secs: client.load.lease_ttl_secs })
    }

    /// Returns the ID of the `number`th lease of client `place`.
    fn id(place: usize, number: i64) -> LeaseId {
        LeaseId(place.cast_signed() as i64 * 1_000_000 + number)
    }

    /// Draws a recent lease of any guest, assuming that all guests have requested about as many.
    fn any(&self, client: &mut Client) -> LeaseId {
        let clients = client.load.clients.iter().enumerate();
        let guests: Vec<usize> =
            clients.filter(|(_, role)| **role == Role::Guests).map(|(place, _)| place).collect();
        let before = client.stream.index(3).cast_signed() as i64;
        Leases::id(client.stream.pick(&guests), (self.granted - before).max(1))
    }

    fn ask(&self, client: &mut Client) -> Request {
        let id = self.any(client);
        match client.stream.index(4) {
            0 => Request::LeaseRevoke(id),
            1 => Request::LeaseKeepAlive(id),
            _ => Request::LeaseTimeToLive(LeaseTimeToLiveRequest { id, keys: true }),
        }
    }
}

fn write(client: &mut Client, leases: &Leases) -> TxnOp {
    let prev_kv = client.stream.happens(300_000);
    if client.stream.happens(700_000) {
        let (key, value) = (key(client), client.value());
        let mut put = put(&key, value);
        put.prev_kv = prev_kv;
        if client.stream.happens(400_000) {
            put.lease = PutLease::Set(leases.any(client));
        }
        TxnOp::Put(put)
    } else {
        TxnOp::DeleteRange(DeleteRangeRequest { range: range(client), prev_kv })
    }
}

/// Draws a transaction. A forbidden access can be in a compare, in the branch not taken, or in a nested
/// transaction.
fn txn(client: &mut Client, leases: &Leases) -> Txn {
    let is_compared = client.stream.happens(300_000);
    let compare =
        |range| Compare { range, result: CompareResult::Equal, operand: CompareOperand::Version(1) };
    let compares = if is_compared { vec![compare(range(client))] } else { Vec::new() };
    let op = write(client, leases);
    let (success, failure) = match client.stream.index(4) {
        0 => (vec![op], Vec::new()),
        1 => (Vec::new(), vec![op]),
        2 => (vec![TxnOp::Range(RangeRequest::of(range(client)))], Vec::new()),
        _ => (
            vec![TxnOp::Txn(Txn { compares: Vec::new(), success: vec![op], failure: Vec::new() })],
            Vec::new(),
        ),
    };
    Txn { compares, success, failure }
}

/// Creates one watcher and waits for the response.
async fn watch(client: &mut Client) {
    let Some(mut feed): Option<Box<dyn WatchFeed>> = client.open_watch().await else { return };
    let stream = client.history.open_stream(client.place, client.member);
    let create = WatchInput::Create(WatchCreate::of(range(client)));
    client.history.watch_asked(stream, create.clone());
    feed.send(create);
    let answer: Option<WatchResponse> = timeout(client.load.patience(), feed.next()).await.ok().flatten();
    if let Some(answer) = answer {
        client.history.watch_received(stream, answer);
    }
    client.history.close_stream(stream);
}
