//! Assembles the windows of a range aggregation from its buckets, and computes the final value of each
//! window.

use tricord_model::allocation;
use tricord_series::StepGrid;

use super::MetricSeries;
use super::key::decode_key;
use super::partial_series::{PartialSeries, StepBucket};
use super::state::{BucketState, LineSample};
use crate::ast::{RangeAggregation, RangeOp};

/// Computes the series of a range aggregation, sorted by labels.
pub(super) fn finalize_series(
    range: &RangeAggregation,
    steps: StepGrid,
    partial: &PartialSeries,
) -> Vec<MetricSeries> {
    if range.op == RangeOp::Absent {
        return absent_series(range, steps, partial);
    }
    let finalizer =
        RangeFinalizer { op: range.op, range_seconds: range.range_ns as f64 / 1e9, param: range.param };
    let mut series: Vec<MetricSeries> = partial
        .series
        .iter()
        .map(|series| MetricSeries {
            // Keys were validated when the partial result was decoded.
            labels: decode_key(&series.key).unwrap_or_default(),
            points: window_points(&series.buckets, steps, &finalizer),
        })
        .filter(|series| !series.points.is_empty())
        .collect();
    series.sort_by(|a, b| a.labels.cmp(&b.labels));
    series
}

/// Evaluates `absent_over_time`: the value 1 at every step without lines, labeled with the selector's
/// equality matchers.
fn absent_series(range: &RangeAggregation, steps: StepGrid, partial: &PartialSeries) -> Vec<MetricSeries> {
    let mut covered: Vec<(u32, u32)> =
        partial.series.iter().flat_map(|series| series.buckets.iter().map(StepBucket::steps)).collect();
    covered.sort_unstable();
    let mut covered = covered.into_iter().peekable();
    let mut covered_until = None;
    let mut is_absent = |step: u64| {
        while let Some((_, to)) = covered.next_if(|(from, _)| u64::from(*from) <= step) {
            covered_until = covered_until.max(Some(u64::from(to)));
        }
        covered_until.is_none_or(|covered_until| covered_until < step)
    };
    let times = (0..).zip(steps.times()).filter(|(step, _)| is_absent(*step));
    let points: Vec<(i64, f64)> = times.map(|(_, time_ns)| (time_ns, 1.0)).collect();
    if points.is_empty() {
        Vec::new()
    } else {
        vec![MetricSeries { labels: range.log.fixed_labels(), points }]
    }
}

/// Returns the value at each step whose window contains lines.
fn window_points(buckets: &[StepBucket], steps: StepGrid, finalizer: &RangeFinalizer) -> Vec<(i64, f64)> {
    allocation::charge(steps.points.saturating_mul(size_of::<(i64, f64)>()));

    let mut points = Vec::new();
    let mut sliding_window = SlidingWindow::new(buckets);
    let (mut window_start, mut window_end, mut step) = (0, 0, 0);
    while window_start < buckets.len() {
        // Skip steps without lines.
        if window_start == window_end {
            step = step.max(buckets[window_start].from);
        }
        if step as usize >= steps.points {
            break;
        }
        while buckets.get(window_end).is_some_and(|bucket| bucket.from <= step) {
            window_end += 1;
        }
        while window_start < window_end && buckets[window_start].to < step {
            window_start += 1;
        }
        if window_start < window_end {
            let value = match &buckets[window_start].state {
                BucketState::Values(_) => finalizer.quantile(&buckets[window_start..window_end]),
                BucketState::Samples(_) => finalizer.counter_rate(&buckets[window_start..window_end]),
                state if window_start + 1 == window_end => finalizer.finalize(state),
                _ => sliding_window
                    .merge_range(window_start, window_end)
                    .map_or(f64::NAN, |state| finalizer.finalize(&state)),
            };
            points.push((steps.time(step as usize), value));
            step += 1;
        }
    }
    points
}

/// Merges the states in a sliding window with an amortized constant number of merges per bucket and step (the
/// two-stack algorithm).
///
/// A pivot splits the window's buckets. For the buckets before the pivot, `front` has the merged state for
/// every possible window start. The remaining buckets are merged into `back` as the window's end advances.
/// When the window's start reaches the pivot, the pivot moves to the window's end and `front` is rebuilt.
struct SlidingWindow<'b> {
    buckets: &'b [StepBucket],
    pivot: usize,
    /// Element `i` is the merged state of the last `i + 1` buckets before the pivot.
    front: Vec<BucketState>,
    back: Option<BucketState>,
    end: usize,
}

impl<'b> SlidingWindow<'b> {
    fn new(buckets: &'b [StepBucket]) -> Self {
        Self { buckets, pivot: 0, front: Vec::new(), back: None, end: 0 }
    }

    /// Returns the merged state of the buckets `window_start..window_end`. Neither index may decrease between
    /// calls.
    fn merge_range(&mut self, window_start: usize, window_end: usize) -> Option<BucketState> {
        if window_start >= self.pivot {
            (self.pivot, self.end, self.back) = (window_end, window_end, None);
            self.front.clear();
            for bucket in self.buckets[window_start..window_end].iter().rev() {
                let mut state = bucket.state.clone();
                if let Some(later) = self.front.last() {
                    state.merge(later);
                }
                self.front.push(state);
            }
        }
        for bucket in &self.buckets[self.end..window_end] {
            match &mut self.back {
                Some(state) => state.merge(&bucket.state),
                None => self.back = Some(bucket.state.clone()),
            }
        }
        self.end = window_end;
        let mut state = self.front.get(self.pivot - 1 - window_start)?.clone();
        if let Some(back) = &self.back {
            state.merge(back);
        }
        Some(state)
    }
}

/// Computes the value of a range function from the state of a window.
struct RangeFinalizer {
    op: RangeOp,
    range_seconds: f64,
    param: Option<f64>,
}

impl RangeFinalizer {
    fn finalize(&self, state: &BucketState) -> f64 {
        let value = match state {
            BucketState::Count(count) => *count as f64,
            BucketState::Min(value) | BucketState::Max(value) => *value,
            BucketState::First(sample) | BucketState::Last(sample) => sample.value,
            BucketState::Sum(sum) => sum.value(),
            BucketState::Mean(mean) => mean.1.mean(mean.0),
            BucketState::Variance(moments) if self.op == RangeOp::Stddev => moments.std_dev(),
            BucketState::Variance(moments) => moments.variance(),
            BucketState::Values(_) | BucketState::Samples(_) => f64::NAN,
        };
        if matches!(self.op, RangeOp::Rate | RangeOp::BytesRate) { value / self.range_seconds } else { value }
    }

    /// Computes the quantile, with linear interpolation between the two nearest values.
    fn quantile(&self, buckets: &[StepBucket]) -> f64 {
        let mut values = Vec::new();
        for bucket in buckets {
            if let BucketState::Values(bucket_values) = &bucket.state {
                values.extend_from_slice(bucket_values);
            }
        }
        tricord_series::quantile(self.param.unwrap_or(f64::NAN), &mut values)
    }

    /// Computes the per-second increase of a counter, corrected for resets.
    fn counter_rate(&self, buckets: &[StepBucket]) -> f64 {
        let mut samples: Vec<LineSample> = Vec::new();
        for bucket in buckets {
            if let BucketState::Samples(bucket_samples) = &bucket.state {
                samples.extend_from_slice(bucket_samples);
            }
        }
        samples.sort_by(LineSample::compare);
        let (Some(first), Some(last)) = (samples.first(), samples.last()) else { return f64::NAN };
        let resets =
            samples.windows(2).filter(|pair| pair[1].value < pair[0].value).map(|pair| pair[0].value);
        let increase = last.value - first.value + resets.sum::<f64>();
        let sampled_seconds = last.time_ns.saturating_sub(first.time_ns) as f64 / 1e9;
        // Loki intends to extrapolate to the full range as Prometheus does, but treats nanoseconds as
        // milliseconds, so only a millionth of the extrapolation remains. This reproduces the error in order
        // to return the same results.
        let extrapolation =
            if sampled_seconds > 0.0 { self.range_seconds / sampled_seconds / 1e6 } else { 0.0 };
        increase * (1.0 + extrapolation) / self.range_seconds
    }
}
