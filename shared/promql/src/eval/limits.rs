//! Enforces cancellation and the limits on samples and cells in memory. A cell is one step of one column,
//! whether or not it has a value.

use std::sync::atomic::Ordering;

use tricord_model::allocation;
use tricord_series::histogram::sample_weight;

use super::{EvalError, Evaluator, Result};
use crate::value::{QueryValue, SeriesColumn, is_absent};

/// The cell limit is the sample limit times this factor. A cell is half the size of a sample, and columns may
/// be sparse.
const CELLS_PER_SAMPLE: u64 = 4;
/// The minimum cell limit. This many cells use 32 MiB.
const MIN_CELL_LIMIT: u64 = 4 << 20;

impl Evaluator<'_> {
    pub(super) fn check_cancelled(&self) -> Result<()> {
        self.storage.yield_point();
        allocation::checkpoint();
        match &self.options.cancelled {
            Some(flag) if flag.load(Ordering::Relaxed) => Err(EvalError::Cancelled("expression evaluation")),
            _ => Ok(()),
        }
    }

    /// Adds `samples` to the samples in memory, and fails if the total exceeds the limit.
    pub(super) fn charge_samples(&mut self, samples: u64) -> Result<()> {
        self.live_samples += samples;
        self.stats.peak_samples = self.stats.peak_samples.max(self.live_samples);
        if self.live_samples > self.options.max_samples {
            return Err(EvalError::TooManySamples("query execution"));
        }
        Ok(())
    }

    /// Checks the cell limit for columns that are about to be allocated, and charges their memory.
    pub(super) fn charge_cells(&self, series: usize, steps: usize) -> Result<()> {
        self.check_cells(series, steps)?;
        allocation::charge((series * steps).saturating_mul(size_of::<f64>()));
        Ok(())
    }

    /// Fails if the columns would use far more memory than the sample limit implies. That happens with sparse
    /// series on a grid with many steps.
    pub(super) fn check_cells(&self, series: usize, steps: usize) -> Result<()> {
        let allowed = self.options.max_samples.saturating_mul(CELLS_PER_SAMPLE).max(MIN_CELL_LIMIT);
        match (series as u64).checked_mul(steps as u64) {
            Some(cells) if cells <= allowed => Ok(()),
            _ => Err(EvalError::TooManySamples("query execution")),
        }
    }
}

/// Returns the number of samples that a series counts toward the limit.
pub(super) fn column_sample_count(column: &SeriesColumn) -> u64 {
    let floats = column.floats.iter().filter(|value| !is_absent(**value)).count() as u64;
    floats + column.histograms.iter().map(|(_, histogram)| sample_weight(histogram)).sum::<u64>()
}

/// Returns the number of samples that a value counts toward the limit.
pub(super) fn value_sample_count(value: &QueryValue) -> u64 {
    match value {
        QueryValue::Scalar(values) => values.len() as u64,
        QueryValue::String(_) => 0,
        QueryValue::Vector(columns) => columns.iter().map(column_sample_count).sum(),
        QueryValue::Matrix(series) => series
            .iter()
            .map(|(_, points)| {
                let floats = (points.len() - points.histograms.len()) as u64;
                floats + points.histograms.iter().map(|(_, histogram)| sample_weight(histogram)).sum::<u64>()
            })
            .sum(),
    }
}
