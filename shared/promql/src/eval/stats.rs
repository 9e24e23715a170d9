//! Statistics of one evaluation: series and samples read.

use super::sample_stats::StepSamples;

/// The statistics of an evaluation.
#[derive(Clone, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct EvalStats {
    /// The number of samples read from storage.
    pub samples_read: u64,
    /// The number of series read from storage.
    pub series: u64,
    /// The peak number of samples in memory.
    pub peak_samples: u64,
    /// Sample counts per step, if [`super::EvalOptions::count_steps`] is set.
    pub steps: Option<StepSamples>,
}

impl EvalStats {
    /// Adds the statistics of another part of the query.
    pub fn merge(&mut self, other: Self) {
        self.samples_read += other.samples_read;
        self.series += other.series;
        self.peak_samples = self.peak_samples.max(other.peak_samples);
        match (&mut self.steps, other.steps) {
            (Some(total), Some(steps)) => total.add(&steps),
            (total, steps) => *total = total.take().or(steps),
        }
    }
}
