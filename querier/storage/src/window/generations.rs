//! The numbers that generations of windows have.

use std::collections::HashMap;

use parking_lot::Mutex;

use super::classes::Classes;
use super::keys::Generation;

/// The highest number that was given in each window. None is given twice.
#[derive(Default)]
pub(crate) struct Generations(Mutex<HashMap<i64, u32>>);

impl Generations {
    /// Notes that a number is in use.
    pub(crate) fn note(&self, window_ms: i64, number: u32) {
        let mut highest = self.0.lock();
        let highest = highest.entry(window_ms).or_default();
        *highest = number.max(*highest);
    }

    /// A number that no generation of the window has, not even one of which only the index went in; all up to `known` are
    /// in use, too.
    pub(crate) fn next(&self, window_ms: i64, known: u32) -> u32 {
        let mut highest = self.0.lock();
        let highest = highest.entry(window_ms).or_default();
        *highest = known.max(*highest) + 1;
        *highest
    }

    /// Every generation that there may be anything of.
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
