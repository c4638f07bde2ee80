//! Independent random streams, one per concern. An extra draw from one stream does not affect the others, so
//! a fault plan survives a small change to a workload.

use detcd_engine::random::Random;
use serde::{Deserialize, Serialize};
use std::ops::Range;
use std::time::Duration;
use twox_hash::XxHash3_128;

/// The seed of all streams of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Seed(pub u64);

impl Seed {
    /// Returns the stream named `concern`. Names must never change, or saved seeds would produce different
    /// runs.
    pub fn stream(self, concern: &str) -> Stream {
        let hash = XxHash3_128::oneshot_with_seed(self.0, concern.as_bytes());
        Stream(Random::new(u64::try_from(hash >> 64).expect("the high half of 128 bits")))
    }
}

/// The mean of `Stream::delay`, as a multiple of the typical delay.
pub const MEAN_DELAY: u64 = 4;

/// The maximum of `Stream::delay`, as a multiple of the typical delay.
pub const LONGEST_DELAY: u64 = 96;

/// The random numbers of one concern.
#[derive(Clone, Debug)]
pub struct Stream(Random);

impl Stream {
    /// Returns a uniformly random number.
    pub fn any(&mut self) -> u64 {
        self.0.next_u64()
    }

    /// Returns a random number in `range`, which must not be empty.
    pub fn within(&mut self, range: Range<u64>) -> u64 {
        range.start + self.0.below(range.end - range.start)
    }

    /// Returns a random index below `length`, which must not be 0.
    pub fn index(&mut self, length: usize) -> usize {
        usize::try_from(self.0.below(length as u64)).expect("below a usize")
    }

    /// Returns a random element of `choices`.
    pub fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.index(choices.len())]
    }

    /// Returns `true` with a probability of `per_million` in a million.
    pub fn happens(&mut self, per_million: u32) -> bool {
        self.0.below(1_000_000) < u64::from(per_million)
    }

    /// Returns a heavy-tailed delay around `typical`. Each doubling is half as likely, up to a factor of 64.
    pub fn delay(&mut self, typical: Duration) -> Duration {
        let micros = u64::try_from(typical.as_micros()).expect("a short delay").max(1);
        let tail = self.any().leading_ones().min(6);
        Duration::from_micros(self.within(micros / 2..micros + micros / 2 + 1) << tail)
    }

    /// Shuffles `items` in place.
    pub fn shuffle<T>(&mut self, items: &mut [T]) {
        for end in (1..items.len()).rev() {
            items.swap(end, self.index(end + 1));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn streams_differ_by_seed_and_name() {
        let draw = |seed, concern| Seed(seed).stream(concern).any();
        assert_eq!(draw(1, "disk"), draw(1, "disk"));
        assert_ne!(draw(1, "disk"), draw(1, "network"));
        assert_ne!(draw(1, "disk"), draw(2, "disk"));
    }

    #[test]
    fn delays_have_bounded_heavy_tail() {
        let mut stream = Seed(3).stream("test");
        let mut delays: Vec<u128> =
            (0..10_000).map(|_| stream.delay(Duration::from_millis(10)).as_millis()).collect();
        let mean = delays.iter().sum::<u128>() / 10_000;
        assert_eq!((mean + 5) / 10, u128::from(MEAN_DELAY), "{mean}");
        delays.sort_unstable();
        assert!((8..=15).contains(&delays[3_000]), "{}", delays[3_000]);
        assert!(delays[9_900] > 100, "{}", delays[9_900]);
        assert!(delays[9_999] <= 10 * u128::from(LONGEST_DELAY), "{}", delays[9_999]);
    }
}
