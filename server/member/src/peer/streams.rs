//! Limits the number of incoming frame streams, because each can buffer an incomplete frame of 64 MiB. Only
//! each sender's newest stream is kept, since an older one must have broken without being detected. A few
//! extra streams are allowed for senders that are not identified yet. A new stream evicts the oldest instead
//! of being rejected, so an unknown peer that opens many streams cannot lock members out.

use super::Addresses;
use detcd_engine::ids::MemberId;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use tokio::sync::oneshot;

/// The number of streams with an unidentified sender that are allowed in addition to one per peer. Followers
/// rarely send to each other, so their streams can stay unidentified.
const SPARE_UNIDENTIFIED_STREAMS: usize = 2;

/// The open incoming streams. Cheap to clone.
#[derive(Clone, Debug)]
pub(super) struct Streams {
    addresses: Arc<Addresses>,
    open: Arc<Mutex<Open>>,
}

#[derive(Debug, Default)]
struct Open {
    last: u64,
    /// The streams, oldest first.
    streams: BTreeMap<u64, Stream>,
}

#[derive(Debug)]
struct Stream {
    /// Set once a frame from another member has arrived on the stream.
    from: Option<MemberId>,
    /// Dropping this ends the stream.
    _end: oneshot::Sender<()>,
}

/// One stream's slot, which is released on drop.
#[derive(Debug)]
pub(super) struct StreamSlot {
    streams: Streams,
    number: u64,
    from: Option<MemberId>,
    end: oneshot::Receiver<()>,
}

impl Streams {
    pub(super) fn new(addresses: Arc<Addresses>) -> Streams {
        Streams { addresses, open: Arc::default() }
    }

    /// Allocates a slot for a new stream.
    pub(super) fn enter(&self) -> StreamSlot {
        let (_end, end) = oneshot::channel();
        let others = self.addresses.others();
        let mut open = self.lock();
        open.last += 1;
        let number = open.last;
        open.streams.insert(number, Stream { from: None, _end });
        open.keep_newest(None, others + SPARE_UNIDENTIFIED_STREAMS);
        StreamSlot { streams: self.clone(), number, from: None, end }
    }

    fn lock(&self) -> MutexGuard<'_, Open> {
        self.open.lock().expect("no panic while it is held")
    }
}

impl Open {
    fn keep_newest(&mut self, from: Option<MemberId>, most: usize) {
        let of_sender = |(number, stream): (&u64, &Stream)| (stream.from == from).then_some(*number);
        let numbers: Vec<u64> = self.streams.iter().filter_map(of_sender).collect();
        for number in &numbers[..numbers.len().saturating_sub(most)] {
            self.streams.remove(number);
        }
    }
}

impl StreamSlot {
    /// Attributes the stream to the sender of a frame, if that is a member.
    pub(super) fn named(&mut self, from: MemberId) {
        if self.from == Some(from) || !self.streams.addresses.is_other(from) {
            return;
        }
        self.from = Some(from);
        let mut open = self.streams.lock();
        if let Some(stream) = open.streams.get_mut(&self.number) {
            stream.from = Some(from);
            open.keep_newest(Some(from), 1);
        }
    }

    /// The stream's sender, if it has been identified.
    pub(super) fn from(&self) -> Option<MemberId> {
        self.from
    }

    /// Completes when the stream is evicted by newer ones.
    pub(super) async fn ended(&mut self) {
        // Nothing is sent on this channel, so the wait ends only when the sender is dropped.
        let _ = (&mut self.end).await;
    }
}

impl Drop for StreamSlot {
    fn drop(&mut self) {
        self.streams.lock().streams.remove(&self.number);
    }
}

#[cfg(test)]
mod tests {
    use super::super::addresses;
    use super::*;
    use std::future::Future;
    use std::pin::pin;
    use std::task::{Context, Waker};

    fn has_ended(place: &mut StreamSlot) -> bool {
        pin!(place.ended()).poll(&mut Context::from_waker(Waker::noop())).is_ready()
    }

    fn of(others: [u64; 2]) -> Streams {
        Streams::new(Arc::new(addresses::tests::of(&others)))
    }

    #[test]
    fn only_newest_stream_per_sender_is_kept() {
        let streams = of([2, 3]);
        let mut places: Vec<StreamSlot> = (0..3).map(|_| streams.enter()).collect();
        places.iter_mut().zip([2, 3, 2]).for_each(|(place, from)| place.named(MemberId(from)));
        assert_eq!(places.iter_mut().map(has_ended).collect::<Vec<_>>(), [true, false, false]);
    }

    #[test]
    fn unidentified_streams_evict_only_each_other() {
        let streams = of([2, 3]);
        let mut honest = streams.enter();
        honest.named(MemberId(2));
        let mut non_members: Vec<StreamSlot> = (0..40).map(|_| streams.enter()).collect();
        // A stream whose frames come from a non-member stays unidentified.
        non_members.iter_mut().for_each(|place| place.named(MemberId(9)));
        let ended = non_members.iter_mut().map(has_ended).filter(|ended| *ended).count();
        assert_eq!((ended, has_ended(&mut honest)), (36, false));
        non_members.clear();
        assert_eq!(streams.lock().streams.len(), 1, "slots are released");
    }
}
