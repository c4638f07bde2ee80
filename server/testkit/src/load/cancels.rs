//! Calls that are cancelled as soon as they are opened.

use crate::raw::{Connection, WATCH, framed, head};
use detcd_member::pb;
use detcd_member::pb::watch_request::RequestUnion;

pub fn watch_of(key: &'static str) -> pb::WatchRequest {
    let create = pb::WatchCreateRequest { key: key.into(), ..Default::default() };
    pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) }
}

/// Opens and cancels `count` Watch calls. With `creates_watch`, each sends a request first.
pub async fn cancel_calls(connection: &mut Connection, count: usize, creates_watch: bool) {
    for _ in 0..count {
        let mut call = connection.begin(head(WATCH)).await;
        if creates_watch {
            call.send.send_data(framed(&watch_of("k")), false).unwrap();
        }
        call.send.send_reset(h2::Reason::CANCEL);
    }
}
