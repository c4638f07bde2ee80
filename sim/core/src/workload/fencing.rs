//! The client-side lock and election recipes of etcd. Each client grants a lease and creates its own key
//! under a shared prefix. The client with the oldest key holds the lock or the election. The others watch for
//! the deletion of the preceding key.
//!
//! The key's create revision is the fencing token: guarded writes are conditional on it being unchanged. A
//! lock guards a separate key. An election guards the winner's own key, to which it proclaims values.

use super::client::{Client, put};
use super::keys::prefix;
use crate::history::{Claim, KeyValue};
use crate::watch_response::WatchResponse;
use bytes::Bytes;
use detcd_engine::key_range::KeyRange;
use detcd_engine::request::{
    Compare, CompareOperand, CompareResult, DeleteRangeRequest, LeaseGrantRequest, LeaseId, PutLease,
    RangeRequest, Request, Response, SortOrder, SortTarget, Txn, TxnOp,
};
use detcd_engine::watch::{WatchCreate, WatchInput};
use madsim::time::timeout;
use std::time::Duration;

/// How long a waiting client waits for a watch response before it reads the prefix again.
const WATCH_TIMEOUT: Duration = Duration::from_secs(2);
/// How many times a client reads the prefix before it gives up.
const READS_MAX: usize = 4;

/// The recipe that a client runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// A lock, which guards a key.
    Lock,
    /// An election, whose winner proclaims a value.
    Election,
}

impl Kind {
    /// Returns the prefix of the contenders' keys.
    pub fn prefix(self) -> Bytes {
        match self {
            Kind::Lock => Bytes::from_static(b"lock/"),
            Kind::Election => Bytes::from_static(b"election/"),
        }
    }

    /// Returns the key of the contender that holds `lease`.
    pub(super) fn key(self, lease: LeaseId) -> Bytes {
        Bytes::from(format!("{}{:x}", String::from_utf8_lossy(&self.prefix()), lease.0))
    }
}

/// A contender's key, lease and fencing token.
pub(super) struct Place {
    pub(super) key: Bytes,
    pub(super) lease: LeaseId,
    pub(super) fence: i64,
}

/// Runs one client until the run ends.
pub async fn run(mut client: Client, kind: Kind) {
    while client.goes_on().await {
        let Some(place) = join(&mut client, kind).await else { continue };
        if wait(&mut client, kind, &place).await {
            hold(&mut client, kind, &place).await;
        }
        leave(&mut client, &place).await;
    }
}

pub(super) async fn grant(client: &mut Client) -> Option<LeaseId> {
    let grant = LeaseGrantRequest { id: LeaseId(0), ttl_secs: client.load.lease_ttl_secs };
    let Response::LeaseGrant(granted) = client.done(Request::LeaseGrant(grant)).await?.response else {
        panic!("a grant was answered with something else")
    };
    Some(granted.id)
}

/// Grants a lease and creates the contender's key with it.
async fn join(client: &mut Client, kind: Kind) -> Option<Place> {
    let lease = grant(client).await?;
    let key = kind.key(lease);
    let value = client.value();
    let mut put = put(&key, value);
    put.lease = PutLease::Set(lease);
    let range = KeyRange::One(key.clone());
    let txn = Txn {
        compares: vec![create_is(&key, 0)],
        success: vec![TxnOp::Put(put)],
        failure: vec![TxnOp::Range(RangeRequest::of(range))],
    };
    let reply = client.done(Request::Txn(txn)).await?;
    let Response::Txn(done) = reply.response else { panic!("a txn was answered with something else") };
    let fence = if done.succeeded {
        reply.revision
    } else {
        // An earlier attempt has already created the key.
        match done.responses.first() {
            Some(detcd_engine::request::TxnOpResponse::Range { response, .. }) => {
                response.kvs.first()?.create_revision()
            }
            other => panic!("a range was answered with {other:?}"),
        }
    };
    Some(Place { key, lease, fence })
}

/// Waits until all older keys are deleted. Returns `false` if the client gives up first.
async fn wait(client: &mut Client, kind: Kind, place: &Place) -> bool {
    for _ in 0..READS_MAX {
        if client.phase.is_quiet() {
            return false;
        }
        let before = RangeRequest {
            limit: 1,
            order: SortOrder::Descend,
            target: SortTarget::Create,
            max_create_revision: place.fence - 1,
            ..RangeRequest::of(prefix(&kind.prefix()))
        };
        let Some((revision, found)) = client.read(before).await else { continue };
        let Some(KeyValue { key, .. }) = found.into_iter().next() else { return true };
        watch_until_deleted(client, key, revision + 1).await;
        client.ask_with_retries(Request::LeaseKeepAlive(place.lease)).await;
    }
    false
}

/// Waits until `key` is deleted, the watch fails, or `WATCH_TIMEOUT` elapses.
async fn watch_until_deleted(client: &mut Client, key: Bytes, start_revision: i64) {
    let Some(mut feed) = client.open_watch().await else { return };
    let stream = client.history.open_stream(client.place, client.member);
    let ask = WatchInput::Create(WatchCreate {
        id: None,
        range: KeyRange::One(key),
        start_revision,
        progress_notify: false,
        no_put: true,
        no_delete: false,
        prev_kv: false,
        fragment: false,
    });
    client.history.watch_asked(stream, ask.clone());
    feed.send(ask);
    let waiting = async {
        while let Some(response) = feed.next().await {
            client.history.watch_received(stream, response.clone());
            if !matches!(response, WatchResponse::Created { .. }) {
                return;
            }
        }
    };
    // The caller reads the prefix again whether or not this times out.
    let _ = timeout(WATCH_TIMEOUT, waiting).await;
    client.history.close_stream(stream);
}

/// Makes a few fenced writes to the guarded key.
pub(super) async fn hold(client: &mut Client, kind: Kind, place: &Place) {
    for _ in 0..1 + client.stream.index(4) {
        if !client.goes_on().await {
            return;
        }
        let value = client.value();
        let guarded = match kind {
            Kind::Lock => put(&Bytes::from_static(b"guarded"), value),
            Kind::Election => {
                let mut put = put(&place.key, value);
                put.lease = PutLease::Keep;
                put
            }
        };
        let success = vec![TxnOp::Put(guarded)];
        let txn = Txn { compares: vec![create_is(&place.key, place.fence)], success, failure: Vec::new() };
        let Some(reply) = client.done(Request::Txn(txn)).await else { continue };
        if !matches!(reply.response, Response::Txn(txn) if txn.succeeded) {
            return;
        }
        let (prefix, fence, revision) = (kind.prefix(), place.fence, reply.revision);
        client.history.claim(client.place, Claim::FencedWrite { prefix, fence, revision });
        client.ask_with_retries(Request::LeaseKeepAlive(place.lease)).await;
    }
}

/// Usually deletes the key or revokes the lease, and otherwise lets the lease expire.
async fn leave(client: &mut Client, place: &Place) {
    let request = match client.stream.index(4) {
        0 => return,
        1 => Request::LeaseRevoke(place.lease),
        _ => Request::DeleteRange(DeleteRangeRequest {
            range: KeyRange::One(place.key.clone()),
            prev_kv: false,
        }),
    };
    client.ask_with_retries(request).await;
}

fn create_is(key: &Bytes, revision: i64) -> Compare {
    Compare {
        range: KeyRange::One(key.clone()),
        result: CompareResult::Equal,
        operand: CompareOperand::Create(revision),
    }
}
