//! Serves an HTTP/2 connection: routes its streams to services and sends the responses.
//!
//! ```text
//!    stream ── corked ── paced ── h2 ─┬─ call: head ── messages ── service ── answer
//!                                     ├─ call ...
//!                                     └─ call ...
//! ```
//!
//! A connection is one task, and its calls are futures within it. Each iteration reads a bounded number of bytes,
//! then polls every call that received data. Calls therefore consume their input before more is read, on any
//! runtime. The h2 crate implements HTTP/2 itself (frames, header compression, flow control, streams); `limits`
//! bounds a connection's resources.

mod answer;
mod bdp_acks;
mod call;
mod call_limit;
mod connection_window;
mod corked;
mod frame_filter;
mod gzip;
mod head;
mod http2_debug;
mod limits;
mod malformed;
mod messages;
mod paced;
mod pings;
mod recent_calls;
mod spill;
mod stream_window;
mod unread;

pub use limits::Limits;
pub use pings::Pings;
#[doc(hidden)]
pub use spill::Spill;
pub use unread::Unread;

use crate::http::Site;
use crate::services::Services;
use bytes::Bytes;
use call_limit::{CallLimit, Load};
use connection_window::ConnectionWindow;
use corked::Corked;
use detcd_member::clock::{Clock, RealClock};
use detcd_member::line_limit::LineLimit;
use detcd_telemetry::audit_log;
use frame_filter::FrameFilter;
use futures_util::future::Either;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use http::HeaderValue;
use limits::{
    CANCELLED_UNSEEN_MAX, CONNECTION_WINDOW_BYTES, ENDED_STREAMS_KEPT, ENDED_STREAMS_KEPT_MAX,
    FAULTY_STREAMS_MAX, HANDSHAKE_MAX, HEADER_LIST_BYTES_MAX, SMALL_FRAMES_BUDGET_BYTES,
};
use malformed::MalformedRequests;
use paced::{Paced, Turn};
use recent_calls::RecentCalls;
use std::future::{Future, poll_fn};
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::{Arc, LazyLock};
use std::task::{Context, Poll};
use stream_window::StreamWindow;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::{Instant, timeout};

/// Who answers what comes on a connection.
#[derive(Clone, Debug)]
pub struct Answers {
    /// Calls of gRPC.
    pub services: Option<Arc<Services>>,
    /// All others, where others are answered.
    pub http: Option<Arc<Site>>,
    /// The common name of the certificate of this connection, where that says who asks.
    pub(crate) certificate_name: Option<HeaderValue>,
    /// `None` on a Unix socket.
    pub(crate) remote: Option<SocketAddr>,
    /// Where it comes from, where its calls are written about.
    pub(crate) audited: Option<Arc<str>>,
}

/// Serves a connection until the client closes it, or, once `stop` is ready, until its calls have ended.
pub async fn serve(
    socket: impl AsyncRead + AsyncWrite + Unpin,
    answers: Answers,
    limits: Limits,
    unread: Unread,
    stop: impl Future<Output = ()>,
) {
    // Peers limit what they send themselves.
    let window = unread.memory().map(|_| ConnectionWindow::new(Instant::now()));
    let malformed = MalformedRequests::new(answers.remote);
    let (mut call_limit, load) = (CallLimit::new(limits.calls_max), unread.load(0));
    call_limit.update(load, || unread.waiting_calls_max(load));
    let filter = FrameFilter::new(call_limit, window, malformed.clone());
    let socket = Corked::new(socket, unread.send_buffer_bytes(), filter);
    let mut driven = pin!(drive(&socket, malformed, answers, limits, unread, stop));
    let turns = poll_fn(|cx| match (driven.as_mut().poll(cx), socket.poll_uncork(cx)) {
        (_, Poll::Ready(Err(_))) => Poll::Ready(()),
        (polled, _) => polled,
    });
    // `paced` provides fairness. tokio's budget would leave calls unpolled within a turn.
    tokio::task::unconstrained(turns).await;
}

async fn drive(
    socket: &Corked<impl AsyncRead + AsyncWrite + Unpin>,
    malformed: MalformedRequests,
    answers: Answers,
    limits: Limits,
    unread: Unread,
    stop: impl Future<Output = ()>,
) {
    let turn = Turn::first();
    let handshake = settings(&limits, &unread).handshake::<_, Bytes>(Paced::new(socket, turn.clone()));
    let Ok(Ok(mut connection)) = timeout(HANDSHAKE_MAX, handshake).await else {
        return;
    };
    let mut calls = pin!(FuturesUnordered::new());
    // Among the calls, so that it is polled only when it is woken.
    calls.push(Either::Left(Either::Left(async {
        tokio::select! {
            biased;
            () = stop => Ended::Stop,
            never = unread.follow_shares() => never,
        }
    })));
    let pings = pings::unanswered(connection.ping_pong(), limits.pings);
    calls.push(Either::Left(Either::Right(async {
        pings.await;
        Ended::Client
    })));
    let (mut calls_open, mut window) = (0_usize, StreamWindow::new(unread.first_window_bytes()));
    let (mut recent, mut idle) = (RecentCalls::new(Instant::now()), pin!(idle_sleep(&limits)));
    poll_fn(|cx| {
        // The calls run first, so that the connection writes their responses in the same turn. Otherwise the send buffers of
        // all connections that wait for their next turn would be full at once.
        for is_first_pass in [true, false] {
            while let Poll::Ready(Some(ended)) = calls.poll_next_unpin(cx) {
                match ended {
                    Ended::Stop => {
                        connection.graceful_shutdown();
                        // Polling the connection writes the GOAWAY frame.
                        cx.waker().wake_by_ref();
                    }
                    Ended::Client => return Poll::Ready(()),
                    Ended::Call => {
                        calls_open -= 1;
                        idle.set(idle_sleep(&limits));
                    }
                }
            }
            if !is_first_pass {
                break;
            }
            if unread.pauses_reading() {
                log_pause(answers.remote);
                turn.skip();
            } else {
                turn.begin();
            }
            let calls_before = calls_open;
            while let Poll::Ready(accepted) = connection.poll_accept(cx) {
                let Some(Ok((request, respond))) = accepted else { return Poll::Ready(()) };
                malformed.stop();
                let method =
                    answers.audited.as_ref().map_or(String::new(), |_| request.uri().path().to_owned());
                let request = request.map(|stream| window.frames(stream));
                let call = call::serve(answers.clone(), request, respond, unread.clone());
                let call = audit_log::audited(answers.audited.as_ref(), &method, call);
                calls.push(Either::Right(call.map(|()| Ended::Call)));
                calls_open += 1;
                recent.add();
            }
            // A call that has got input or room has woken this task, but a new one has not.
            if calls_open == calls_before {
                break;
            }
        }
        adjust_limits(cx, socket, &mut connection, &mut window, &unread, (calls_open, &mut recent));
        match idle.as_mut().as_pin_mut() {
            Some(sleep) if calls_open == 0 => sleep.poll(cx),
            _ => Poll::Pending,
        }
    })
    .await;
}

/// Tells the client how much it may send on each stream, and how many calls it may open.
fn adjust_limits(
    cx: &mut Context<'_>,
    socket: &Corked<impl Sized>,
    connection: &mut h2::server::Connection<impl AsyncRead + AsyncWrite + Unpin, Bytes>,
    window: &mut StreamWindow,
    unread: &Unread,
    (calls_open, recent): (usize, &mut RecentCalls),
) {
    let is_wide = window.is_wide(cx, || !unread.is_crowded());
    let size_bytes = unread.next_window_bytes(window.size_bytes(), is_wide);
    let is_in_large_message = window.is_reading_large_message() || unread.awaits_request();
    let needs_frame = socket.with_filter(|filter| {
        // A peer's connection has neither a window nor a call limit.
        let Some(window) = &mut filter.window else { return false };
        let load =
            Load { recent: recent.count(Instant::now(), window.round_trip()), ..unread.load(calls_open) };
        let has_new_limit = filter.call_limit.update(load, || unread.waiting_calls_max(load));
        if filter.call_limit.depends_on_recent_calls() {
            recent.wake_at_period_end(cx);
        }
        window.poll_silence(cx, is_in_large_message) || has_new_limit
    });
    if window.resize(connection, size_bytes, needs_frame) {
        socket.with_filter(|filter| filter.window.iter_mut().for_each(ConnectionWindow::note_settings));
        cx.waker().wake_by_ref();
    }
}

fn log_pause(remote: Option<SocketAddr>) {
    static LINES: LazyLock<(RealClock, LineLimit)> = LazyLock::new(|| (RealClock::start(), LineLimit::new()));
    if LINES.1.due(LINES.0.now()).is_some() {
        tracing::warn!(
            remote_addr = remote.map(|remote| remote.to_string()).unwrap_or_default(),
            hint = "its lease renewals wait too; check the disk, or raise --memory-budget-bytes",
            "paused reading a connection whose waiting calls have used up their memory"
        );
    }
}

enum Ended {
    Call,
    /// It answers no ping.
    Client,
    Stop,
}

fn idle_sleep(limits: &Limits) -> Option<tokio::time::Sleep> {
    limits.idle_max.map(tokio::time::sleep)
}

fn settings(limits: &Limits, unread: &Unread) -> h2::server::Builder {
    let mut settings = h2::server::Builder::new();
    settings
        .initial_window_size(unread.first_window_bytes())
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .max_send_buffer_size(unread.send_buffer_bytes())
        .max_frame_size(limits.frame_bytes_max)
        .max_header_list_size(HEADER_LIST_BYTES_MAX)
        .max_concurrent_streams(limits.calls_max)
        .max_pending_accept_reset_streams(CANCELLED_UNSEEN_MAX)
        .max_local_error_reset_streams(Some(FAULTY_STREAMS_MAX))
        .max_concurrent_reset_streams(ENDED_STREAMS_KEPT_MAX)
        .reset_stream_duration(ENDED_STREAMS_KEPT)
        .data_frame_budget(SMALL_FRAMES_BUDGET_BYTES);
    settings
}
