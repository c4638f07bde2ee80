//! Races connection attempts to several addresses, URLs or endpoints, some of which may never respond.

use crate::clock::Clock;
use futures_util::stream::{FuturesUnordered, StreamExt};
use std::collections::BTreeMap;
use std::future::Future;

/// The connection attempt delay of RFC 8305 (Happy Eyeballs).
const HEAD_START_MS: u64 = 250;

/// Returns the first success and cancels the other attempts. Attempts start in order, each after a failure or
/// `HEAD_START_MS` after the previous one. Each attempt must have its own timeout.
///
/// # Errors
/// All attempts failed. The errors are in the order of the attempts.
pub async fn first_success<T, E>(
    clock: &dyn Clock,
    attempts: Vec<impl Future<Output = Result<T, E>>>,
) -> Result<T, Vec<E>> {
    let mut waiting = attempts.into_iter().enumerate();
    let (mut running, mut errors) = (FuturesUnordered::new(), BTreeMap::new());
    loop {
        if let Some((index, attempt)) = waiting.next() {
            running.push(async move { (index, attempt.await) });
        }
        let head_start = async { clock.sleep_until(clock.now().plus_ms(HEAD_START_MS)).await };
        tokio::select! {
            biased;
            finished = running.next() => match finished {
                Some((_, Ok(value))) => return Ok(value),
                Some((index, Err(error))) => drop(errors.insert(index, error)),
                None => return Err(errors.into_values().collect()),
            },
            () = head_start, if waiting.len() > 0 => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clock::tests::{FastClock, in_time};
    use futures_util::FutureExt;
    use std::future::{pending, ready};

    #[tokio::test]
    async fn hanging_attempt_costs_head_start_and_failed_one_costs_nothing() {
        let clock = FastClock::default();
        let unused = async { panic!("an earlier attempt succeeded") };
        let attempts = vec![pending().boxed(), ready(Err(())).boxed(), ready(Ok(3)).boxed(), unused.boxed()];
        assert_eq!(in_time(first_success(&clock, attempts)).await, Ok(3));
        assert_eq!(clock.now().as_ms(), HEAD_START_MS);
    }

    #[tokio::test]
    async fn slow_attempt_continues_after_head_start() {
        for (slow, expected) in [(Ok(1), Ok(1)), (Err("slow"), Err(vec!["slow", "fast"]))] {
            let clock = FastClock::default();
            let slow = async {
                while clock.now().as_ms() < HEAD_START_MS {
                    tokio::task::yield_now().await;
                }
                tokio::task::yield_now().await;
                slow
            };
            let attempts = vec![slow.boxed(), ready(Err("fast")).boxed()];
            assert_eq!(in_time(first_success(&clock, attempts)).await, expected);
        }
    }
}
