//! Allocates generation numbers.

use std::collections::HashMap;

use parking_lot::Mutex;

use super::classes::RetentionClasses;
use crate::keys::GenerationId;

/// Tracks the highest generation number of each window, so that no number is reused.
#[derive(Default)]
pub(crate) struct GenerationAllocator(Mutex<HashMap<i64, u32>>);

impl GenerationAllocator {
    /// Records that a number is in use.
    pub(crate) fn mark_used(&self, window_ms: i64, number: u32) {
        let mut highest = self.0.lock();
        let highest = highest.entry(window_ms).or_default();
        *highest = number.max(*highest);
    }

    /// Returns a new number above `highest_known` and all earlier numbers, including those of generations for
    /// which only the index was ingested.
    pub(crate) fn allocate(&self, window_ms: i64, highest_known: u32) -> u32 {
        let mut highest = self.0.lock();
        let highest = highest.entry(window_ms).or_default();
        *highest = highest_known.max(*highest) + 1;
        *highest
    }

    /// Returns every generation that may have data on disk.
    pub(crate) fn possible_generations(&self, classes: &RetentionClasses) -> Vec<GenerationId> {
        let mut all = Vec::new();
        for (window_ms, highest) in self.0.lock().iter() {
            for number in 1..=*highest {
                all.extend(classes.numbers().map(|class| GenerationId {
                    class,
                    window_ms: *window_ms,
                    number,
                }));
            }
        }
        all
    }
}
