//! Generates float series with gaps and resets.

use std::ops::Range;

use rand::Rng;
use rand::rngs::StdRng;

use super::HISTORY_ROUND;
use super::ledger::{Ledger, Payload, Target};

const SAMPLES_PER_PAYLOAD: usize = 20;

/// The timestamps of a series in milliseconds, and its value at each.
pub(super) struct Samples {
    pub(super) times: Vec<i64>,
    pub(super) values: Vec<f64>,
}

/// Returns the time of one scrape in each of `count` intervals. None is on the boundary of an interval.
pub(super) fn scrape_times(rng: &mut StdRng, start_ms: i64, interval_ms: i64, count: i64) -> Vec<i64> {
    let first_ms = start_ms + rng.random_range(1..interval_ms);
    (0..count).map(|index| first_ms + index * interval_ms).collect()
}

/// Removes a run of scrapes whose length is in `lengths`. The first and the last scrape remain.
pub(super) fn with_gap(rng: &mut StdRng, mut times: Vec<i64>, lengths: Range<usize>) -> Vec<i64> {
    let length = rng.random_range(lengths);
    let start = rng.random_range(1..times.len() - length);
    times.drain(start..start + length);
    times
}

impl Samples {
    pub(super) fn gauge(rng: &mut StdRng, times: Vec<i64>) -> Self {
        let values = times.iter().map(|_| f64::from(rng.random_range(1..1000_u32))).collect();
        Self { times, values }
    }

    /// Returns a counter that is reset never, rarely or in a crash loop.
    pub(super) fn counter(rng: &mut StdRng, times: Vec<i64>) -> Self {
        let reset_probability = [0.0, 0.03, 0.25][rng.random_range(0..3_usize)];

        let mut counter = Self::gauge(rng, times);
        for index in 1..counter.values.len() {
            if !rng.random_bool(reset_probability) {
                counter.values[index] += counter.values[index - 1];
            }
        }
        counter
    }

    pub(super) fn sum(&self) -> f64 {
        self.values.iter().sum()
    }

    pub(super) fn count(&self) -> f64 {
        self.values.len() as f64
    }

    pub(super) fn max(&self) -> f64 {
        self.values.iter().copied().fold(f64::MIN, f64::max)
    }

    pub(super) fn min(&self) -> f64 {
        self.values.iter().copied().fold(f64::MAX, f64::min)
    }

    /// Returns the increase from the first sample to the last, in which the value after a reset counts in full.
    pub(super) fn increase(&self) -> f64 {
        self.values.windows(2).map(|pair| if pair[1] < pair[0] { pair[1] } else { pair[1] - pair[0] }).sum()
    }

    /// Schedules the samples in parts, which arrive in any order. `header` precedes each part.
    pub(super) fn send(
        &self,
        rng: &mut StdRng,
        ledger: &mut Ledger,
        target: &Target,
        header: &str,
        series: &str,
    ) {
        let samples = self.times.iter().zip(&self.values);
        let lines = Vec::from_iter(samples.map(|(time_ms, value)| format!("{series} {value} {time_ms}\n")));

        for part in lines.chunks(SAMPLES_PER_PAYLOAD) {
            ledger.add(rng, target, 0..HISTORY_ROUND, Payload::Samples(format!("{header}{}", part.concat())));
        }
    }
}
