//! The console for a member in another process. Its calls go over gRPC, where a client certificate authenticates them.

use super::{Gateway, console, reply, whole};
use crate::forward::Forward;
use crate::services::Services;
use futures_util::future::BoxFuture;
use http::request::Parts;
use http::{Method, Response};
use std::sync::Arc;
use tonic::body::Body;

/// The member enforces its own limit.
const REQUEST_BYTES_MAX: usize = 16 << 20;

/// Serves all of the console but `/console/members`. The caller must authenticate each request.
#[derive(Debug)]
pub struct RemoteConsole {
    member: Forward,
    gateway: Gateway,
}

impl RemoteConsole {
    pub fn new(member: Forward) -> RemoteConsole {
        let gateway = Gateway::new(Arc::new(Services::of_member(member.clone(), REQUEST_BYTES_MAX)));
        RemoteConsole { member, gateway }
    }

    pub fn respond<'a>(&'a self, request: &'a Parts, body: Body) -> BoxFuture<'a, Response<Body>> {
        Box::pin(async move {
            let response = match request.uri.path() {
                _ if request.method == Method::POST => return self.gateway.answer(request, body).await,
                path @ ("/health" | "/metrics") => match self.member.fetch(path).await {
                    Ok(page) => reply::text(200, String::from_utf8_lossy(&page)),
                    Err(reason) => reply::error(
                        503,
                        &serde_json::json!({"health": "false", "reason": reason}).to_string(),
                    ),
                },
                _ => console::file(request).unwrap_or_else(reply::not_found),
            };
            response.map(whole)
        })
    }
}
