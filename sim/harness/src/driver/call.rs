//! One gRPC call: a task on the node's host, a task on the member's, and a pipe in each direction.
//!
//! The node's task owns the call. So a crash ends all calls in the simulator's order, and not in the order in which tokio
//! drops the application's tasks, which differs between runs.

use super::call_faults::WriteFault;
use super::methods::{Kind, Method};
use super::network::{Frame, Receiver, Route, Sender};
use super::plan::FAULT_LANE;
use bytes::Bytes;
use futures_util::stream::{self, BoxStream, StreamExt};
use madsim::time::sleep;
use prost::Message;
use server_sim::callers::Proof;
use server_sim::grpc::{Service, ServiceConfig, service};
use server_sim::pb::LeaseGrantResponse;
use std::future::{pending, ready};
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use tonic::codegen::http::uri::PathAndQuery;
use tonic::{Request, Status};

/// The default `--max-request-bytes`, and the server's allowance for the message around a request.
const MESSAGE_BYTES_MAX: usize = 2 << 20;
/// How long a watch that resumes is held back, so that the compaction can overtake it.
const RESUME_DELAY: Duration = Duration::from_secs(1);

/// What ends a call without a status from the member.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Lost {
    Reset,
    KeepAlive,
}

/// Dropping it cancels the call.
pub(crate) type Responses = mpsc::UnboundedReceiver<Result<Frame, Lost>>;

pub(crate) struct Call {
    pub(crate) route: Route,
    pub(crate) method: &'static Method,
    pub(crate) requires_leader: bool,
    /// The interval and the timeout of pings.
    pub(crate) keep_alive: Option<(Duration, Duration)>,
}

impl Call {
    /// Starts the call from the current task's node.
    pub(crate) fn start(self, requests: BoxStream<'static, Bytes>) -> Responses {
        let (deliver, responses) = mpsc::unbounded_channel();
        madsim::task::spawn(async move {
            let keepalive_fails = async {
                let Some((interval, timeout)) = self.keep_alive else { return pending().await };
                self.route.keepalive_fails(interval, timeout).await;
            };
            let lost = tokio::select! {
                biased;
                ended = self.run(requests, |frame| _ = deliver.send(Ok(frame))) => ended.err(),
                () = deliver.closed() => None,
                () = keepalive_fails => Some(Lost::KeepAlive),
            };
            if let Some(lost) = lost {
                let (Route { world, node, member, .. }, name) = (&self.route, self.method.name());
                let cause = if let Lost::Reset = lost { "was reset" } else { "missed a keep-alive" };
                world.trace.event(
                    node,
                    format_args!("loses its {name} call: the connection to {member} {cause}"),
                    &[],
                );
                _ = deliver.send(Err(lost));
            }
        });
        responses
    }

    fn note_fault(&self, what: &str) {
        self.route.world.trace.event(
            FAULT_LANE,
            format_args!("{what} {}'s {}", self.route.node, self.method.name()),
            &[],
        );
    }

    async fn run(
        &self,
        mut requests: BoxStream<'static, Bytes>,
        deliver: impl Fn(Frame),
    ) -> Result<(), Lost> {
        let (Route { world, node, .. }, method) = (&self.route, self.method);
        // The headers travel with the first message.
        let first = requests.next().await.ok_or(Lost::Reset)?;
        let fault = method.is_write(&first).then(|| world.traps(node, |traps| traps.on_write())).flatten();
        let (reset, was_reset) = oneshot::channel();
        if method.kind == Kind::Watch {
            if world.traps(node, |traps| traps.compacts_before_watch()) {
                sleep(world.within_faults(RESUME_DELAY)).await;
                self.note_fault("compacts before");
                world.compact().await;
            }
            world.traps(node, |traps| traps.watches.push(reset));
        }
        let delay =
            if let Some(WriteFault::Delay(by)) = fault { Some(world.within_faults(by)) } else { None };
        let (sender, receiver, _cancel) = self.open(delay).ok_or(Lost::Reset)?;
        let send = stream::iter([first]).chain(requests).for_each(move |request| {
            world.tally(node, |tally| tally.requests += 1);
            sender.send(Frame::Message(request));
            ready(())
        });
        tokio::select! {
            biased;
            ((), ()) = futures_util::future::join(send, pending()) => unreachable!("it is pending"),
            ended = self.receive(receiver, fault, deliver) => ended,
            Ok(()) = was_reset => Err(Lost::Reset),
        }
    }

    async fn receive(
        &self,
        mut responses: Receiver,
        fault: Option<WriteFault>,
        deliver: impl Fn(Frame),
    ) -> Result<(), Lost> {
        let (Route { world, node, .. }, method) = (&self.route, self.method);
        if let Some(fault) = fault {
            match fault {
                WriteFault::Delay(_) => self.route.round_trip().await,
                WriteFault::LoseResponse => drop(responses.receive().await),
            }
            self.note_fault(if let WriteFault::Delay(_) = fault {
                "delays"
            } else {
                "drops the response to"
            });
            return Err(Lost::Reset);
        }
        loop {
            let frame = responses.receive().await.ok_or(Lost::Reset)?;
            let (is_end, mut is_reset) = (matches!(frame, Frame::End(_)), false);
            if let Frame::End(Err(_)) = frame {
                world.tally(node, |tally| tally.rejections += 1);
            } else if let Frame::Message(bytes) = &frame {
                world.tally(node, |tally| tally.responses += 1);
                if method.name() == "LeaseGrant" {
                    let granted = LeaseGrantResponse::decode(&bytes[..]).expect("the server encoded it");
                    world.traps(node, |traps| traps.newest_lease = Some(granted.id));
                }
                is_reset = matches!(method.kind, Kind::Stream | Kind::Watch)
                    && world.traps(node, |traps| traps.resets_stream());
            }
            deliver(frame);
            if is_reset {
                self.note_fault("resets");
                return Err(Lost::Reset);
            } else if is_end {
                return Ok(());
            }
        }
    }

    /// Starts the member's task, which waits for `delay` first. Dropping the last result cancels it.
    fn open(&self, delay: Option<Duration>) -> Option<(Sender, Receiver, oneshot::Sender<()>)> {
        let (route, method, requires_leader) = (self.route.clone(), self.method, self.requires_leader);
        let cluster = &route.world.cluster;
        let (host, member, _) = (cluster.node(route.place)?, cluster.handle(route.place)?, route.process()?);
        let ((request_sender, requests), (responses, response_receiver)) =
            (route.pipe(method, true), route.pipe(method, false));
        let service = service(
            member.on_behalf_of(Proof::None),
            ServiceConfig { txn_ops_max: 128, learner_serves_reads: false },
        );
        let (cancel, cancelled) = oneshot::channel();
        let (trace, node) = (route.world.trace.clone(), route.node.clone());
        let reset = async move {
            _ = cancelled.await;
            // It follows the requests, so a write that timed out at the client can still be applied.
            route.round_trip().await;
            sleep(route.delay()).await;
        };
        host.spawn(async move {
            if let Some(delay) = delay {
                sleep(delay).await;
                trace.event(FAULT_LANE, format_args!("delivers {node}'s delayed {}", method.name()), &[]);
            }
            // A delayed write stands for one that is already on its way to the log, where a reset does not stop it.
            let can_be_reset = delay.is_none() || method.kind == Kind::Wait;
            tokio::select! {
                biased;
                ended = serve(&service, method, requires_leader, requests, &responses) => responses.send(Frame::End(ended)),
                () = reset, if can_be_reset => {}
            }
        });
        Some((request_sender, response_receiver, cancel))
    }
}

async fn serve(
    service: &Service,
    method: &'static Method,
    requires_leader: bool,
    requests: Receiver,
    responses: &Sender,
) -> Result<(), Status> {
    let decode = |bytes: Bytes| match bytes.len() {
        ..=MESSAGE_BYTES_MAX => (method.decode_request)(bytes),
        length => Err(Status::resource_exhausted(format!(
            "grpc: received message larger than max ({length} vs. {MESSAGE_BYTES_MAX})"
        ))),
    };
    let requests = stream::unfold(requests, async |mut requests| match requests.receive().await? {
        Frame::Message(bytes) => Some((bytes, requests)),
        Frame::Headers | Frame::End(_) => None,
    });
    // The simulated server panics unless a unary call has a valid message.
    let (first, rest) = requests.map(decode).boxed().into_future().await;
    let first = first.ok_or_else(|| Status::cancelled("the call has no request"))??;
    let mut request = Request::new(stream::iter([Ok(first)]).chain(rest).boxed());
    if requires_leader {
        request.metadata_mut().insert("hasleader", "true".parse().expect("it is ASCII"));
    }
    let mut messages =
        sim_core::served::call(service, PathAndQuery::from_static(method.path), request).await?.into_inner();
    responses.send(Frame::Headers);
    while let Some(message) = messages.next().await {
        responses.send(Frame::Message((method.encode_response)(message?)));
    }
    Ok(())
}
