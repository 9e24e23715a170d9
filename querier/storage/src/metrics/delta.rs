//! Converts increments (OTLP delta temporality) to cumulative totals.
//!
//! Increments can arrive in any order. An increment that ends after the latest total produces a new total at
//! its own timestamp. A late increment is also added, and the updated total is written one millisecond after
//! the latest total.

use std::sync::Arc;

use tricord_model::{CounterResetHint, FloatHistogram, Sample, Value, is_stale};
use tricord_promql::histogram::sum_of;

use super::intervals::{Intervals, Known};

/// Number of samples that repeat the old total when an idle series resumes. Together with the new sample,
/// they fill a range of four periods, the minimum of Grafana's `$__rate_interval`. The rate then equals that
/// of a series without a gap.
const RESTED: u64 = 3;

/// The running total of a delta series.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct DeltaState {
    /// Start timestamp of the total, in milliseconds.
    pub(crate) start_ms: i64,
    /// Timestamp of the latest sample, in milliseconds.
    pub(crate) end_ms: i64,
    /// The sum of all increments so far.
    pub(crate) total: Value,
    /// The intervals that the total includes.
    pub(crate) counted: Arc<Intervals>,
}

/// The applied and pending running totals of a delta series.
#[derive(Clone, Debug, Default)]
pub(crate) struct Totals {
    /// The state after the last applied WAL entry.
    applied: Option<DeltaState>,
    /// On the primary, the state after the entries that are validated but not yet applied. It stays valid
    /// across epochs, because truncating the WAL of a shard rebuilds the shard.
    ahead: Option<DeltaState>,
}

/// The outcome of adding an increment.
#[derive(Debug, PartialEq)]
pub(crate) enum Added {
    /// The increment produced this new total, which must be stored.
    Total(Sample),
    /// The increment was added to the total, but no sample reflects it yet.
    Late,
    /// The increment was already counted.
    Duplicate,
    /// The increment was rejected for this reason.
    Refused(&'static str),
}

impl Totals {
    /// Creates the totals from the state stored on disk.
    pub(crate) fn restored(state: DeltaState) -> Self {
        Self { applied: Some(state), ahead: None }
    }

    /// Returns the state to which the next increment is added.
    pub(crate) fn latest(&self) -> Option<DeltaState> {
        self.ahead.as_ref().or(self.applied.as_ref()).cloned()
    }

    /// Records the state that the primary computed during validation.
    pub(crate) fn validated(&mut self, state: DeltaState) {
        self.ahead = Some(state);
    }

    /// Applies a WAL entry and returns the new state. Returns `None` if the entry was already applied or has
    /// no total.
    pub(crate) fn apply(&mut self, totals: &[Sample], increments: &[Sample]) -> Option<&DeltaState> {
        let end_ms = totals.last()?.t_ms;
        if self.applied.as_ref().is_some_and(|known| known.end_ms >= end_ms) {
            return None;
        }
        // Each entry has a later total than the previous one, so an equal timestamp identifies the validated
        // state.
        self.applied = match self.ahead.take_if(|ahead| ahead.end_ms <= end_ms) {
            Some(validated) if validated.end_ms == end_ms => Some(validated),
            _ => after(self.applied.take(), totals, increments),
        };
        self.applied.as_ref()
    }
}

/// Adds an increment to the running total, or starts a total if `state` is `None`.
pub(crate) fn add(state: &mut Option<DeltaState>, increment: &Sample) -> Added {
    let Sample { t_ms, start_ms, value } = increment;
    let Some(before) = state else {
        if !is_marker(value) {
            let counted = Arc::new(Intervals::default());
            let new = DeltaState { start_ms: *start_ms, end_ms: *t_ms, total: value.clone(), counted };
            Arc::make_mut(&mut state.insert(new).counted).insert(increment);
        }
        return Added::Total(increment.clone());
    };
    let is_late = *t_ms <= before.end_ms;
    if is_marker(value) {
        // A stale marker adds nothing to the total, and a late one is ignored.
        if is_late {
            return Added::Duplicate;
        }
        before.end_ms = *t_ms;
        return Added::Total(Sample { t_ms: *t_ms, start_ms: before.start_ms, value: value.clone() });
    }
    match before.counted.find(increment) {
        Known::No => {}
        Known::Counted => return Added::Duplicate,
        Known::Unclear(why) => return Added::Refused(why),
    }
    match sum(&before.total, value) {
        Some(total) => before.total = total,
        None if is_late => return Added::Refused("it is of another kind than the total, and comes late"),
        // A change of value type starts a new total.
        None => (before.start_ms, before.total) = (*start_ms, value.clone()),
    }
    Arc::make_mut(&mut before.counted).insert(increment);
    if is_late {
        return Added::Late;
    }
    before.end_ms = *t_ms;
    Added::Total(before.sample())
}

/// Adds a count that was collected during the `period_ms` before `now_ms`. Returns the new state and the
/// samples to store.
///
/// A new total starts with a zero sample at the start of the period, so that its first value counts as an
/// increase. A total that was idle first repeats its old value, because a range with a single sample has no
/// increase.
pub(crate) fn count(
    before: Option<DeltaState>,
    increment: &Value,
    now_ms: i64,
    over_ms: u64,
) -> (DeltaState, Vec<Sample>) {
    let free_ms = before.as_ref().map_or(i64::MIN, |before| before.end_ms.saturating_add(1));
    let end_ms = now_ms.max(free_ms);
    if let Some(before) = before
        && let Some(total) = sum(&before.total, increment)
    {
        let as_before = |t_ms| Sample { t_ms, ..before.sample() };
        let mut samples: Vec<Sample> = missed(before.end_ms, now_ms, over_ms).map(as_before).collect();
        let state = DeltaState { end_ms, total, ..before };
        samples.push(state.sample());
        return (state, samples);
    }
    let start_ms = now_ms.saturating_sub_unsigned(over_ms).max(free_ms);
    let counted = Arc::new(Intervals::default());
    let state = DeltaState { start_ms, end_ms, total: increment.clone(), counted };
    let begin = Sample { t_ms: start_ms, start_ms, value: nothing(increment) };
    let samples = [begin, state.sample()].into_iter().skip(usize::from(start_ms >= end_ms));
    let samples = samples.collect();
    (state, samples)
}

/// Returns the end times of the most recent periods without a sample, given the timestamp of the last sample.
fn missed(last_ms: i64, now_ms: i64, over_ms: u64) -> impl Iterator<Item = i64> {
    let ago = move |periods: u64| now_ms.saturating_sub_unsigned(over_ms.max(1).saturating_mul(periods));
    // Require a full period after the last sample, because period lengths are never exact.
    (1..=RESTED).rev().filter(move |periods| ago(periods + 1) >= last_ms).map(ago)
}

/// Returns a zero of the same type and bucket layout as `value`.
fn nothing(like: &Value) -> Value {
    match like {
        Value::Float(_) => Value::Float(0.0),
        Value::Histogram(of) => Value::Histogram(Arc::new(FloatHistogram {
            schema: of.schema,
            zero_threshold: of.zero_threshold,
            custom_values: of.custom_values.clone(),
            ..FloatHistogram::default()
        })),
    }
}

impl DeltaState {
    fn sample(&self) -> Sample {
        Sample { t_ms: self.end_ms, start_ms: self.start_ms, value: self.total.clone() }
    }

    /// Returns a sample with the current total, including late increments. Stored samples are immutable, so
    /// it is one millisecond after the latest sample.
    pub(crate) fn again(&mut self) -> Sample {
        self.end_ms = self.end_ms.saturating_add(1);
        self.sample()
    }
}

/// Computes the state after a WAL entry. Returns `None` if the series has had only stale markers.
fn after(before: Option<DeltaState>, totals: &[Sample], increments: &[Sample]) -> Option<DeltaState> {
    let end_ms = totals.last()?.t_ms;
    let Some(last) = totals.iter().rev().find(|total| !is_marker(&total.value)) else {
        return before.map(|before| DeltaState { end_ms, ..before });
    };
    let mut counted = before.map(|before| before.counted).unwrap_or_default();
    let intervals = Arc::make_mut(&mut counted);
    increments.iter().filter(|one| !is_marker(&one.value)).for_each(|one| intervals.insert(one));
    Some(DeltaState { start_ms: last.start_ms, end_ms, total: last.value.clone(), counted })
}

fn is_marker(value: &Value) -> bool {
    matches!(value, Value::Float(v) if is_stale(*v))
}

/// Adds two values, or returns `None` if they are incompatible. A sum of histograms has the coarser bucket
/// layout.
pub(crate) fn sum(total: &Value, increment: &Value) -> Option<Value> {
    match (total, increment) {
        (Value::Float(total), Value::Float(increment)) => Some(Value::Float(total + increment)),
        (Value::Histogram(total), Value::Histogram(increment)) => {
            let mut sum = sum_of(total, increment)?;
            sum.counter_reset_hint = CounterResetHint::Unknown;
            Some(Value::Histogram(Arc::new(sum)))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests;
