//! `detcd console`: serves the web console on this machine, with the command's client certificate.
//!
//! Other local users and web pages can reach a loopback port too, so every path begins with a random secret.

use crate::ctl::command::{Call, Command, Does, PLAIN};
use crate::ctl::failure::Failure;
use crate::ctl::flag::Flag;
use crate::ctl::report::bounded;
use crate::ctl::session::{Session, Times};
use crate::ctl::{global_flags, output};
use crate::signals::asked_to_stop;
use aws_lc_rs::constant_time::verify_slices_are_equal;
use detcd_frontend::forward::{self, Forward, Keeping};
use detcd_frontend::http::RemoteConsole;
use detcd_member::pb::{Member, MemberListRequest, StatusRequest};
use detcd_net::listen::{Acceptor, Listener};
use detcd_net::tls::Tls;
use futures_util::StreamExt;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response, StatusCode, Uri, http};
use hyper_util::rt::{TokioIo, TokioTimer};
use serde_json::{Value, json};
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::time::timeout;
use tonic::body::Body;

/// A member that takes longer is shown as unreachable.
const STATUS_TIMEOUT: Duration = Duration::from_secs(1);

pub(in crate::ctl) const COMMAND: Command = Command {
    name: "console",
    takes: "[flags]",
    about: "Serve the web console on 127.0.0.1, for the first endpoint that responds",
    details: "Whoever has the printed link has the rights of the client certificate, until the command ends.",
    flags: &[Flag::number("port", "Port to listen on (0: any free port)")],
    shared_flags: global_flags::FLAGS,
    is_extension: true,
    does: Does::Work(|call| Box::pin(serve(call))),
    ..PLAIN
};

struct Site {
    secret: String,
    console: RemoteConsole,
    session: Session,
}

impl Site {
    fn without_secret(&self, uri: &Uri) -> Option<Uri> {
        let (secret, path) = uri.path().strip_prefix('/')?.split_once('/')?;
        verify_slices_are_equal(secret.as_bytes(), self.secret.as_bytes()).ok()?;
        format!("/{path}").parse().ok()
    }

    async fn respond(&self, request: Request<Incoming>) -> http::Result<Response<Body>> {
        let (mut head, body) = request.into_parts();
        let Some(uri) = self.without_secret(&head.uri) else {
            let text = "open the link that `detcd console` printed\n".to_owned();
            return Response::builder().status(StatusCode::FORBIDDEN).body(Body::new(text));
        };
        if uri == "/console/members" {
            let listed = members(&mut self.session.clone()).await.unwrap_or_default();
            let statuses =
                join_all(listed.iter().map(|member| timeout(STATUS_TIMEOUT, self.status(member)))).await;
            let text = Value::from_iter(statuses.into_iter().flatten().flatten()).to_string();
            return Response::builder().header("content-type", "application/json").body(Body::new(text));
        }
        head.uri = uri;
        Ok(self.console.respond(&head, Body::new(body)).await)
    }

    /// An item of `/console/members`.
    async fn status(&self, member: &Member) -> Option<Value> {
        let mut connection = self.session.at(member.client_ur_ls.first()?).ok()?.connect_once().await.ok()?;
        let status = connection.maintenance.status(StatusRequest {}).await.ok()?.into_inner();
        let [id, term, applied] = [status.header?.member_id, status.raft_term, status.raft_applied_index]
            .map(|number| number.to_string());
        Some(json!({"id": id, "term": term, "applied": applied}))
    }
}

async fn members(session: &mut Session) -> Result<Vec<Member>, Failure> {
    let request = MemberListRequest { linearizable: false };
    let listed = session
        .ask(Times::Any, request, async |mut member, request| member.cluster.member_list(request).await);
    Ok(listed.await?.members)
}

/// Forwards to one member, because the charts compare successive readings of its metrics.
async fn forward(session: &mut Session) -> Result<Forward, Failure> {
    members(session).await?;
    let (url, settings) = (session.member().await?.url, session.settings.client()?);
    let tls = Arc::new(Tls::new(settings.tls).map_err(|error| Failure::error(error.to_string()))?);
    settings.server_name.inspect(|name| tls.expect_name(name));
    tokio::spawn(Arc::clone(&tls).keep_current());
    eprintln!("Serving the console of {url} until Ctrl-C. Keep this link private:");
    Ok(Forward::new(forward::Settings {
        urls: vec![url],
        tls,
        keeping: Keeping { pings: settings.pings, is_pinged_idle: false },
        namespace: None,
        answer_bytes_max: settings.receive_max_bytes,
        advertised: None,
    }))
}

async fn serve(mut call: Call) -> Result<(), Failure> {
    if !call.given.plain.is_empty() {
        return Err(
            Failure::bad_arguments("console takes no arguments").hint("name the members with --endpoints")
        );
    }
    let port = bounded(&call.given, "port", 0..=u16::MAX.into())? as u16;
    let failed = |error| Failure::error(format!("cannot serve on 127.0.0.1:{port}: {error}"));
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).await.map_err(failed)?;
    let (mut session, mut secret) = (Session::open(&mut call).await?, [0; 16]);
    aws_lc_rs::rand::fill(&mut secret).expect("the system provides randomness");
    let console = RemoteConsole::new(forward(&mut session).await?);
    let site = &Site { secret: format!("{:032x}", u128::from_le_bytes(secret)), console, session };
    output::line(format!("http://{}/{}/console/", listener.local_addr().map_err(failed)?, site.secret))?;

    let (_never_sent, stop) = watch::channel(false);
    let (mut acceptor, mut connections) =
        (Acceptor::new(Listener::Tcp(listener), stop), FuturesUnordered::new());
    let mut signal = std::pin::pin!(asked_to_stop());
    loop {
        tokio::select! {
            biased;
            signal = &mut signal => return signal.map(drop).map_err(failed),
            // A failed connection concerns only its browser.
            Some(_) = connections.next() => {}
            Some((socket, _)) = acceptor.next() => {
                let service = service_fn(|request| site.respond(request));
                connections.push(http1::Builder::new().timer(TokioTimer::new()).serve_connection(TokioIo::new(socket), service));
            }
        }
    }
}
