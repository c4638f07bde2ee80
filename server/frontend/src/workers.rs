//! Distributes client connections over one thread per core.
//!
//! Each worker is a single-threaded runtime that keeps a connection for its lifetime, so the only cross-thread wake-ups are
//! to the main loop and back. This needs less CPU time per request than one work-stealing runtime. Connections are assigned
//! round-robin, which is fairer than SO_REUSEPORT's hashing and keeps a port in use an error.

#[doc(hidden)]
pub use detcd_codec::request_memory::RequestMemory;

use crate::acceptor::Port;
use crate::connection::{self, Pings, Spill, Unread};
use detcd_member::admission;
use detcd_member::clock::{Clock, RealClock};
use detcd_member::line_limit::LineLimit;
use detcd_member::wake_relay::WakeRelay;
use detcd_net::listen::{Acceptor, Listener, stopped};
use detcd_net::resources;
use detcd_net::stream::Socket;
use futures_util::FutureExt;
use futures_util::future::{pending, select};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::thread;
use tokio::net::{TcpStream, UnixStream};
use tokio::runtime::{Handle, RuntimeMetrics};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot, watch};
use tokio::task::{JoinHandle, JoinSet};
use tokio_util::either::Either;
use tracing::warn;

/// Accepted connections that wait for their worker.
const CONNECTIONS_WAITING: usize = 128;
/// What one connection's calls may hold without reading it.
const UNREAD_BYTES_MAX: usize = 64 * 1024 * 1024;

/// What a client's connection may cost. As with etcd, its life is not bounded: one that watches has much and says nothing.
pub fn limits(calls_max: u32, pings: Option<Pings>) -> connection::Limits {
    connection::Limits { calls_max, idle_max: None, pings, frame_bytes_max: 16 * 1024 }
}

/// An accepted connection on its way from one runtime to another.
#[derive(Debug)]
struct Dealt {
    socket: Either<std::net::TcpStream, std::os::unix::net::UnixStream>,
    remote: Option<SocketAddr>,
    port: Arc<Port>,
    /// The connection is dropped at once when this becomes true.
    cut: Option<watch::Receiver<bool>>,
}

impl Dealt {
    /// Takes a connection off its runtime.
    fn new(socket: Socket, remote: Option<SocketAddr>, port: &Arc<Port>) -> io::Result<Dealt> {
        let socket = match socket {
            Either::Left(tcp) => Either::Left(tcp.into_std()?),
            Either::Right(unix) => Either::Right(unix.into_std()?),
        };
        Ok(Dealt { socket, remote, port: Arc::clone(port), cut: None })
    }

    /// Registers it with the current runtime, and returns the future that serves it.
    fn serve(self, unread: Unread, stop: watch::Receiver<bool>) -> io::Result<impl Future<Output = ()>> {
        let Dealt { socket, remote, port, cut } = self;
        let socket = match socket {
            Either::Left(tcp) => Either::Left(TcpStream::from_std(tcp)?),
            Either::Right(unix) => Either::Right(UnixStream::from_std(unix)?),
        };
        let served = admission::connection(port.serve(socket, remote, unread, stopped(stop)));
        Ok(match cut {
            None => served.left_future(),
            Some(cut) => select(Box::pin(stopped(cut)), Box::pin(served)).map(drop).right_future(),
        })
    }
}

/// Hands the connections of listeners to the workers, which do not end while it exists.
#[doc(hidden)]
#[derive(Clone, Debug)]
pub struct Dealer(Vec<mpsc::Sender<(Dealt, OwnedSemaphorePermit)>>);

impl Dealer {
    /// Like `Workers::accept`. Once `cut` is true, the listener and all its connections are dropped.
    pub fn accept(
        &self,
        listener: Listener,
        port: Arc<Port>,
        slots: Arc<Semaphore>,
        (stop, cut): (watch::Receiver<bool>, Option<watch::Receiver<bool>>),
    ) -> JoinHandle<()> {
        let (queues, mut acceptor) = (self.0.clone(), Acceptor::new(listener, stop));
        let is_cut = cut.clone().map_or(pending().left_future(), |cut| stopped(cut).right_future());
        let deal = async move {
            let (mut next, clock, lines) = (0, RealClock::start(), LineLimit::new());
            while let Some((socket, remote)) = acceptor.next().await {
                if slots.available_permits() == 0
                    && let Some(left_out) = lines.due(clock.now())
                {
                    warn!(
                        left_out,
                        "connection limit reached; close idle connections or raise the file descriptor limit"
                    );
                }
                let slot = Arc::clone(&slots).acquire_owned().await.expect("the semaphore is never closed");
                match Dealt::new(socket, remote, &port) {
                    Ok(connection) => {
                        // A worker that is gone is stopping, and so is this.
                        let connection = Dealt { cut: cut.clone(), ..connection };
                        drop(queues[next % queues.len()].send((connection, slot)).await);
                        next += 1;
                    }
                    Err(error) => warn!(%error, "failed to hand a connection to a worker"),
                }
            }
        };
        tokio::spawn(select(Box::pin(is_cut), Box::pin(deal)).map(drop))
    }
}

/// The workers' queues, and the end of each of them.
///
/// A frozen client would hold its worker forever, so the threads are not joined. Dropping this closes their connections.
#[derive(Debug)]
pub struct Workers {
    queues: Vec<mpsc::Sender<(Dealt, OwnedSemaphorePermit)>>,
    ends: Vec<oneshot::Receiver<()>>,
    /// Of this process, the workers' among them.
    runtimes: Vec<RuntimeMetrics>,
    abort: watch::Sender<()>,
}

impl Workers {
    /// Starts a worker for each core. They end some time after `stop` has become true, when open calls have.
    pub fn start(stop: &watch::Receiver<bool>) -> io::Result<Workers> {
        Workers::start_within(stop, RequestMemory::default(), None)
    }

    /// Like `start`, with this memory and temporary file for the requests of all connections.
    #[doc(hidden)]
    pub fn start_within(
        stop: &watch::Receiver<bool>,
        memory: RequestMemory,
        spill: Option<Spill>,
    ) -> io::Result<Workers> {
        let count = resources::cores().min(resources::workers_max());
        let runtimes = vec![Handle::current().metrics()];
        let mut workers =
            Workers { queues: Vec::new(), ends: Vec::new(), runtimes, abort: watch::Sender::new(()) };
        let unread = Unread::within(memory, spill);
        for worker in 0..count {
            let (queue, connections) = mpsc::channel(CONNECTIONS_WAITING);
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
            let (stop, unread, tasks) = (stop.clone(), unread.clone(), runtime.metrics());
            let (ended, end) = oneshot::channel();
            let mut abort = workers.abort.subscribe();
            let serve = move || {
                runtime.block_on(async {
                    tokio::select! {
                        biased;
                        () = serve_connections(connections, unread, stop) => {}
                        _ = abort.changed() => {}
                    }
                });
                // Nobody asks any more where the process is ending.
                _ = ended.send(());
            };
            workers.queues.push(queue);
            workers.ends.push(end);
            workers.runtimes.push(tasks);
            thread::Builder::new().name(format!("clients-{worker}")).spawn(serve)?;
        }
        Ok(workers)
    }

    /// Each runtime's figures.
    pub fn runtimes(&self) -> Vec<RuntimeMetrics> {
        self.runtimes.clone()
    }

    /// Deals the connections of a listener out until `stop` becomes true. Each holds one of `slots`; while none is free,
    /// new connections wait in the listen queue, as with etcd.
    pub fn accept(
        &self,
        listener: Listener,
        port: Arc<Port>,
        slots: Arc<Semaphore>,
        stop: watch::Receiver<bool>,
    ) {
        self.dealer().accept(listener, port, slots, (stop, None));
    }

    #[doc(hidden)]
    pub fn dealer(&self) -> Dealer {
        Dealer(self.queues.clone())
    }

    /// Waits until all of them have ended; `false` where one ended by a panic.
    pub async fn ended(self) -> bool {
        drop(self.queues);
        let mut in_order = true;
        for end in self.ends {
            in_order &= end.await.is_ok();
        }
        in_order
    }
}

/// Serves the connections of one worker, until no more come and all have ended.
async fn serve_connections(
    mut connections: mpsc::Receiver<(Dealt, OwnedSemaphorePermit)>,
    all_unread: Unread,
    stop: watch::Receiver<bool>,
) {
    let (mut serving, relay) = (JoinSet::new(), Arc::new(WakeRelay::default()));
    // It ends with the worker's runtime.
    tokio::spawn(Arc::clone(&relay).run());
    loop {
        tokio::select! {
            biased;
            // One that panicked has said so; the others go on.
            Some(_) = serving.join_next() => {}
            connection = connections.recv() => {
                let Some((dealt, slot)) = connection else { break };
                match dealt.serve(all_unread.share(UNREAD_BYTES_MAX), stop.clone()) {
                    Ok(served) => {
                        serving.spawn(Arc::clone(&relay).attach(Box::pin(served)).map(|()| drop(slot)));
                    }
                    Err(error) => warn!(%error, "failed to register a connection with its worker"),
                }
            }
        }
    }
    while serving.join_next().await.is_some() {}
}
