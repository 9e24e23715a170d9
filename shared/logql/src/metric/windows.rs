//! Assembles the windows of a range aggregation from its buckets, and computes the final value of each
//! window.

use tricord_series::StepGrid;

use super::Series;
use super::folded::{Bucket, Folded};
use super::key::unpack;
use super::state::{Sample, State};
use crate::ast::{RangeAggregation, RangeOp};

/// Computes the series of a range aggregation, sorted by labels.
pub(super) fn series_of(range: &RangeAggregation, steps: StepGrid, folded: &Folded) -> Vec<Series> {
    if range.op == RangeOp::Absent {
        return absent(range, steps, folded);
    }
    let finish = Finish { op: range.op, seconds: range.range_ns as f64 / 1e9, param: range.param };
    let mut series: Vec<Series> = folded
        .series
        .iter()
        .map(|series| Series {
            // Keys were validated when the partial result was decoded.
            labels: unpack(&series.key).unwrap_or_default(),
            points: points(&series.buckets, steps, &finish),
        })
        .filter(|series| !series.points.is_empty())
        .collect();
    series.sort_by(|a, b| a.labels.cmp(&b.labels));
    series
}

/// Evaluates `absent_over_time`: the value 1 at every step without lines, labeled with the selector's
/// equality matchers.
fn absent(range: &RangeAggregation, steps: StepGrid, folded: &Folded) -> Vec<Series> {
    let mut covered: Vec<(u32, u32)> =
        folded.series.iter().flat_map(|series| series.buckets.iter().map(Bucket::steps)).collect();
    covered.sort_unstable();
    let mut covered = covered.into_iter().peekable();
    let mut until = None;
    let mut is_absent = |step: u64| {
        while let Some((_, to)) = covered.next_if(|(from, _)| u64::from(*from) <= step) {
            until = until.max(Some(u64::from(to)));
        }
        until.is_none_or(|until| until < step)
    };
    let times = (0..).zip(steps.times()).filter(|(step, _)| is_absent(*step));
    let points: Vec<(i64, f64)> = times.map(|(_, time_ns)| (time_ns, 1.0)).collect();
    if points.is_empty() { Vec::new() } else { vec![Series { labels: range.log.fixed_labels(), points }] }
}

/// Returns the value at each step whose window contains lines.
fn points(buckets: &[Bucket], steps: StepGrid, finish: &Finish) -> Vec<(i64, f64)> {
    let mut points = Vec::new();
    let mut windows = Sliding::new(buckets);
    let (mut first, mut next, mut step) = (0, 0, 0);
    while first < buckets.len() {
        // Skip steps without lines.
        if first == next {
            step = step.max(buckets[first].from);
        }
        if step as usize >= steps.points {
            break;
        }
        while buckets.get(next).is_some_and(|bucket| bucket.from <= step) {
            next += 1;
        }
        while first < next && buckets[first].to < step {
            first += 1;
        }
        if first < next {
            let value = match &buckets[first].state {
                State::Values(_) => finish.quantile(&buckets[first..next]),
                State::Samples(_) => finish.counter(&buckets[first..next]),
                state if first + 1 == next => finish.value(state),
                _ => windows.over(first, next).map_or(f64::NAN, |state| finish.value(&state)),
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
struct Sliding<'b> {
    buckets: &'b [Bucket],
    border: usize,
    /// Element `i` is the merged state of the last `i + 1` buckets before the pivot.
    before: Vec<State>,
    behind: Option<State>,
    end: usize,
}

impl<'b> Sliding<'b> {
    fn new(buckets: &'b [Bucket]) -> Self {
        Self { buckets, border: 0, before: Vec::new(), behind: None, end: 0 }
    }

    /// Returns the merged state of the buckets `first..next`. Neither index may decrease between calls.
    fn over(&mut self, first: usize, next: usize) -> Option<State> {
        if first >= self.border {
            (self.border, self.end, self.behind) = (next, next, None);
            self.before.clear();
            for bucket in self.buckets[first..next].iter().rev() {
                let mut state = bucket.state.clone();
                if let Some(later) = self.before.last() {
                    state.merge(later);
                }
                self.before.push(state);
            }
        }
        for bucket in &self.buckets[self.end..next] {
            match &mut self.behind {
                Some(state) => state.merge(&bucket.state),
                None => self.behind = Some(bucket.state.clone()),
            }
        }
        self.end = next;
        let mut state = self.before.get(self.border - 1 - first)?.clone();
        if let Some(behind) = &self.behind {
            state.merge(behind);
        }
        Some(state)
    }
}

/// Computes the value of a range function from the state of a window.
struct Finish {
    op: RangeOp,
    seconds: f64,
    param: Option<f64>,
}

impl Finish {
    fn value(&self, state: &State) -> f64 {
        let value = match state {
            State::Count(count) => *count as f64,
            State::Min(value) | State::Max(value) => *value,
            State::First(sample) | State::Last(sample) => sample.value,
            State::Sum(sum) => sum.value(),
            State::Mean(mean) => mean.1.mean(mean.0),
            State::Spread(moments) if self.op == RangeOp::Stddev => moments.deviation(),
            State::Spread(moments) => moments.variance(),
            State::Values(_) | State::Samples(_) => f64::NAN,
        };
        if matches!(self.op, RangeOp::Rate | RangeOp::BytesRate) { value / self.seconds } else { value }
    }

    /// Computes the quantile, with linear interpolation between the two nearest values.
    fn quantile(&self, buckets: &[Bucket]) -> f64 {
        let mut values = Vec::new();
        for bucket in buckets {
            if let State::Values(more) = &bucket.state {
                values.extend_from_slice(more);
            }
        }
        tricord_promql::value::quantile(self.param.unwrap_or(f64::NAN), &mut values)
    }

    /// Computes the per-second increase of a counter, corrected for resets.
    fn counter(&self, buckets: &[Bucket]) -> f64 {
        let mut samples: Vec<Sample> = Vec::new();
        for bucket in buckets {
            if let State::Samples(more) = &bucket.state {
                samples.extend_from_slice(more);
            }
        }
        samples.sort_by(Sample::compare);
        let (Some(first), Some(last)) = (samples.first(), samples.last()) else { return f64::NAN };
        let resets =
            samples.windows(2).filter(|pair| pair[1].value < pair[0].value).map(|pair| pair[0].value);
        let increase = last.value - first.value + resets.sum::<f64>();
        let spanned = last.time_ns.saturating_sub(first.time_ns) as f64 / 1e9;
        // Loki intends to extrapolate to the full range as Prometheus does, but treats nanoseconds as
        // milliseconds, so only a millionth of the extrapolation remains. This reproduces the error in order
        // to return the same results.
        let share = if spanned > 0.0 { self.seconds / spanned / 1e6 } else { 0.0 };
        increase * (1.0 + share) / self.seconds
    }
}
