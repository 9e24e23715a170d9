//! Converts increments (OTLP delta temporality) to cumulative totals.
//!
//! Increments can arrive in any order. An increment that ends after the latest total produces a new total at
//! its own timestamp. A late increment is also added, and the updated total is written one millisecond after
//! the latest total.
//!
//! Senders report nothing between events, and a range with a single sample has no increase. The first total, and one
//! that follows a silence, is therefore preceded by a *baseline*: a sample with the total before the increment.

mod resolution;

use std::mem::discriminant;
use std::sync::{Arc, LazyLock};

use tricord_model::{CounterResetHint, FloatHistogram, Sample, SampleValue, is_stale};
use tricord_series::histogram::checked_sum;

use super::column_view::histogram_bytes;
use super::intervals::{CountedIntervals, DeltaInterval, IntervalStatus};

/// Number of samples that repeat the old total when an idle series resumes. Together with the new sample,
/// they fill a range of four periods, the minimum of Grafana's `$__rate_interval`. The rate then equals that
/// of a series without a gap.
const IDLE_PADDING_SAMPLES: u64 = 3;
/// Two samples this far apart still share a range of five minutes for several rule evaluations.
const MAX_BASELINE_AGE_MS: u64 = 120_000;
/// The time between a baseline and its increment, if the increment's start is unknown or too old.
const DEFAULT_BASELINE_AGE_MS: i64 = 15_000;
/// A shorter interval is the duration of an event, not the time between exports.
const MIN_EXPORT_INTERVAL_MS: u64 = 1000;
/// Approximate memory used by the intervals of one total.
const INTERVALS_BYTES: usize = 300;

/// The intervals of all totals that count periods instead of increments.
static NO_INTERVALS: LazyLock<Arc<CountedIntervals>> = LazyLock::new(Arc::default);

/// The running total of a delta series.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct DeltaState {
    /// Start timestamp of the total, in milliseconds.
    pub(crate) start_ms: i64,
    /// Timestamp of the latest sample, in milliseconds.
    pub(crate) end_ms: i64,
    /// The sum of all increments so far.
    pub(crate) total: SampleValue,
    /// The intervals that the total includes.
    pub(crate) counted: Arc<CountedIntervals>,
}

/// The outcome of adding an increment.
#[derive(Debug, PartialEq)]
pub(crate) enum DeltaOutcome {
    /// The increment produced this new total, which must be stored.
    Total(Sample),
    /// The increment was added to the total, but no sample reflects it yet.
    Late,
    /// The increment was already counted.
    Duplicate,
    /// The increment was rejected for this reason.
    Rejected(&'static str),
}

/// Adds an increment to the running total, or starts a total if `state` is `None`.
pub(crate) fn add_increment(state: &mut Option<DeltaState>, increment: &Sample) -> DeltaOutcome {
    let Sample { t_ms, start_ms, value } = increment;
    let value = &resolution::normalize(value);
    let Some(previous) = state else {
        if !is_stale_marker(value) {
            let counted = Arc::new(CountedIntervals::default());
            let new = DeltaState { start_ms: *start_ms, end_ms: *t_ms, total: value.clone(), counted };
            Arc::make_mut(&mut state.insert(new).counted).insert(increment);
        }
        return DeltaOutcome::Total(Sample { value: value.clone(), ..*increment });
    };

    let is_late = *t_ms <= previous.end_ms;
    if is_stale_marker(value) {
        // A stale marker adds nothing to the total, and a late one is ignored.
        if is_late {
            return DeltaOutcome::Duplicate;
        }
        previous.end_ms = *t_ms;
        return DeltaOutcome::Total(Sample {
            t_ms: *t_ms,
            start_ms: previous.start_ms,
            value: value.clone(),
        });
    }

    match previous.counted.status(increment) {
        IntervalStatus::New => {}
        IntervalStatus::Counted => return DeltaOutcome::Duplicate,
        IntervalStatus::Ambiguous(reason) => return DeltaOutcome::Rejected(reason),
    }

    let age_ms = t_ms.saturating_sub(previous.start_ms);
    match sum_values(&previous.total, value) {
        Some(sum) if is_late || !resolution::should_restart(&sum, &increment.value, age_ms) => {
            previous.total = resolution::limit_buckets(sum, value);
        }
        None if is_late => {
            return DeltaOutcome::Rejected(
                "increment is late and its value type differs from the running total",
            );
        }
        // A finer layout, too many buckets or a change of value type starts a new total.
        _ => (previous.start_ms, previous.total) = (previous.end_ms.max(*start_ms), value.clone()),
    }

    Arc::make_mut(&mut previous.counted).insert(increment);
    if is_late {
        return DeltaOutcome::Late;
    }
    previous.end_ms = *t_ms;
    DeltaOutcome::Total(previous.sample())
}

/// Adds a count that was collected during the `period_ms` before `now_ms`. Returns the new state, and
/// appends the samples to store to `samples`.
///
/// A new total starts with a zero sample at the start of the period, so that its first value counts as an
/// increase. A total that was idle first repeats its old value, because a range with a single sample has no
/// increase.
pub(crate) fn add_period_count(
    previous: Option<DeltaState>,
    increment: &SampleValue,
    now_ms: i64,
    period_ms: u64,
    samples: &mut Vec<Sample>,
) -> DeltaState {
    let earliest_ms = previous.as_ref().map_or(i64::MIN, |previous| previous.end_ms.saturating_add(1));
    let end_ms = now_ms.max(earliest_ms);
    if let Some(previous) = previous
        && let Some(total) = sum_values(&previous.total, increment)
    {
        let padding_sample = |t_ms| Sample { t_ms, ..previous.sample() };
        samples.extend(padding_timestamps(previous.end_ms, now_ms, period_ms).map(padding_sample));
        let state = DeltaState { end_ms, total, ..previous };
        samples.push(state.sample());
        return state;
    }

    let start_ms = now_ms.saturating_sub_unsigned(period_ms).max(earliest_ms);
    let counted = Arc::clone(&*NO_INTERVALS);
    let state = DeltaState { start_ms, end_ms, total: increment.clone(), counted };
    if start_ms < end_ms {
        samples.push(Sample { t_ms: start_ms, start_ms, value: zero_like(increment) });
    }
    samples.push(state.sample());
    state
}

/// Returns the end times of the most recent periods without a sample, given the timestamp of the last sample.
fn padding_timestamps(last_ms: i64, now_ms: i64, period_ms: u64) -> impl Iterator<Item = i64> {
    let periods_ago =
        move |periods: u64| now_ms.saturating_sub_unsigned(period_ms.max(1).saturating_mul(periods));
    // Require a full period after the last sample, because period lengths are never exact.
    (1..=IDLE_PADDING_SAMPLES)
        .rev()
        .filter(move |periods| periods_ago(periods + 1) >= last_ms)
        .map(periods_ago)
}

/// Returns the baseline to store if `increment` produces a new total, or `None` if it needs none.
///
/// The result depends only on the times of increments, so that the series of a classic histogram stay consistent.
pub(crate) fn baseline(previous: Option<&DeltaState>, increment: &Sample) -> Option<Sample> {
    let Sample { t_ms, start_ms, value } = increment;
    if is_stale_marker(value) || previous.is_some_and(|previous| !previous.was_silent_before(increment)) {
        return None;
    }

    let has_recent_start = (1..*t_ms).contains(start_ms) && t_ms.abs_diff(*start_ms) <= MAX_BASELINE_AGE_MS;
    let t_ms = if has_recent_start { *start_ms } else { t_ms.saturating_sub(DEFAULT_BASELINE_AGE_MS) };
    Some(match previous.filter(|previous| discriminant(&previous.total) == discriminant(value)) {
        Some(previous) => Sample { t_ms, ..previous.sample() },
        None => Sample { t_ms, start_ms: *start_ms, value: zero_like(&resolution::normalize(value)) },
    })
}

/// Returns a zero of the same type and bucket layout as `value`.
fn zero_like(value: &SampleValue) -> SampleValue {
    match value {
        SampleValue::Float(_) => SampleValue::Float(0.0),
        SampleValue::Histogram(histogram) => SampleValue::Histogram(Arc::new(FloatHistogram {
            schema: histogram.schema,
            zero_threshold: histogram.zero_threshold,
            custom_values: histogram.custom_values.clone(),
            ..FloatHistogram::default()
        })),
    }
}

impl DeltaState {
    /// Creates the state that has the sample `total` as its latest sample.
    pub(crate) fn new(total: Sample, counted: CountedIntervals) -> Self {
        let counted = if counted == **NO_INTERVALS { Arc::clone(&*NO_INTERVALS) } else { Arc::new(counted) };
        Self { start_ms: total.start_ms, end_ms: total.t_ms, total: total.value, counted }
    }

    /// Returns the estimated memory usage of the histogram and the intervals.
    pub(super) fn heap_bytes(&self) -> usize {
        let intervals_bytes = if Arc::ptr_eq(&self.counted, &NO_INTERVALS) { 0 } else { INTERVALS_BYTES };
        match &self.total {
            SampleValue::Float(_) => intervals_bytes,
            SampleValue::Histogram(histogram) => intervals_bytes + histogram_bytes(histogram),
        }
    }

    /// Returns whether the series has missed a report before `increment`, or reports only on rare events.
    fn was_silent_before(&self, increment: &Sample) -> bool {
        if increment.t_ms <= self.end_ms {
            return false;
        }

        let silence_ms = increment.t_ms.abs_diff(self.end_ms);
        let length_ms = DeltaInterval::from_increment(increment).length_ms();
        if silence_ms <= MAX_BASELINE_AGE_MS {
            return length_ms >= MIN_EXPORT_INTERVAL_MS && silence_ms / 3 >= length_ms / 2;
        }

        // A sender with a long export interval covers all time with intervals of one length.
        let tolerance_ms = length_ms / 10;
        let has_same_length = self
            .counted
            .latest()
            .is_some_and(|latest| latest.length_ms().abs_diff(length_ms) <= tolerance_ms);
        !has_same_length || silence_ms.saturating_sub(length_ms) > tolerance_ms
    }

    fn sample(&self) -> Sample {
        Sample { t_ms: self.end_ms, start_ms: self.start_ms, value: self.total.clone() }
    }

    /// Returns a sample with the current total, including late increments. Stored samples cannot be
    /// overwritten, so the new sample's timestamp is one millisecond after the latest sample.
    pub(crate) fn reemit_total(&mut self) -> Sample {
        self.end_ms = self.end_ms.saturating_add(1);
        self.sample()
    }
}

/// Computes the state after a WAL entry. Returns `None` if the series has had only stale markers.
pub(super) fn state_after_entry(
    previous: Option<DeltaState>,
    totals: &[Sample],
    increments: &[Sample],
) -> Option<DeltaState> {
    let end_ms = totals.last()?.t_ms;
    let Some(last) = totals.iter().rev().find(|total| !is_stale_marker(&total.value)) else {
        return previous.map(|previous| DeltaState { end_ms, ..previous });
    };

    let mut counted = previous.map_or_else(|| Arc::clone(&*NO_INTERVALS), |previous| previous.counted);
    for increment in increments.iter().filter(|increment| !is_stale_marker(&increment.value)) {
        Arc::make_mut(&mut counted).insert(increment);
    }
    Some(DeltaState { start_ms: last.start_ms, end_ms, total: last.value.clone(), counted })
}

fn is_stale_marker(value: &SampleValue) -> bool {
    matches!(value, SampleValue::Float(v) if is_stale(*v))
}

/// Adds two values, or returns `None` if they are incompatible. A sum of histograms has the coarser bucket
/// layout.
pub(crate) fn sum_values(total: &SampleValue, increment: &SampleValue) -> Option<SampleValue> {
    match (total, increment) {
        (SampleValue::Float(total), SampleValue::Float(increment)) => {
            Some(SampleValue::Float(total + increment))
        }
        (SampleValue::Histogram(total), SampleValue::Histogram(increment)) => {
            let mut sum = checked_sum(total, increment)?;
            sum.counter_reset_hint = CounterResetHint::Unknown;
            Some(SampleValue::Histogram(Arc::new(sum)))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests;
