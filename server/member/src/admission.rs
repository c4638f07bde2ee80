//! Admits writes fairly by bytes: across users, and across the connections of each user.
//!
//! The log is first in, first out, so a write waits for every write admitted before it. The `Window` keeps
//! that backlog short, and further writes wait in a `FairQueue`, where a small one can overtake a bulk load.
//! Reads, keepalives and all other requests are not queued here.

pub(crate) mod queue;
#[cfg(test)]
mod tests;
mod window;

use crate::clock::Clock;
use detcd_engine::key_range::KeyRange;
use detcd_engine::request::{
    Caller, CompareOperand, PutRequest, PutValue, Request, RequestError, Txn, TxnOp,
};
use detcd_engine::time::Time;
use detcd_engine::txn::is_read_only;
use queue::{FairQueue, Flow, Ticket};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use tokio::sync::oneshot;
use window::Window;

/// The fixed cost of an operation, in addition to its keys and value.
const OPERATION_BYTES: u64 = 64;

tokio::task_local! {
    static CONNECTION: u64;
}

/// Runs the future that serves one client connection. Writes from outside such a future count as one
/// connection.
#[doc(hidden)]
pub fn connection<F: Future>(serve: F) -> impl Future<Output = F::Output> {
    static LAST: AtomicU64 = AtomicU64::new(0);
    CONNECTION.scope(LAST.fetch_add(1, Ordering::Relaxed) + 1, serve)
}

pub(crate) fn current_connection() -> u64 {
    CONNECTION.try_with(|number| *number).unwrap_or(0)
}

#[derive(Debug)]
pub(crate) struct Admission {
    state: Mutex<State>,
    clock: Arc<dyn Clock>,
    timeout_ms: u64,
}

#[derive(Debug, Default)]
struct State {
    window: Window,
    queue: FairQueue<oneshot::Sender<()>>,
    /// When a write was last applied.
    progress_at: Option<Time>,
}

/// A write's slot in the queue, and then in the window. Dropping the permit releases the slot.
#[derive(Debug)]
pub(crate) struct Permit<'a> {
    admission: &'a Admission,
    bytes: u64,
    /// The write's ticket in the queue. `None` if it was admitted without waiting.
    ticket: Option<Ticket>,
    admitted_at: Time,
    /// Whether no other write was in flight when this one was admitted.
    is_alone: bool,
    is_applied: bool,
}

impl Admission {
    /// A queued write times out once no write has been applied for `timeout_ms`. The frontend bounds the
    /// memory of queued writes.
    pub(crate) fn new(clock: Arc<dyn Clock>, timeout_ms: u64) -> Admission {
        Admission { state: Mutex::default(), clock, timeout_ms }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no panic while it is held")
    }

    /// The number of writes in the queue.
    pub(crate) fn waiting(&self) -> usize {
        self.state().queue.len()
    }

    /// Waits until a write of this size may be submitted to the main loop.
    pub(crate) async fn admit(&self, caller: &Caller, bytes: u64) -> Result<Permit<'_>, RequestError> {
        let (mut permit, admitted) = self.enter(caller, bytes);
        let Some(mut admitted) = admitted else { return Ok(permit) };
        let mut since = permit.admitted_at;
        loop {
            tokio::select! {
                biased;
                _ = &mut admitted => break,
                () = self.clock.sleep_until(since.plus_ms(self.timeout_ms)) => {
                    since = self.state().progress_at.filter(|at| *at > since).ok_or(RequestError::Timeout)?;
                }
            }
        }
        permit.admitted_at = self.clock.now();
        Ok(permit)
    }

    fn enter(&self, caller: &Caller, bytes: u64) -> (Permit<'_>, Option<oneshot::Receiver<()>>) {
        let admitted_at = self.clock.now();
        let mut state = self.state();
        let is_alone = state.window.is_empty();
        let (ticket, admitted) = if state.queue.is_empty() && state.window.try_take(bytes) {
            (None, None)
        } else {
            let user = if let Caller::User(identity) = caller { Some(identity.name.clone()) } else { None };
            let flow = Flow { user, connection: current_connection() };
            let (admit, admitted) = oneshot::channel();
            let ticket = state.queue.push(flow, bytes, admit);
            state.admit_waiting();
            (Some(ticket), Some(admitted))
        };
        (Permit { admission: self, bytes, ticket, admitted_at, is_alone, is_applied: false }, admitted)
    }
}

impl State {
    fn admit_waiting(&mut self) {
        while let Some(admit) = self.queue.pop_if(|bytes| self.window.try_take(bytes)) {
            // A send error is harmless: the waiter was cancelled, and dropping its permit releases the bytes.
            _ = admit.send(());
        }
    }
}

impl Permit<'_> {
    pub(crate) fn has_waited(&self) -> bool {
        self.ticket.is_some()
    }

    /// Marks the write as applied, and reports its latency to the window.
    pub(crate) fn applied(mut self) {
        self.is_applied = true;
    }
}

impl Drop for Permit<'_> {
    fn drop(&mut self) {
        let now = self.admission.clock.now();
        let (latency_ms, mut state) = (now.ms_since(self.admitted_at), self.admission.state());
        if self.is_applied {
            state.progress_at = Some(now);
            let is_limiting = !state.queue.is_empty();
            state.window.observe(self.bytes, latency_ms, self.is_alone, is_limiting);
        }
        if self.ticket.and_then(|ticket| state.queue.remove(ticket)).is_none() {
            state.window.release(self.bytes);
        }
        state.admit_waiting();
    }
}

/// The approximate size in the log of a request that writes keys; `None` for other requests.
pub(crate) fn write_bytes(request: &Request) -> Option<u64> {
    match request {
        Request::Put(put) => Some(put_bytes(put)),
        Request::DeleteRange(delete) => Some(range_bytes(&delete.range)),
        Request::Txn(txn) if !is_read_only(txn) => Some(txn_bytes(txn)),
        _ => None,
    }
}

fn put_bytes(put: &PutRequest) -> u64 {
    let value_bytes = if let PutValue::Set(value) = &put.value { value.len() } else { 0 };
    OPERATION_BYTES + (put.key.len() + value_bytes) as u64
}

fn range_bytes(range: &KeyRange) -> u64 {
    let key_bytes = match range {
        KeyRange::One(key) | KeyRange::From(key) => key.len(),
        KeyRange::Span { start, end } => start.len() + end.len(),
    };
    OPERATION_BYTES + key_bytes as u64
}

fn txn_bytes(txn: &Txn) -> u64 {
    let compares = txn.compares.iter().map(|compare| match &compare.operand {
        CompareOperand::Value(value) => range_bytes(&compare.range) + value.len() as u64,
        _ => range_bytes(&compare.range),
    });
    let operations = txn.success.iter().chain(&txn.failure).map(|operation| match operation {
        TxnOp::Put(put) => put_bytes(put),
        TxnOp::Range(read) => range_bytes(&read.range),
        TxnOp::DeleteRange(delete) => range_bytes(&delete.range),
        TxnOp::Txn(nested) => txn_bytes(nested),
    });
    OPERATION_BYTES + compares.chain(operations).sum::<u64>()
}
