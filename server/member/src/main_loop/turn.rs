//! The main loop's queues, and the limits on how much one loop iteration (a `Turn`) takes from them.

use crate::clock::{BoxFuture, Clock};
use crate::handle::{RequestCall, WatchCall};
use crate::peer::Delivered;
use crate::query::{Query, QueueLengths};
use detcd_engine::ids::StreamId;
use detcd_engine::interface::Event;
use detcd_engine::time::Time;
use tokio::sync::oneshot::error::TryRecvError;
use tokio::sync::{mpsc, oneshot};

/// The maximum number of inputs that an iteration takes from one queue. It is large enough to amortize an
/// fsync, and small enough not to delay a heartbeat.
const TURN_INPUTS: usize = 1024;

/// The receiving ends of the main loop's queues.
#[derive(Debug)]
pub(crate) struct Inboxes {
    /// Events from the log task, background tasks and the transport. Each sender's events stay in order.
    pub(crate) events: mpsc::UnboundedReceiver<Event>,
    pub(crate) peers: mpsc::Receiver<Delivered>,
    pub(crate) watches: mpsc::UnboundedReceiver<(StreamId, WatchCall)>,
    pub(crate) requests: mpsc::Receiver<RequestCall>,
    pub(crate) queries: mpsc::Receiver<Query>,
    /// Stops the loop when the sender sends or is dropped.
    pub(crate) stop: oneshot::Receiver<()>,
}

/// The inputs of one loop iteration. It is reused to avoid allocations.
#[derive(Default)]
pub(super) struct Turn {
    pub(super) events: Vec<Event>,
    pub(super) peers: Vec<Delivered>,
    pub(super) watches: Vec<(StreamId, WatchCall)>,
    pub(super) requests: Vec<RequestCall>,
    pub(super) queries: Vec<Query>,
    /// Whether the previous iteration left work unfinished, so that this one does not wait for the timer.
    pub(super) is_continuation: bool,
    /// The pending timer and its deadline. It is reused, because the deadline rarely changes and creating a
    /// timer is expensive.
    timer: Option<(Time, BoxFuture<'static, ()>)>,
}

impl Turn {
    /// The number of inputs. Queries do not count.
    pub(super) fn len(&self) -> usize {
        self.events.len() + self.peers.len() + self.watches.len() + self.requests.len()
    }
}

impl Inboxes {
    /// Waits for input or for `wake_at`, and fills `turn`. Returns false when the member stops.
    pub(super) async fn wait(&mut self, turn: &mut Turn, clock: &dyn Clock, wake_at: Time) -> bool {
        let Inboxes { events, peers, watches, requests, queries, stop } = self;
        let is_idle = events.is_empty() && peers.is_empty() && watches.is_empty() && requests.is_empty();
        if is_idle || clock.now() >= wake_at {
            let sleep = async {
                if turn.is_continuation {
                    return clock.yield_now().await;
                }
                turn.timer.take_if(|(deadline, _)| *deadline != wake_at);
                turn.timer.get_or_insert_with(|| (wake_at, clock.sleep_until(wake_at))).1.as_mut().await;
                turn.timer = None;
            };
            tokio::select! {
                biased;
                _ = stop => return false,
                Some(event) = events.recv() => turn.events.push(event),
                Some(message) = peers.recv() => turn.peers.push(message),
                Some(call) = watches.recv() => turn.watches.push(call),
                Some(call) = requests.recv() => turn.requests.push(call),
                Some(query) = queries.recv() => turn.queries.push(query),
                () = sleep => {}
            }
        } else {
            // Yield, so that a steady stream of input does not starve the other tasks on this thread.
            tokio::task::yield_now().await;
            if stop.try_recv() != Err(TryRecvError::Empty) {
                return false;
            }
        }
        fill(&mut turn.events, || events.try_recv().ok());
        fill(&mut turn.peers, || peers.try_recv().ok());
        // Limit the number of watchers closed per iteration. A lost connection closes all its streams at
        // once, and closing a watcher costs as much as an input.
        let mut closed = 0;
        fill(&mut turn.watches, || {
            let call = (closed < TURN_INPUTS).then(|| watches.try_recv().ok())??;
            if let (_, WatchCall::Close { watchers }) = call {
                closed += watchers;
            }
            Some(call)
        });
        fill(&mut turn.requests, || requests.try_recv().ok());
        fill(&mut turn.queries, || queries.try_recv().ok());
        true
    }

    /// Returns the number of inputs in `turn` plus those that are still queued.
    pub(super) fn lengths(&self, turn: &Turn) -> QueueLengths {
        let Inboxes { events, peers, watches, requests, .. } = self;
        QueueLengths {
            requests: turn.requests.len() + requests.len(),
            watches: turn.watches.len() + watches.len(),
            messages: turn.peers.len() + peers.len(),
            done: turn.events.len() + events.len(),
        }
    }
}

fn fill<T>(into: &mut Vec<T>, mut next: impl FnMut() -> Option<T>) {
    while into.len() < TURN_INPUTS {
        let Some(found) = next() else { return };
        into.push(found);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clock::RealClock;
    use crate::clock::tests::{FastClock, in_time};
    use crate::handle::Origin;
    use detcd_engine::input::Input;
    use detcd_engine::request::{Caller, Request};
    use detcd_engine::watch::WatchInput;

    /// The sending ends of the main loop's queues.
    struct Outside {
        inputs: mpsc::UnboundedSender<Event>,
        watches: mpsc::UnboundedSender<(StreamId, WatchCall)>,
        requests: mpsc::Sender<RequestCall>,
        stop: oneshot::Sender<()>,
    }

    impl Outside {
        fn send(&self, inputs: usize, watches: usize, requests: usize) {
            (0..inputs).for_each(|_| self.inputs.send(Input::Wake.into()).expect("the receiver is open"));
            for _ in 0..watches {
                let call = WatchCall::Input(WatchInput::Progress);
                self.watches.send((StreamId(1), call)).expect("the receiver is open");
            }
            for _ in 0..requests {
                let (request, client) = (Request::MemberList { linearizable: true }, oneshot::channel().0);
                let (require_leader, caller, origin) = (false, Caller::Anonymous, Origin::Application);
                let call = RequestCall { request, require_leader, caller, origin, client };
                self.requests.try_send(call).expect("the queue has capacity");
            }
        }
    }

    fn inboxes() -> (Inboxes, Outside) {
        let ((inputs, input_queue), (watches, watch_queue)) =
            (mpsc::unbounded_channel(), mpsc::unbounded_channel());
        let ((requests, request_queue), (stop, stopped)) = (mpsc::channel(10_000), oneshot::channel());
        let inboxes = Inboxes {
            events: input_queue,
            peers: mpsc::channel(1).1,
            watches: watch_queue,
            requests: request_queue,
            queries: mpsc::channel(1).1,
            stop: stopped,
        };
        (inboxes, Outside { inputs, watches, requests, stop })
    }

    const LATER: Time = Time::from_ms(1_000_000);

    #[tokio::test]
    async fn turn_takes_queued_inputs_up_to_limit() {
        let ((mut inboxes, outside), clock) = (inboxes(), FastClock::default());
        let mut turn = Turn::default();
        outside.send(1, 20, 300);
        assert!(inboxes.wait(&mut turn, &clock, LATER).await);
        assert_eq!(turn.len(), 321);
        // More inputs arrive after `turn` was filled.
        outside.send(4000, 50_000, 6000);
        let QueueLengths { done, messages, watches, requests } = inboxes.lengths(&turn);
        assert_eq!((done, messages, watches, requests), (4001, 0, 50_020, 6300));
        let mut turn = Turn::default();
        assert!(inboxes.wait(&mut turn, &clock, LATER).await);
        assert_eq!((turn.events.len(), turn.watches.len(), turn.requests.len()), (1024, 1024, 1024));
        assert_eq!(clock.sleeps(), 0, "inputs were always pending");
    }

    #[tokio::test]
    async fn streams_with_many_watchers_are_closed_over_several_turns() {
        let ((mut inboxes, outside), mut turn) = (inboxes(), Turn::default());
        for _ in 0..100 {
            outside
                .watches
                .send((StreamId(1), WatchCall::Close { watchers: 600 }))
                .expect("the receiver is open");
        }
        assert!(inboxes.wait(&mut turn, &FastClock::default(), LATER).await);
        assert_eq!(turn.watches.len(), 2);
    }

    #[tokio::test]
    async fn idle_turn_starts_at_wake_time() {
        let ((mut inboxes, _outside), clock) = (inboxes(), FastClock::default());
        let mut turn = Turn::default();
        assert!(inboxes.wait(&mut turn, &clock, LATER).await);
        assert_eq!((turn.len(), clock.now()), (0, LATER));
    }

    #[tokio::test]
    async fn continuation_does_not_wait_for_timer() {
        let (mut inboxes, _outside) = inboxes();
        let mut turn = Turn { is_continuation: true, ..Turn::default() };
        assert!(in_time(inboxes.wait(&mut turn, &RealClock::start(), LATER)).await);
    }

    /// The loop stops even if inputs are pending, or if the member was dropped instead of stopped.
    #[tokio::test]
    async fn stop_signal_prevents_further_turns() {
        for (inputs, is_told) in [(0, true), (5, true), (5, false)] {
            let (mut inboxes, outside) = inboxes();
            outside.send(inputs, 0, 0);
            let Outside { inputs: _inputs, watches: _watches, requests: _requests, stop } = outside;
            if is_told {
                stop.send(()).expect("the loop runs");
            } else {
                drop(stop);
            }
            assert!(!inboxes.wait(&mut Turn::default(), &FastClock::default(), LATER).await);
        }
    }
}
