//! Statistics of one evaluation: series and samples read.

use super::tally::StepSamples;

/// What an evaluation took.
#[derive(Clone, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct EvalStats {
    /// Samples that the store returned.
    pub samples_read: u64,
    /// Series that the store returned.
    pub series: u64,
    /// The most samples held at once.
    pub peak_samples: u64,
    /// Samples step by step, with [`super::EvalOptions::count_steps`].
    pub steps: Option<StepSamples>,
}

impl EvalStats {
    /// Adds what another part of the query took.
    pub fn merge(&mut self, other: Self) {
        self.samples_read += other.samples_read;
        self.series += other.series;
        self.peak_samples = self.peak_samples.max(other.peak_samples);
        match (&mut self.steps, other.steps) {
            (Some(known), Some(steps)) => known.add(&steps),
            (known, steps) => *known = known.take().or(steps),
        }
    }
}
