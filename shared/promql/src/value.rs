//! Evaluation results. Each series is a column with one value per step.

use std::sync::Arc;

use tricord_model::{FloatHistogram, Labels, STALE_NAN, is_stale};
use tricord_series::step_count;

/// The evaluation times of a query: `start`, `start + step`, … up to `end`, in milliseconds.
///
/// Unlike [`tricord_series::StepGrid`], it is serialized in fragments, so its field names and unit are a wire
/// format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, serde::Serialize, serde::Deserialize)]
pub struct EvalGrid {
    /// First evaluation time, in milliseconds since the Unix epoch.
    pub start_ms: i64,
    /// Inclusive upper bound of the evaluation times, in milliseconds.
    pub end_ms: i64,
    /// Interval between evaluation times, in milliseconds. At least 1, and irrelevant if the start equals the
    /// end.
    pub step_ms: i64,
}

impl EvalGrid {
    /// Creates a grid with a single evaluation time.
    #[must_use]
    pub fn instant(t_ms: i64) -> Self {
        Self { start_ms: t_ms, end_ms: t_ms, step_ms: 1 }
    }

    /// Returns the number of evaluation times.
    #[must_use]
    #[inline]
    pub fn steps(&self) -> usize {
        step_count(self.start_ms, self.end_ms, self.step_ms)
    }

    /// Returns the evaluation time of `step`, in milliseconds.
    #[must_use]
    #[inline]
    pub fn time(&self, step: usize) -> i64 {
        self.start_ms + self.step_ms * step as i64
    }
}

/// Marks a step without a value. It is the stale marker, which evaluation never produces as a result.
pub const ABSENT: f64 = STALE_NAN;

/// Returns whether `value` is [`ABSENT`].
#[must_use]
#[inline]
pub fn is_absent(value: f64) -> bool {
    is_stale(value)
}

/// The values of one series at every step of a grid.
#[derive(Clone, Debug, PartialEq)]
pub struct SeriesColumn {
    /// The series' labels.
    pub labels: Labels,
    /// Whether delayed name removal drops `__name__` at the end of the query.
    pub drop_name: bool,
    /// One float per step, or [`ABSENT`] if the step has no float.
    pub floats: Vec<f64>,
    /// The histogram values with their step indexes, in ascending order. At these steps, `floats` is
    /// [`ABSENT`].
    pub histograms: Vec<(u32, Arc<FloatHistogram>)>,
}

impl SeriesColumn {
    /// Returns whether no step has a value.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.histograms.is_empty() && self.floats.iter().all(|v| is_absent(*v))
    }

    /// Returns the histogram at `step`, if any.
    #[must_use]
    pub fn histogram_at(&self, step: usize) -> Option<&Arc<FloatHistogram>> {
        if self.histograms.is_empty() {
            return None;
        }
        let index = self
            .histograms
            .binary_search_by_key(&step, |(histogram_step, _)| *histogram_step as usize)
            .ok()?;
        Some(&self.histograms[index].1)
    }

    /// Removes the values at the steps that `keep` rejects.
    pub(crate) fn retain_steps(&mut self, keep: impl Fn(usize) -> bool) {
        for (step, value) in self.floats.iter_mut().enumerate() {
            if !keep(step) {
                *value = ABSENT;
            }
        }
        self.histograms.retain(|(step, _)| keep(*step as usize));
    }
}

/// The result of evaluating an expression over a grid.
#[derive(Clone, Debug, PartialEq)]
pub enum QueryValue {
    /// One number per step.
    Scalar(Vec<f64>),
    /// A string.
    String(String),
    /// One column per series.
    Vector(Vec<SeriesColumn>),
    /// Series with explicit timestamps. This is the result of a range selector or subquery at the root of an
    /// instant query. It is also used for `count_values` at the root of a range query if the columns would be
    /// mostly empty.
    Matrix(Vec<(Labels, tricord_model::SeriesPoints)>),
}

/// The warnings and infos that accompany a successful result, worded as in Prometheus.
#[derive(Clone, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Annotations {
    /// Reasons why the result may be incorrect.
    pub warnings: std::collections::BTreeSet<String>,
    /// Hints that the query may not do what its author intended.
    pub infos: std::collections::BTreeSet<String>,
}

impl Annotations {
    /// Returns whether the result used downsampled data.
    #[must_use]
    pub fn is_downsampled(&self) -> bool {
        self.infos.iter().any(|info| info.contains(tricord_model::downsampling::RESOLUTION_NOTICE))
    }

    /// Keeps at most `max` warnings and `max` infos. As in Prometheus, an extra annotation reports how many
    /// were omitted.
    #[must_use]
    pub fn limited(self, max: usize) -> Self {
        let limit = |messages: std::collections::BTreeSet<String>, kind: &str| {
            let omitted = messages.len().saturating_sub(max);
            let summary = (omitted > 0).then(|| format!("{omitted} more {kind} annotations omitted"));
            messages.into_iter().take(max).chain(summary).collect()
        };
        Self { warnings: limit(self.warnings, "warning"), infos: limit(self.infos, "info") }
    }
}

/// Returns whether two numbers differ by less than `tolerance` times the sum of their magnitudes. Two stale
/// markers are equal, and so are two other NaNs.
#[must_use]
pub fn almost_equal(a: f64, b: f64, tolerance: f64) -> bool {
    if is_stale(a) || is_stale(b) {
        return is_stale(a) && is_stale(b);
    }
    if (a.is_nan() && b.is_nan()) || a == b {
        return true;
    }
    let sum = a.abs() + b.abs();
    let difference = (a - b).abs();
    if a == 0.0 || b == 0.0 || sum < f64::MIN_POSITIVE {
        return difference < tolerance * f64::MIN_POSITIVE;
    }
    difference / sum.min(f64::MAX) < tolerance
}
