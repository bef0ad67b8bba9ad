//! Deterministic streams of random numbers.
//!
//! Each component has a separate stream, so that using more numbers in one component doesn't change the
//! numbers that another one gets.

use rand::rngs::Xoshiro256PlusPlus;
use rand::{Rng, SeedableRng};

/// Purpose of a stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Component {
    Settings = 1,
    Swarm,
    Network,
    Storage = 5,
    Client,
    Workload,
    Clock,
    Fault,
    Boot,
    Demand,
    Contender,
    Watcher,
    Guarded,
    Side,
    Begin,
    End,
    Majority,
    Operator,
    Frames,
    Hostile,
    Lease,
    Version,
    Corruption,
    Application,
    Grant,
    Fence,
    Waiting,
    Additions,
    Crowd,
}

/// Mixes two numbers with the finaliser of SplitMix64.
pub(crate) fn mix(a: u64, b: u64) -> u64 {
    let mut z = a ^ b.wrapping_mul(0x9E37_79B9_7F4A_7C15).wrapping_add(0x9E37_79B9_7F4A_7C15);
    z = (z ^ (z >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
    z = (z ^ (z >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
    z ^ (z >> 31)
}

/// A deterministic random number generator, whose output is determined by the run's seed.
#[derive(Debug)]
pub struct Random(Xoshiro256PlusPlus);

impl Random {
    /// The `n`-th stream of a component.
    pub(crate) fn stream(seed: u64, component: Component, n: u64) -> Self {
        Random(Xoshiro256PlusPlus::seed_from_u64(mix(mix(seed, component as u64), n)))
    }

    /// The stream of this seed.
    pub(crate) fn of(seed: u64) -> Self {
        Random(Xoshiro256PlusPlus::seed_from_u64(seed))
    }

    pub(crate) fn next(&mut self) -> u64 {
        self.0.next_u64()
    }

    /// Draws a number of 128 bits, never zero.
    pub(crate) fn token(&mut self) -> u128 {
        (u128::from(self.next()) << 64 | u128::from(self.next())).max(1)
    }

    /// Returns a random number that is less than `bound`, or zero if `bound` is zero.
    pub fn below(&mut self, bound: u64) -> u64 {
        // The bias of this method is too small for tests to notice.
        ((u128::from(self.next()) * u128::from(bound)) >> 64) as u64
    }

    /// From `low` to `high`, both included.
    pub(crate) fn range(&mut self, low: u64, high: u64) -> u64 {
        low + self.below(high.saturating_sub(low) + 1)
    }

    /// From `low` to `high`, evenly distributed over the orders of magnitude.
    pub(crate) fn scale(&mut self, low: u64, high: u64) -> u64 {
        let from = (low.max(1) as f64).ln();
        let to = (high.max(1) as f64).ln();
        ((from + (to - from) * self.unit()).exp() as u64).clamp(low, high)
    }

    pub(crate) fn unit(&mut self) -> f64 {
        (self.next() >> 11) as f64 / (1u64 << 53) as f64
    }

    /// Returns `true` with the given probability.
    pub fn chance(&mut self, probability: f64) -> bool {
        self.unit() < probability
    }

    /// Exponentially distributed, at most ten times the mean.
    pub(crate) fn exponential(&mut self, mean: u64) -> u64 {
        let drawn = -(1.0 - self.unit()).ln() * mean as f64;
        (drawn as u64).min(mean.saturating_mul(10))
    }

    /// Draws an element. `None` if the list is empty.
    pub(crate) fn pick<T: Copy>(&mut self, of: &[T]) -> Option<T> {
        of.get(usize::try_from(self.below(of.len() as u64)).unwrap_or(0)).copied()
    }

    /// Shuffles the list.
    pub(crate) fn shuffle<T>(&mut self, list: &mut [T]) {
        for end in (1..list.len()).rev() {
            let with = self.below(end as u64 + 1) as usize;
            list.swap(end, with);
        }
    }
}
