//! Takes an accepted socket through the TLS handshake and protocol detection, serves it, and closes it.

pub mod handshake;
pub(crate) mod linger;

use crate::acceptor::handshake::{Admitted, Handshake};
use crate::acceptor::linger::Linger;
use crate::connection::{self, Unread};
use crate::http::Site;
use crate::http1;
use crate::services::Services;
use detcd_codec::sniff::Version;
use detcd_net::stream::Socket;
use std::future::Future;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;

/// Everything that the connections of one address need.
#[derive(Debug)]
pub struct Port {
    pub handshake: Handshake,
    /// For calls of gRPC.
    pub services: Option<Arc<Services>>,
    /// For everything else; over HTTP/2 with TLS alone, as with etcd.
    pub http: Option<Arc<Site>>,
    pub limits: connection::Limits,
    /// `--auth-audit`.
    pub is_audited: bool,
}

impl Port {
    /// Serves a connection until the client closes it, or, once `stop` is ready, until its calls have ended.
    pub async fn serve(
        self: Arc<Port>,
        socket: Socket,
        remote: Option<SocketAddr>,
        unread: Unread,
        stop: impl Future<Output = ()>,
    ) {
        let mut stop = pin!(stop);
        // On the heap: what a handshake needs is not kept for as long as the connection is open.
        let opened = Box::pin(self.handshake.open(socket, remote));
        let admitted = tokio::select! {
            biased;
            () = &mut stop => return,
            admitted = opened => admitted,
        };
        let Some(Admitted { stream, version, is_tls, certificate_name }) = admitted else { return };
        let stream = Linger::new(stream);
        let audited =
            self.is_audited.then(|| Arc::from(remote.map_or(String::new(), |remote| remote.to_string())));
        match version {
            Version::Http1 => {
                if let Some(http) = &self.http {
                    Box::pin(http1::serve(stream, Arc::clone(http), is_tls, remote, audited, stop)).await;
                }
            }
            Version::Http2 => {
                let http = if is_tls { self.http.clone() } else { None };
                if self.services.is_some() || http.is_some() {
                    let answers = connection::Answers {
                        services: self.services.clone(),
                        http,
                        certificate_name,
                        remote,
                        audited,
                    };
                    connection::serve(stream, answers, self.limits, unread, stop).await;
                }
            }
        }
    }
}
