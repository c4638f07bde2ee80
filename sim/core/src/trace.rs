//! The events of a run, and a hash over all of them. Two runs are identical if their hashes are equal.
//!
//! The hash is a chain: each event is hashed with its simulated time, its location, its bytes and the
//! previous hash. The last link therefore covers the whole run, and the first differing link shows where two
//! runs diverged. Keeping the events or links is optional and chosen at creation. A failed run is repeated
//! with its events kept.

use std::fmt;
use std::io::Write;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use twox_hash::XxHash3_128;

/// A run's trace. Clones share state.
#[derive(Clone)]
pub struct Trace(Arc<Mutex<Inner>>);

struct Inner {
    /// The last link of the hash chain.
    link: u128,
    events: u64,
    memory: Memory,
    /// A buffer for the input of the next link.
    room: Vec<u8>,
}

/// The data that a trace keeps besides its hash.
enum Memory {
    Nothing,
    /// Every event, printed as it happens and kept.
    Prints(Vec<Event>),
    Links(Vec<u128>),
    Events(Vec<Event>),
    /// Another run's links, and the first event that differed.
    Compares(Vec<u128>, Option<Event>),
}

/// One event of a run whose events are kept.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    /// The event's sequence number, from 0.
    pub number: u64,
    /// The time since the start of the run.
    pub at: Duration,
    /// Where it happened: a member, a client or the nemesis.
    pub place: String,
    /// How the timeline draws it.
    pub shape: Shape,
    /// A description of the event.
    pub what: String,
    /// The hash of the event's bytes, which matches a received frame to its send.
    pub bytes: u128,
    /// The hash chain up to and including this event.
    pub link: u128,
}

/// How the timeline draws an event. Not part of the hash.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Shape {
    /// An instantaneous event.
    Point,
    /// Bytes are sent to the named member or client.
    Sent(String),
    /// Bytes are received from the named member or client.
    Received(String),
    /// A span of this kind begins.
    Begins(&'static str),
    /// A span of this kind ends.
    Ends(&'static str),
}

impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:>10.4} {:<7} {}", self.at.as_secs_f64(), self.place, self.what)
    }
}

impl fmt::Debug for Trace {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Trace").field("events", &self.events()).finish()
    }
}

impl Default for Trace {
    fn default() -> Trace {
        Trace::with(Memory::Nothing)
    }
}

impl Trace {
    /// Creates a trace that prints and keeps every event.
    pub fn printing() -> Trace {
        Trace::with(Memory::Prints(Vec::new()))
    }

    /// Creates a trace that keeps every event.
    pub fn keeping() -> Trace {
        Trace::with(Memory::Events(Vec::new()))
    }

    /// Creates a trace that keeps its links, so that another run can be compared with it.
    pub fn linking() -> Trace {
        Trace::with(Memory::Links(Vec::new()))
    }

    /// Creates a trace that compares each event with the `links` of another run.
    pub fn comparing(links: Vec<u128>) -> Trace {
        Trace::with(Memory::Compares(links, None))
    }

    fn with(memory: Memory) -> Trace {
        Trace(Arc::new(Mutex::new(Inner { link: 0, events: 0, memory, room: Vec::new() })))
    }

    /// Records an event at the current time. `bytes` are hashed but not kept.
    pub fn event(&self, place: &str, what: fmt::Arguments<'_>, bytes: &[u8]) {
        self.lock().add(place, || Shape::Point, what, bytes);
    }

    /// Records that bytes were sent. `words` describes them, and is formatted only if events are kept or
    /// printed.
    pub fn sent(&self, place: &str, to: &str, words: &dyn fmt::Display, bytes: &[u8]) {
        self.lock().pass(place, format_args!("to {to}"), || Shape::Sent(to.to_owned()), words, bytes);
    }

    /// Records that bytes were received.
    pub fn received(&self, place: &str, from: &str, words: &dyn fmt::Display, bytes: &[u8]) {
        self.lock().pass(
            place,
            format_args!("from {from}"),
            || Shape::Received(from.to_owned()),
            words,
            bytes,
        );
    }

    /// Begins a span of this kind, which lasts until `ends` is called.
    pub fn begins(&self, place: &str, kind: &'static str, what: fmt::Arguments<'_>) {
        self.lock().add(place, || Shape::Begins(kind), what, &[]);
    }

    /// Ends a span.
    pub fn ends(&self, place: &str, kind: &'static str, what: fmt::Arguments<'_>) {
        self.lock().add(place, || Shape::Ends(kind), what, &[]);
    }

    /// Returns the hash of all events so far.
    pub fn hash(&self) -> u128 {
        self.lock().link
    }

    /// Returns the number of events so far.
    pub fn events(&self) -> u64 {
        self.lock().events
    }

    /// Returns the links, or an empty list if the trace does not keep them.
    pub fn links(&self) -> Vec<u128> {
        match &self.lock().memory {
            Memory::Links(links) => links.clone(),
            _ => Vec::new(),
        }
    }

    /// Returns the events in order, or an empty list if the trace does not keep them.
    pub fn kept(&self) -> Vec<Event> {
        match &self.lock().memory {
            Memory::Events(events) | Memory::Prints(events) => events.clone(),
            _ => Vec::new(),
        }
    }

    /// Returns the first event that differed from the run that this one is compared with.
    pub fn parted(&self) -> Option<Event> {
        match &self.lock().memory {
            Memory::Compares(_, parted) => parted.clone(),
            _ => None,
        }
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.0.lock().expect("no panic while it is held")
    }
}

impl Inner {
    fn add(&mut self, place: &str, shape: impl FnOnce() -> Shape, what: fmt::Arguments<'_>, bytes: &[u8]) {
        self.link(place, what, bytes, |event| (event.shape, event.what) = (shape(), what.to_string()));
    }

    fn pass(
        &mut self,
        place: &str,
        direction: fmt::Arguments<'_>,
        shape: impl FnOnce() -> Shape,
        words: &dyn fmt::Display,
        bytes: &[u8],
    ) {
        self.link(place, direction, bytes, |event| {
            (event.shape, event.what) = (shape(), format!("{direction}: {words}"))
        });
    }

    /// Extends the hash chain. `describe` fills in the fields that are needed only for display.
    fn link(
        &mut self,
        place: &str,
        what: fmt::Arguments<'_>,
        bytes: &[u8],
        describe: impl FnOnce(&mut Event),
    ) {
        let at = crate::clock::simulated_now();
        let number = self.events;
        self.events += 1;
        self.room.clear();
        self.room.extend_from_slice(&self.link.to_le_bytes());
        self.room.extend_from_slice(&at.as_nanos().to_le_bytes());
        // `place` contains no zero byte, so the terminator is unambiguous.
        self.room.extend_from_slice(place.as_bytes());
        self.room.push(0);
        self.room.write_fmt(what).expect("a vector takes all that is written");
        self.room.extend_from_slice(&(bytes.len() as u64).to_le_bytes());
        self.room.extend_from_slice(bytes);
        self.link = XxHash3_128::oneshot(&self.room);
        let link = self.link;
        let event = || {
            let (place, bytes) = (place.to_owned(), XxHash3_128::oneshot(bytes));
            let mut event =
                Event { number, at, place, shape: Shape::Point, what: String::new(), bytes, link };
            describe(&mut event);
            event
        };
        match &mut self.memory {
            Memory::Nothing => {}
            Memory::Prints(events) => {
                let event = event();
                println!("{event}");
                events.push(event);
            }
            Memory::Links(links) => links.push(link),
            Memory::Events(events) => events.push(event()),
            Memory::Compares(links, parted) => {
                let place = usize::try_from(number).expect("events fit in memory");
                if parted.is_none() && links.get(place) != Some(&link) {
                    *parted = Some(event());
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn traced(trace: Trace, events: &[&str]) -> Trace {
        for event in events {
            trace.event("m0", format_args!("{event}"), event.as_bytes());
        }
        trace
    }

    #[test]
    fn hash_is_independent_of_trace_mode() {
        let plain = traced(Trace::default(), &["a", "b"]);
        for other in [Trace::keeping(), Trace::linking(), Trace::comparing(Vec::new())] {
            assert_eq!(traced(other, &["a", "b"]).hash(), plain.hash());
        }
        assert_ne!(traced(Trace::default(), &["b", "a"]).hash(), plain.hash());
    }

    #[test]
    fn reports_first_differing_event() {
        let links = traced(Trace::linking(), &["a", "b", "c", "d"]).links();
        for (events, parted) in [
            (&["a", "b", "c", "d"][..], None),
            (&["a", "b", "x", "d"], Some((2, "x"))),
            (&["a", "b", "c", "d", "e"], Some((4, "e"))),
        ] {
            let found = traced(Trace::comparing(links.clone()), events).parted();
            let found = found.as_ref().map(|event| (event.number, event.what.as_str()));
            assert_eq!(found, parted, "{events:?}");
        }
    }

    #[test]
    fn sent_and_received_frame_have_same_hash() {
        let trace = Trace::keeping();
        trace.sent("m0", "m1", &"a frame", b"frame");
        trace.received("m1", "m0", &"a frame", b"frame");
        let kept = trace.kept();
        assert_eq!(kept[0].bytes, kept[1].bytes);
        assert_eq!((kept[0].number, kept[1].number), (0, 1));
    }
}
