//! Allocates generation numbers.

use std::collections::HashMap;

use parking_lot::Mutex;

use super::classes::Classes;
use super::keys::Generation;

/// Tracks the highest generation number of each window, so that no number is reused.
#[derive(Default)]
pub(crate) struct Generations(Mutex<HashMap<i64, u32>>);

impl Generations {
    /// Records that a number is in use.
    pub(crate) fn note(&self, window_ms: i64, number: u32) {
        let mut highest = self.0.lock();
        let highest = highest.entry(window_ms).or_default();
        *highest = number.max(*highest);
    }

    /// Returns a new number above `highest_known` and all earlier numbers, including those of generations for
    /// which only the index was ingested.
    pub(crate) fn next(&self, window_ms: i64, known: u32) -> u32 {
        let mut highest = self.0.lock();
        let highest = highest.entry(window_ms).or_default();
        *highest = known.max(*highest) + 1;
        *highest
    }

    /// Returns every generation that may have data on disk.
    pub(crate) fn possible(&self, classes: &Classes) -> Vec<Generation> {
        let mut all = Vec::new();
        for (window_ms, highest) in self.0.lock().iter() {
            for number in 1..=*highest {
                all.extend(classes.numbers().map(|class| Generation {
                    class,
                    window_ms: *window_ms,
                    number,
                }));
            }
        }
        all
    }
}
