//! What an input may cost: bytes from outside must not make a member work or remember out of proportion.
//!
//! The bound grows with the input, so that a decoder which trusts a length is found by an input of a few hundred bytes
//! and not only by one of a megabyte. Memory is what the process holds at its peak beyond what it held before. Time is
//! that of the processor in this thread, and where a piece of known work takes longer than on the machine that the bounds
//! were made on, it counts for less: neither a busy machine nor a slow one makes a find. Both are measured with
//! assertions, overflow checks and coverage counters on, which cost several times what a release build does.
//!
//! An input of choices is no such bytes, but a history that its target makes of them: of minutes, and with a look at all there
//! is after each step. How long it may be is for its target to say; here it gets the most time of all.

use peak_alloc::PeakAlloc;
use rustix::time::{ClockId, clock_gettime};
use std::cell::Cell;
use std::collections::BTreeSet;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

/// Counts what is live. A block that grows counts twice while it is copied.
#[global_allocator]
static HEAP: PeakAlloc = PeakAlloc;

/// The heap is that of the process: tests that run side by side are measured one after the other.
static MEASURED: Mutex<()> = Mutex::new(());

thread_local! {
    static EXPANDED_BYTES: Cell<usize> = const { Cell::new(0) };
    static IS_OF_CHOICES: Cell<bool> = const { Cell::new(false) };
}

/// The largest input that the bounds are made for.
pub const INPUT_BYTES_MAX: usize = 1024 * 1024;
/// No input may hold more than this.
const PEAK_BYTES_MAX: usize = 64 * 1024 * 1024;
/// What the smallest one may hold: an engine, its log and its buffers.
const PEAK_BYTES_MIN: usize = 16 * 1024 * 1024;
/// And for each of its bytes.
const PEAK_PER_BYTE: usize = 64;
/// No input may take longer than this.
const TIME_MS_MAX: u64 = 1000;
/// What the smallest one may take, if it is no history.
const TIME_MS_MIN: u64 = 250;

/// What is too slow is run again for so long, in turns with the known work, and the fastest run of each counts: whoever shares the
/// processor's caches and its power can double the time of any run. libFuzzer waits ten seconds for an input.
const TRIED_FOR: Duration = Duration::from_secs(8);
/// The known work: so many keys are put into a map and taken out again, which asks of a processor and its caches what a parser
/// does.
const KNOWN_WORK_KEYS: u64 = 100_000;
/// What that takes where nothing else runs.
const KNOWN_WORK_US: u64 = 95_000;

/// Runs a target on an input and holds what that took against the bounds.
pub fn bounded(input: &[u8], run: fn(&[u8])) {
    // A find before leaves the lock poisoned, and nothing else.
    let _measured = MEASURED.lock().unwrap_or_else(PoisonError::into_inner);
    EXPANDED_BYTES.set(0);
    IS_OF_CHOICES.set(false);
    let before_bytes = HEAP.current_usage();
    HEAP.reset_peak_usage();
    let mut fastest = time_of(|| run(input));
    let peak_bytes = HEAP.peak_usage().saturating_sub(before_bytes);
    let length = input.len().max(EXPANDED_BYTES.get());
    let (most_bytes, most_ms) = bounds(length);
    let most_ms = if IS_OF_CHOICES.get() { TIME_MS_MAX } else { most_ms };
    assert!(
        peak_bytes <= most_bytes,
        "an input of {length} bytes held {peak_bytes} bytes, {most_bytes} are allowed"
    );
    let most = Duration::from_millis(most_ms);
    let since = Instant::now();
    let mut known = Duration::MAX;
    while fastest > most && since.elapsed() < TRIED_FOR {
        fastest = fastest.min(time_of(|| run(input)));
        known = known.min(time_of(known_work));
    }
    let took = if fastest > most { fastest.div_f64(times_slower(known)) } else { fastest };
    assert!(took <= most, "an input of {length} bytes took {took:?}, {most_ms} ms are allowed");
}

/// What is being run stands for an input of so many bytes: a few choices that describe a large file.
pub fn counts_as(bytes: usize) {
    EXPANDED_BYTES.set(bytes);
}

/// What is being run is a history of choices.
pub(crate) fn is_of_choices() {
    IS_OF_CHOICES.set(true);
}

/// The most bytes and the most milliseconds for an input of this length.
fn bounds(input_bytes: usize) -> (usize, u64) {
    let bytes = PEAK_BYTES_MIN.saturating_add(input_bytes.saturating_mul(PEAK_PER_BYTE)).min(PEAK_BYTES_MAX);
    let share = (input_bytes.min(INPUT_BYTES_MAX) as u64) * (TIME_MS_MAX - TIME_MS_MIN);
    (bytes, TIME_MS_MIN + share / INPUT_BYTES_MAX as u64)
}

/// How many times slower this machine is than the one of the bounds, 1 at least.
fn times_slower(known: Duration) -> f64 {
    known.div_duration_f64(Duration::from_micros(KNOWN_WORK_US)).max(1.0)
}

fn known_work() {
    // By a prime, so that they come in no order.
    let keys = (0..KNOWN_WORK_KEYS).map(|key| (key * 7919 % KNOWN_WORK_KEYS).to_be_bytes().to_vec());
    let mut all: BTreeSet<Vec<u8>> = keys.collect();
    while std::hint::black_box(all.pop_first()).is_some() {}
}

fn time_of(work: impl FnOnce()) -> Duration {
    let started = processor_time();
    work();
    processor_time().saturating_sub(started)
}

fn processor_time() -> Duration {
    let now = clock_gettime(ClockId::ThreadCPUTime);
    Duration::try_from(now).expect("a processor's time is never negative")
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::atomic::{AtomicBool, Ordering};

    #[test]
    fn bounds_scale_with_input_size_up_to_one_megabyte() {
        assert_eq!(bounds(0), (PEAK_BYTES_MIN, TIME_MS_MIN));
        assert_eq!(bounds(INPUT_BYTES_MAX), (PEAK_BYTES_MAX, TIME_MS_MAX));
        assert_eq!(bounds(usize::MAX), (PEAK_BYTES_MAX, TIME_MS_MAX));
    }

    /// On any machine more than a small input may take, and less than a history.
    fn work_too_long() {
        let started = processor_time();
        (0..4).for_each(|_| known_work());
        // The bound is not lowered for a fast machine, on which four rounds are within it.
        while processor_time() - started < Duration::from_micros(4 * KNOWN_WORK_US) {
            known_work();
        }
    }

    #[test]
    #[should_panic(expected = "250 ms are allowed")]
    fn consistently_slow_input_exceeds_time_limit() {
        bounded(b"few", |_| work_too_long());
    }

    #[test]
    fn choice_sequence_gets_higher_time_limit() {
        bounded(b"few", |_| {
            is_of_choices();
            work_too_long();
        });
    }

    #[test]
    fn transiently_slow_input_passes() {
        static WAS_SLOW: AtomicBool = AtomicBool::new(false);
        bounded(b"few", |_| {
            if !WAS_SLOW.swap(true, Ordering::SeqCst) {
                work_too_long();
            }
        });
        assert!(WAS_SLOW.load(Ordering::SeqCst));
    }

    #[test]
    #[should_panic(expected = "16777408 are allowed")]
    fn excessive_allocation_is_detected() {
        bounded(b"few", |_| drop(std::hint::black_box(vec![0_u8; PEAK_BYTES_MIN * 2])));
    }
}
