//! Wakes a client thread once for all the responses of a main loop iteration. Not a stable API.
//!
//! Waking a task on another thread is a system call. That thread then writes one response and sleeps again,
//! often on the main loop's core. So during a `batch`, the wakers of connections are only queued, and their
//! own thread calls them afterwards.

use std::cell::RefCell;
use std::convert::Infallible;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Wake, Waker};
use tokio::sync::Notify;

thread_local! {
    /// The relays to notify when this thread's batch ends. `None` outside a batch.
    static BATCH: RefCell<Option<Vec<Arc<WakeRelay>>>> = const { RefCell::new(None) };
}

/// The queued wakers of one thread.
#[derive(Debug, Default)]
pub struct WakeRelay {
    wakers: Mutex<Vec<Waker>>,
    is_due: Notify,
}

impl WakeRelay {
    /// Calls the queued wakers. Must be polled for as long as any attached future is alive.
    pub async fn run(self: Arc<Self>) -> Infallible {
        let mut due = Vec::new();
        loop {
            self.is_due.notified().await;
            std::mem::swap(&mut due, &mut self.wakers());
            due.drain(..).for_each(Waker::wake);
        }
    }

    /// Makes a future's wake-ups from a batch pass through this relay.
    pub fn attach<F: Future>(self: Arc<Self>, mut future: Pin<Box<F>>) -> impl Future<Output = F::Output> {
        let (mut task, mut relayed) = (Waker::noop().clone(), Waker::noop().clone());
        poll_fn(move |cx| {
            if !task.will_wake(cx.waker()) {
                task = cx.waker().clone();
                relayed = Arc::new(Relayed { relay: Arc::clone(&self), task: task.clone() }).into();
            }
            future.as_mut().poll(&mut Context::from_waker(&relayed))
        })
    }

    fn wakers(&self) -> MutexGuard<'_, Vec<Waker>> {
        self.wakers.lock().expect("no panic while it is held")
    }
}

struct Relayed {
    relay: Arc<WakeRelay>,
    task: Waker,
}

impl Wake for Relayed {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        let queue = |relays: &mut Vec<Arc<WakeRelay>>| {
            self.relay.wakers().push(self.task.clone());
            if !relays.iter().any(|relay| Arc::ptr_eq(relay, &self.relay)) {
                relays.push(Arc::clone(&self.relay));
            }
        };
        // Use `try_with`, because another thread-local's destructor can wake a task after `BATCH` is
        // destroyed.
        if BATCH.try_with(|batch| batch.borrow_mut().as_mut().map(queue)) != Ok(Some(())) {
            self.task.wake_by_ref();
        }
    }
}

/// Delays the wake-ups of attached futures until `send` has returned or panicked.
pub(crate) fn batch(send: impl FnOnce()) {
    struct NotifyOnDrop;

    impl Drop for NotifyOnDrop {
        fn drop(&mut self) {
            BATCH.take().into_iter().flatten().for_each(|relay| relay.is_due.notify_one());
        }
    }

    assert!(BATCH.replace(Some(Vec::new())).is_none(), "batches are not nested");
    let _notify = NotifyOnDrop;
    send();
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::pin::pin;
    use std::sync::atomic::{AtomicUsize, Ordering};
    use tokio::sync::oneshot;

    #[derive(Default)]
    struct Wakes(AtomicUsize);

    impl Wake for Wakes {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    fn poll(future: Pin<&mut impl Future>, wakes: &Arc<Wakes>) {
        assert!(future.poll(&mut Context::from_waker(&Arc::clone(wakes).into())).is_pending());
    }

    #[test]
    fn batch_wakes_relay_once_and_relay_wakes_every_task() {
        for panics in [false, true] {
            let (relay, thread, tasks) = <(Arc<WakeRelay>, Arc<Wakes>, Arc<Wakes>)>::default();
            let counts = || [&thread, &tasks].map(|wakes| wakes.0.load(Ordering::Relaxed));
            let mut running = pin!(Arc::clone(&relay).run());
            poll(running.as_mut(), &thread);
            let [first, second, third] = [(); 3].map(|()| {
                let (reply, replied) = oneshot::channel::<()>();
                let mut attached = Box::pin(Arc::clone(&relay).attach(Box::pin(replied)));
                poll(attached.as_mut(), &tasks);
                (reply, attached)
            });
            let mut during = None;
            let send = || {
                drop([first.0, second.0]);
                during = Some(counts());
                assert!(!panics);
            };
            _ = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| batch(send)));
            assert_eq!((during, counts()), (Some([0, 0]), [1, 0]));
            poll(running.as_mut(), &thread);
            assert_eq!(counts(), [1, 2]);
            drop(third.0);
            assert_eq!(counts(), [1, 3], "a task is woken directly outside a batch");
        }
    }
}
