//! The main loop's inputs, and the limits on how many one iteration takes.

use crate::background::StorageEvent;
use crate::clock::Clock;
use crate::handle::{LagQuery, QueueLengths, RequestCall, WatchCall};
use crate::peer::snapshot::receiver::Question;
use crate::peer::{Delivered, Inspection};
use detcd_engine::engine::Measurements;
use detcd_engine::ids::StreamId;
use detcd_engine::input::Input;
use detcd_engine::state::StateView;
use detcd_engine::time::Time;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use tokio::sync::oneshot::error::TryRecvError;
use tokio::sync::{mpsc, oneshot};

/// Inputs of one kind in one turn: enough to share a sync widely, few enough that a heartbeat is not late.
const TURN_INPUTS: usize = 1024;

/// The receiving ends of the main loop's channels.
#[derive(Debug)]
pub(crate) struct Inboxes {
    /// From the log task, background tasks and the transport.
    pub(crate) inputs: mpsc::UnboundedReceiver<Input>,
    pub(crate) storage: mpsc::UnboundedReceiver<StorageEvent>,
    pub(crate) peers: mpsc::Receiver<Delivered>,
    pub(crate) watches: mpsc::UnboundedReceiver<(StreamId, WatchCall)>,
    pub(crate) requests: mpsc::Receiver<RequestCall>,
    /// Answered within the turn: they change nothing.
    pub(crate) inspections: mpsc::Receiver<oneshot::Sender<Inspection>>,
    /// As inspections, for metrics.
    pub(crate) measurements: mpsc::Receiver<oneshot::Sender<(Measurements, QueueLengths)>>,
    pub(crate) lag_queries: mpsc::Receiver<LagQuery>,
    /// As those.
    pub(crate) views: mpsc::Receiver<oneshot::Sender<StateView>>,
    /// The receiver of snapshots asks whether one may come, and whether it is taken.
    pub(crate) snapshots: mpsc::Receiver<Question>,
    /// Set when a client stopped waiting; the loop then looks for the requests whose clients are gone.
    pub(crate) abandoned: Arc<AtomicBool>,
    /// Sent when the member stops; the loop ends.
    pub(crate) stop: oneshot::Receiver<()>,
}

/// What came in one turn; kept to spare allocations.
#[derive(Debug, Default)]
pub(super) struct Turn {
    pub(super) inputs: Vec<Input>,
    pub(super) storage: Vec<StorageEvent>,
    pub(super) peers: Vec<Delivered>,
    pub(super) snapshots: Vec<Question>,
    pub(super) watches: Vec<(StreamId, WatchCall)>,
    pub(super) requests: Vec<RequestCall>,
    pub(super) inspections: Vec<oneshot::Sender<Inspection>>,
    pub(super) measurements: Vec<oneshot::Sender<(Measurements, QueueLengths)>>,
    pub(super) lag_queries: Vec<LagQuery>,
    pub(super) views: Vec<oneshot::Sender<StateView>>,
}

impl Turn {
    pub(super) fn len(&self) -> usize {
        // Questions that change nothing are no inputs.
        let Turn {
            inputs,
            storage,
            peers,
            snapshots,
            watches,
            requests,
            inspections: _,
            measurements: _,
            lag_queries: _,
            views: _,
        } = self;
        inputs.len() + storage.len() + peers.len() + snapshots.len() + watches.len() + requests.len()
    }
}

impl Inboxes {
    /// Until something comes; `false` when the member stops.
    pub(super) async fn wait(&mut self, turn: &mut Turn, clock: &dyn Clock, wake_at: Time) -> bool {
        let Inboxes {
            inputs,
            storage,
            peers,
            watches,
            requests,
            inspections,
            measurements,
            lag_queries,
            views,
            snapshots,
            stop,
            abandoned: _,
        } = self;
        // A sleep is a timer to make and to drop: only where there is nothing to do already.
        let is_idle = inputs.is_empty() && peers.is_empty() && watches.is_empty() && requests.is_empty();
        if is_idle || clock.now() >= wake_at {
            let sleep = clock.sleep_until(wake_at);
            tokio::select! {
                biased;
                _ = stop => return false,
                Some(input) = inputs.recv() => turn.inputs.push(input),
                Some(event) = storage.recv() => turn.storage.push(event),
                Some(message) = peers.recv() => turn.peers.push(message),
                Some(call) = watches.recv() => turn.watches.push(call),
                Some(call) = requests.recv() => turn.requests.push(call),
                Some(asker) = inspections.recv() => turn.inspections.push(asker),
                Some(asker) = measurements.recv() => turn.measurements.push(asker),
                Some(query) = lag_queries.recv() => turn.lag_queries.push(query),
                Some(asker) = views.recv() => turn.views.push(asker),
                Some(question) = snapshots.recv() => turn.snapshots.push(question),
                () = sleep => {}
            }
        } else {
            // The tasks on this thread get their turn too, however much comes in.
            tokio::task::yield_now().await;
            // A member that was dropped without being stopped ends, too; whose end is known is not asked again.
            if stop.try_recv() != Err(TryRecvError::Empty) {
                return false;
            }
        }
        fill(&mut turn.inputs, || inputs.try_recv().ok());
        // All of them, and after the inputs: a checkpoint's files must not arrive later than its `CheckpointWritten`.
        turn.storage.extend(std::iter::from_fn(|| storage.try_recv().ok()));
        fill(&mut turn.peers, || peers.try_recv().ok());
        // A lost connection closes all its streams at once, and each of their watchers costs as much as an input.
        let mut closed = 0;
        fill(&mut turn.watches, || {
            let call = (closed < TURN_INPUTS).then(|| watches.try_recv().ok())??;
            if let (_, WatchCall::Close { watchers }) = call {
                closed += watchers;
            }
            Some(call)
        });
        fill(&mut turn.requests, || requests.try_recv().ok());
        fill(&mut turn.inspections, || inspections.try_recv().ok());
        fill(&mut turn.measurements, || measurements.try_recv().ok());
        fill(&mut turn.lag_queries, || lag_queries.try_recv().ok());
        fill(&mut turn.views, || views.try_recv().ok());
        fill(&mut turn.snapshots, || snapshots.try_recv().ok());
        true
    }

    /// What came for this turn, with what is left for the next.
    pub(super) fn lengths(&self, turn: &Turn) -> QueueLengths {
        let Inboxes { inputs, peers, watches, requests, .. } = self;
        QueueLengths {
            requests: turn.requests.len() + requests.len(),
            watches: turn.watches.len() + watches.len(),
            messages: turn.peers.len() + peers.len(),
            done: turn.inputs.len() + inputs.len(),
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
    use crate::clock::tests::Hasty;
    use detcd_engine::request::{Caller, Request};
    use detcd_engine::watch::WatchInput;

    /// The sending ends. Those of questions are gone: nobody asks.
    struct Outside {
        inputs: mpsc::UnboundedSender<Input>,
        watches: mpsc::UnboundedSender<(StreamId, WatchCall)>,
        requests: mpsc::Sender<RequestCall>,
        stop: oneshot::Sender<()>,
    }

    impl Outside {
        fn send(&self, inputs: usize, watches: usize, requests: usize) {
            (0..inputs).for_each(|_| self.inputs.send(Input::Wake).expect("somebody listens"));
            for _ in 0..watches {
                let call = WatchCall::Input(WatchInput::Progress);
                self.watches.send((StreamId(1), call)).expect("somebody listens");
            }
            for _ in 0..requests {
                let (request, client) = (Request::MemberList { linearizable: true }, oneshot::channel().0);
                let (require_leader, caller, is_application) = (false, Caller::Anonymous, true);
                let call = RequestCall { request, require_leader, caller, is_application, client };
                self.requests.try_send(call).expect("there is room");
            }
        }
    }

    fn inboxes() -> (Inboxes, Outside) {
        let ((inputs, input_queue), (watches, watch_queue)) =
            (mpsc::unbounded_channel(), mpsc::unbounded_channel());
        let ((requests, request_queue), (stop, stopped)) = (mpsc::channel(10_000), oneshot::channel());
        let inboxes = Inboxes {
            lag_queries: mpsc::channel(1).1,
            inputs: input_queue,
            storage: mpsc::unbounded_channel().1,
            peers: mpsc::channel(1).1,
            watches: watch_queue,
            requests: request_queue,
            inspections: mpsc::channel(1).1,
            measurements: mpsc::channel(1).1,
            views: mpsc::channel(1).1,
            snapshots: mpsc::channel(1).1,
            abandoned: Arc::default(),
            stop: stopped,
        };
        (inboxes, Outside { inputs, watches, requests, stop })
    }

    const LATER: Time = Time::from_ms(1_000_000);

    #[tokio::test]
    async fn a_turn_takes_what_has_come_up_to_a_bound() {
        let ((mut inboxes, outside), clock) = (inboxes(), Hasty::default());
        let mut turn = Turn::default();
        outside.send(1, 20, 300);
        assert!(inboxes.wait(&mut turn, &clock, LATER).await);
        assert_eq!(turn.len(), 321);
        // More has come since.
        outside.send(4000, 50_000, 6000);
        let QueueLengths { done, messages, watches, requests } = inboxes.lengths(&turn);
        assert_eq!((done, messages, watches, requests), (4001, 0, 50_020, 6300));
        let mut turn = Turn::default();
        assert!(inboxes.wait(&mut turn, &clock, LATER).await);
        assert_eq!((turn.inputs.len(), turn.watches.len(), turn.requests.len()), (1024, 1024, 1024));
        assert_eq!(clock.sleeps(), 0, "there was something to do each time");
    }

    #[tokio::test]
    async fn streams_with_many_watchers_are_closed_over_several_turns() {
        let ((mut inboxes, outside), mut turn) = (inboxes(), Turn::default());
        for _ in 0..100 {
            outside
                .watches
                .send((StreamId(1), WatchCall::Close { watchers: 600 }))
                .expect("somebody listens");
        }
        assert!(inboxes.wait(&mut turn, &Hasty::default(), LATER).await);
        assert_eq!(turn.watches.len(), 2);
    }

    #[tokio::test]
    async fn where_nothing_comes_a_turn_begins_at_its_time() {
        let ((mut inboxes, _outside), clock) = (inboxes(), Hasty::default());
        let mut turn = Turn::default();
        assert!(inboxes.wait(&mut turn, &clock, LATER).await);
        assert_eq!((turn.len(), clock.now()), (0, LATER));
    }

    /// However much comes in; and where the member was dropped.
    #[tokio::test]
    async fn a_member_that_stops_takes_no_other_turn() {
        for (inputs, is_told) in [(0, true), (5, true), (5, false)] {
            let (mut inboxes, outside) = inboxes();
            outside.send(inputs, 0, 0);
            let Outside { inputs: _inputs, watches: _watches, requests: _requests, stop } = outside;
            if is_told {
                stop.send(()).expect("the loop runs");
            } else {
                drop(stop);
            }
            assert!(!inboxes.wait(&mut Turn::default(), &Hasty::default(), LATER).await);
        }
    }
}
