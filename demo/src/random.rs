//! Reproducible random numbers.

use std::f64::consts::TAU;

use rand_xoshiro::SplitMix64;
use rand_xoshiro::rand_core::{RngCore, SeedableRng};

/// A generator whose output depends only on its key.
pub(crate) struct Random(SplitMix64);

impl Random {
    /// Creates the generator for one item, such as a request. `name` and `numbers` identify the item.
    pub(crate) fn new(seed: u64, name: &str, numbers: &[i64]) -> Self {
        let key = name.bytes().map(u64::from).chain(numbers.iter().map(|number| *number as u64));
        let state = key.fold(seed, |state, part| SplitMix64::seed_from_u64(state).next_u64() ^ part);
        Self(SplitMix64::seed_from_u64(state))
    }

    /// Returns an 8-byte ID.
    pub(crate) fn id(&mut self) -> Vec<u8> {
        self.0.next_u64().to_be_bytes().to_vec()
    }

    pub(crate) fn below(&mut self, limit: usize) -> usize {
        (self.0.next_u64() % limit as u64) as usize
    }

    pub(crate) fn choose<T: Copy>(&mut self, items: &[T]) -> T {
        items[self.below(items.len())]
    }

    /// Returns a uniformly distributed number in `low..high`.
    pub(crate) fn between(&mut self, low: f64, high: f64) -> f64 {
        low + (high - low) * ((self.0.next_u64() >> 11) as f64 / (1_u64 << 53) as f64)
    }

    pub(crate) fn chance(&mut self, probability: f64) -> bool {
        self.between(0.0, 1.0) < probability
    }

    /// Returns a log-normally distributed latency, of which 1% are outliers. `sigma` is the standard
    /// deviation of the logarithm.
    pub(crate) fn latency(&mut self, median: f64, sigma: f64) -> f64 {
        // The Box-Muller transform.
        let normal = (-2.0 * (1.0 - self.between(0.0, 1.0)).ln()).sqrt() * self.between(0.0, TAU).cos();
        let outlier = if self.chance(0.01) { self.between(4.0, 20.0) } else { 1.0 };
        median * (sigma * normal).exp() * outlier
    }
}
