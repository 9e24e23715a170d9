//! Puts the windows of a range aggregation together out of its buckets, and finishes its function over each.

use tricord_series::StepGrid;

use super::Series;
use super::folded::{Bucket, Folded};
use super::key::unpack;
use super::state::{Sample, State};
use crate::ast::{RangeAggregation, RangeOp};

/// The series of a range aggregation, sorted by labels.
pub(super) fn series_of(range: &RangeAggregation, steps: StepGrid, folded: &Folded) -> Vec<Series> {
    if range.op == RangeOp::Absent {
        return absent(range, steps, folded);
    }
    let finish = Finish { op: range.op, seconds: range.range_ns as f64 / 1e9, param: range.param };
    let mut series: Vec<Series> = folded
        .series
        .iter()
        .map(|series| Series {
            // What was decoded has been checked.
            labels: unpack(&series.key).unwrap_or_default(),
            points: points(&series.buckets, steps, &finish),
        })
        .filter(|series| !series.points.is_empty())
        .collect();
    series.sort_by(|a, b| a.labels.cmp(&b.labels));
    series
}

/// One wherever no line counts, under the labels that the selector fixes.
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

/// The values at the steps that have lines.
fn points(buckets: &[Bucket], steps: StepGrid, finish: &Finish) -> Vec<(i64, f64)> {
    let mut points = Vec::new();
    let mut windows = Sliding::new(buckets);
    let (mut first, mut next, mut step) = (0, 0, 0);
    while first < buckets.len() {
        // Steps without lines are passed over.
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

/// Merges the states of windows that move on, with a constant number of merges for each bucket and step.
///
/// The buckets of a window lie on both sides of a border. Those before it are merged from the border backwards, once for
/// all places where a window may begin; those behind it are added as the window's end moves on. When its beginning
/// passes the border, a new one is drawn at its end.
struct Sliding<'b> {
    buckets: &'b [Bucket],
    border: usize,
    /// The first is the bucket before the border, the next that one and its neighbour, and so on.
    before: Vec<State>,
    behind: Option<State>,
    end: usize,
}

impl<'b> Sliding<'b> {
    fn new(buckets: &'b [Bucket]) -> Self {
        Self { buckets, border: 0, before: Vec::new(), behind: None, end: 0 }
    }

    /// The merged states from one place up to another; neither may go back from call to call.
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

/// What a function makes of the lines of a window.
struct Finish {
    op: RangeOp,
    /// The range's length.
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

    /// The quantile between the two nearest values, in proportion.
    fn quantile(&self, buckets: &[Bucket]) -> f64 {
        let mut values = Vec::new();
        for bucket in buckets {
            if let State::Values(more) = &bucket.state {
                values.extend_from_slice(more);
            }
        }
        tricord_promql::value::quantile(self.param.unwrap_or(f64::NAN), &mut values)
    }

    /// How fast a counter grows, over its resets.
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
        // Loki means to extrapolate to the whole range as Prometheus does, but takes nanoseconds for milliseconds there:
        // a millionth of the right share is left. Equal answers matter more than that millionth.
        let share = if spanned > 0.0 { self.seconds / spanned / 1e6 } else { 0.0 };
        increase * (1.0 + share) / self.seconds
    }
}
