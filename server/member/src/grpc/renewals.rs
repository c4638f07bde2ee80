//! Runs the renewals of one keepalive stream concurrently, and returns their results in order.
//!
//! clientv3 repeats a renewal every 500 ms until it has a response. If each repeat were executed, a backlog
//! would keep growing until the leases expire. Requests for a lease whose renewal has not started therefore
//! share that renewal, which starts after all of them have arrived.

use detcd_engine::request::LeaseId;
use futures_util::stream::{self, FuturesOrdered};
use futures_util::{FutureExt, Stream, StreamExt};
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, VecDeque};
use std::task::{Poll, ready};

/// The maximum number of concurrent renewals per stream. Large enough to amortize a main loop iteration and a
/// read-index round, but small relative to the main loop's queue.
const IN_FLIGHT_MAX: usize = 256;
/// The maximum number of requests that are read ahead to find repeats. Each takes about 50 bytes.
const UNANSWERED_MAX: usize = 32 * 1024;

/// Where the response to a request comes from.
enum Source {
    NextRenewal,
    Shared(LeaseId),
}

/// Calls `renew` for the requests and yields the results in order. If `requests` yields an error, stops
/// reading, and yields that error after the responses to earlier requests.
pub(super) fn renewals<T: Clone, E: Clone, F: Future<Output = Result<T, E>>>(
    requests: impl Stream<Item = Result<LeaseId, E>> + Unpin,
    renew: impl Fn(LeaseId) -> F,
) -> impl Stream<Item = Result<T, E>> {
    let (mut requests, mut error) = (requests.fuse(), None);
    let (mut unanswered, mut running) = (VecDeque::new(), FuturesOrdered::new());
    // The renewals that have not started, and the number of repeated requests that share each one.
    let (mut waiting, mut repeats) = (VecDeque::new(), BTreeMap::<LeaseId, usize>::new());
    // The results that repeats share. One per lease is enough, because a lease's repeats are all answered
    // before its next renewal.
    let mut shared = BTreeMap::new();
    let begin = move |lease, repeats: usize| renew(lease).map(move |result| (lease, repeats, result));
    stream::poll_fn(move |cx| {
        while error.is_none()
            && unanswered.len() < UNANSWERED_MAX
            && let Poll::Ready(Some(request)) = requests.poll_next_unpin(cx)
        {
            let Ok(lease) = request.map_err(|cause| error = Some(cause)) else { break };
            if let Some(count) = repeats.get_mut(&lease) {
                *count += 1;
                unanswered.push_back(Source::Shared(lease));
                continue;
            }
            unanswered.push_back(Source::NextRenewal);
            if waiting.is_empty() && running.len() < IN_FLIGHT_MAX {
                running.push_back(begin(lease, 0));
            } else {
                waiting.push_back(lease);
                repeats.insert(lease, 0);
            }
        }
        while let Some(lease) = waiting.pop_front_if(|_| running.len() < IN_FLIGHT_MAX) {
            running.push_back(begin(lease, repeats.remove(&lease).expect("the lease is queued")));
        }
        let result = match unanswered.front() {
            None if error.is_none() && !requests.is_done() => return Poll::Pending,
            None => return Poll::Ready(error.clone().map(Err)),
            Some(Source::NextRenewal) => {
                let (lease, repeats, result) =
                    ready!(running.poll_next_unpin(cx)).expect("the oldest renewal has begun");
                if repeats > 0 {
                    shared.insert(lease, (repeats, result.clone()));
                }
                result
            }
            Some(Source::Shared(lease)) => {
                let Entry::Occupied(mut entry) = shared.entry(*lease) else {
                    unreachable!("its renewal came first")
                };
                entry.get_mut().0 -= 1;
                if entry.get().0 == 0 { entry.remove().1 } else { entry.get().1.clone() }
            }
        };
        unanswered.pop_front();
        Poll::Ready(Some(result))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::cell::Cell;
    use tokio::sync::mpsc;
    use tokio_stream::wrappers::UnboundedReceiverStream;

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(32))]

        #[test]
        fn requests_are_answered_in_order_by_later_renewals(
            bursts in prop::collection::vec((prop::collection::vec(0..400_i64, 0..900), 0..900_usize), 1..5),
        ) {
            let ((sender, requests), sent) = (mpsc::unbounded_channel(), Cell::new(0));
            let renew = |lease| std::future::ready(Ok((lease, sent.get())));
            let mut responses = renewals(UnboundedReceiverStream::new(requests), renew);
            let (mut leases, mut found) = (Vec::new(), Vec::new());
            for (burst, reads) in bursts {
                burst.iter().for_each(|lease| sender.send(Ok(LeaseId(*lease))).unwrap());
                leases.extend(burst);
                sent.set(leases.len());
                found.extend((0..reads).filter_map(|_| responses.next().now_or_never()?));
            }
            sender.send(Err(())).unwrap();
            while found.last() != Some(&Err(())) {
                found.extend(responses.next().now_or_never().map(Option::unwrap));
            }
            prop_assert_eq!(found.len(), leases.len() + 1);
            for (number, (lease, response)) in leases.into_iter().zip(found).enumerate() {
                prop_assert!(response.is_ok_and(|(renewed, sent)| renewed.0 == lease && sent > number));
            }
        }
    }

    #[tokio::test]
    async fn repeated_requests_share_one_renewal_per_lease() {
        let (requests, begun) = ((0..10_000).map(|number| Ok::<_, ()>(LeaseId(number % 1000))), Cell::new(0));
        let renew = |_| std::future::ready(Ok(begun.replace(begun.get() + 1)));
        assert_eq!(renewals(stream::iter(requests), renew).count().await, 10_000);
        assert_eq!(begun.get(), 1000 + IN_FLIGHT_MAX);
    }
}
