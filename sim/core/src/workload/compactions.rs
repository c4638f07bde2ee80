//! A client that compacts to the head, to the last tombstone, to a random past revision, to the compacted
//! revision again, and beyond the head. In runs that exceed the quota, it also disarms the NOSPACE alarm,
//! whether or not space is available.
//!
//! It compacts only revisions that the event log has seen, because they cannot be read afterwards.

use super::client::Client;
use crate::history::Outcome;
use detcd_engine::request::{AlarmKind, AlarmRequest, CompactRequest, Request, Response};
use madsim::time::sleep;
use std::time::Duration;

/// Runs one client until the run ends.
pub async fn run(mut client: Client) {
    let mut is_refused = false;
    while client.goes_on().await {
        // Compactions are rare, but after a rejection by an overloaded member, retry as often as the other
        // clients. With one retry per second, this client would starve.
        if !is_refused {
            let pause = Duration::from_millis(client.stream.within(50..1500));
            sleep(pause).await;
        }
        let head = client.event_log.head();
        // A client may have requested the revision after the head, which need not exist yet.
        let compacted = client.event_log.compacted().min(head);
        let span = (head - compacted).max(1).unsigned_abs();
        let revision = match client.stream.index(8) {
            0 => head,
            1 => compacted,
            // The revision after the head may be created meanwhile. All earlier revisions have been seen.
            2 => head + 1,
            3 => client.event_log.last_delete().unwrap_or(head),
            _ => compacted + client.stream.within(0..span + 1).cast_signed(),
        };
        let physical = client.stream.happens(300_000);
        client.event_log.may_be_compacted(revision);
        let outcome = client.ask_with_retries(Request::Compact(CompactRequest { revision, physical })).await;
        is_refused = outcome == Outcome::NotDone;
        if client.load.frees_space {
            disarm(&mut client).await;
        }
    }
}

async fn disarm(client: &mut Client) {
    let list = AlarmRequest::List(Some(AlarmKind::NoSpace));
    let Some(reply) = client.done(Request::Alarm(list)).await else { return };
    let Response::Alarm(raised) = reply.response else {
        panic!("a list of alarms was answered with {:?}", reply.response)
    };
    for alarm in raised {
        client.ask_with_retries(Request::Alarm(AlarmRequest::Deactivate(alarm))).await;
    }
}
