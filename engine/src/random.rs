//! A seeded pseudorandom number generator, which is the engine's only source of randomness.
//!
//! This is SplitMix64 (Steele, Lea, Flood 2014). Each number takes one addition and three mixing steps, and
//! every 64-bit value occurs once per period of 2^64. It randomizes election timeouts and lease IDs, and must
//! not be used for secrets.

/// A seeded sequence of numbers. The same seed gives the same sequence on every machine.
#[derive(Clone, Debug)]
pub struct Random {
    state: u64,
}

impl Random {
    /// Creates a generator. Different seeds give different sequences.
    pub fn new(seed: u64) -> Random {
        Random { state: seed }
    }

    /// Returns the next number, uniformly distributed over all `u64` values.
    pub fn next_u64(&mut self) -> u64 {
        self.state = self.state.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let mixed = (self.state ^ (self.state >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        mixed ^ (mixed >> 31)
    }

    /// Returns a number below `bound`, which must be positive. It takes the high half of a 128-bit product,
    /// so the bias is below `bound` / 2^64, which is negligible for the bounds used here.
    pub fn below(&mut self, bound: u64) -> u64 {
        assert!(bound > 0, "nothing is below 0");
        let product = u128::from(self.next_u64()) * u128::from(bound);
        u64::try_from(product >> 64).expect("the high half of 128 bits")
    }
}

#[cfg(test)]
mod tests {
    use super::Random;

    #[test]
    fn sequence_matches_reference_implementation() {
        // The first outputs published with the reference implementation, seed 1234567.
        let mut random = Random::new(1_234_567);
        let first: Vec<u64> = (0..3).map(|_| random.next_u64()).collect();
        assert_eq!(first, [6_457_827_717_110_365_317, 3_203_168_211_198_807_973, 9_817_491_932_198_370_423]);
    }

    #[test]
    fn below_covers_exactly_its_range() {
        let mut random = Random::new(7);
        let mut seen = [false; 10];
        for _ in 0..1000 {
            seen[usize::try_from(random.below(10)).unwrap()] = true;
        }
        assert_eq!(seen, [true; 10]);
        assert_eq!(random.below(1), 0);
    }
}
