//! Accounts for the samples that arrive after their period has run.
//!
//! An [`InputLedger`] has the number of input samples of each recent period. If a number grows, the period is
//! computed again as a new revision. The current period then also yields the difference between the revisions,
//! which [`IncrementBalance`] computes.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use tricord_model::time_units::DAY_MS;
use tricord_model::{CounterResetHint, FloatHistogram, Labels, STALE_NAN, Sample, SampleValue, is_stale};
use tricord_series::histogram::{add, compact, detect_reset, subtract};

/// Maximum number of earlier periods in a ledger.
const MAX_LATE_PERIODS: i64 = 360;
/// Maximum age of a period in a ledger. The results of periods are stored for twice as long.
const MAX_LATENESS_MS: i64 = DAY_MS / 2;
/// A correction that is negative by at most this fraction of the counted increase is a rounding error.
const ROUNDING_TOLERANCE: f64 = 1e-9;

/// The input of a period and of the periods before it. The lists start with the newest period, so an index is
/// an age in periods. The serde names are a stored format.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct InputLedger {
    /// The [`fingerprint`](super::RollupAggregator::fingerprint) of the rule that ran the periods.
    pub fingerprint: u64,
    /// The number of samples that each period had before its latest revision was computed.
    pub sample_counts: Vec<u64>,
    /// The revision of each period that the output includes.
    pub revisions: Vec<u32>,
}

impl InputLedger {
    /// Returns for how many periods of `length_ms` late samples are still counted.
    #[must_use]
    pub fn max_age(length_ms: i64) -> usize {
        (MAX_LATENESS_MS / length_ms.max(1)).min(MAX_LATE_PERIODS) as usize
    }

    /// Returns the age of the oldest period that has gained samples, or 0 if none has. `counts` and the age are
    /// relative to the period after this ledger.
    #[must_use]
    pub fn oldest_late_age(&self, counts: &[u64]) -> usize {
        let mut pairs = counts.iter().skip(1).zip(&self.sample_counts);
        pairs.rposition(|(current, known)| current > known).map_or(0, |index| index + 1)
    }

    /// Returns the ledger of the next period. `counts` starts with that period and may omit the oldest ones.
    #[must_use]
    pub fn advance(&self, counts: &[u64], max_age: usize) -> Self {
        let mut next = self.clone();
        next.sample_counts.insert(0, 0);
        next.sample_counts.truncate(max_age + 1);
        next.revisions.insert(0, 0);
        next.revisions.truncate(max_age + 1);

        for (known, current) in next.sample_counts.iter_mut().zip(counts) {
            *known = *current;
        }

        // Every later period is revised too, because it may have counted the increase over the gap.
        let late_age = self.oldest_late_age(counts);
        if late_age > 0 {
            next.revisions.iter_mut().take(late_age + 1).for_each(|revision| *revision += 1);
        }
        next
    }
}

/// The increments of one period, by output series.
pub type Increments = BTreeMap<Labels, SampleValue>;

/// The difference between the increments that some periods should have yielded and those that they did yield.
#[derive(Debug, Default)]
pub struct IncrementBalance {
    revised: Increments,
    counted: Increments,
}

impl IncrementBalance {
    /// Adds a period. A series that is missing from `revised` keeps its counted increment.
    pub fn add_period(&mut self, revised: Increments, counted: &Increments) {
        for (labels, value) in revised {
            match counted.get(&labels) {
                Some(old) if *old == value => continue,
                Some(old) => accumulate(&mut self.counted, &labels, old),
                None => {}
            }
            accumulate(&mut self.revised, &labels, &value);
        }
    }

    /// Returns the increments that the totals lack. A negative one would look like a counter reset, so a stale
    /// marker replaces it. The marker is stored with the period, and [`take_uncorrected_series`] finds it on
    /// every attempt.
    #[must_use]
    pub fn finish(self) -> Increments {
        let Self { mut revised, counted } = self;
        for (labels, value) in &mut revised {
            if let Some(old) = counted.get(labels) {
                *value = increase_from(old, value).unwrap_or(SampleValue::Float(STALE_NAN));
            }
        }
        revised
    }
}

/// Removes the markers of [`IncrementBalance::finish`] from a period's increments, and returns their series.
#[must_use]
pub fn take_uncorrected_series(increments: &mut Vec<(Labels, Sample)>) -> Vec<Labels> {
    increments.extract_if(.., |(_, sample)| is_uncorrected(sample)).map(|(labels, _)| labels).collect()
}

pub(super) fn is_uncorrected(increment: &Sample) -> bool {
    matches!(increment.value, SampleValue::Float(value) if is_stale(value))
}

/// Returns `new` minus `old`, or `None` if that is negative or the values are incompatible.
fn increase_from(old: &SampleValue, new: &SampleValue) -> Option<SampleValue> {
    match (old, new) {
        (SampleValue::Float(old), SampleValue::Float(new)) => {
            let difference = *new - *old;
            let is_increase = difference >= -old.abs() * ROUNDING_TOLERANCE;
            is_increase.then_some(SampleValue::Float(difference.max(0.0)))
        }
        (SampleValue::Histogram(old), SampleValue::Histogram(new)) if !detect_reset(new, old) => {
            let mut difference = FloatHistogram::clone(new);
            let is_compatible = subtract(&mut difference, old).is_ok();
            difference.counter_reset_hint = CounterResetHint::Unknown;
            compact(&mut difference);
            is_compatible.then(|| SampleValue::Histogram(Arc::new(difference)))
        }
        _ => None,
    }
}

/// Adds `value` to the sum of a series. As in storage, an incompatible value starts a new sum.
fn accumulate(sums: &mut Increments, labels: &Labels, value: &SampleValue) {
    let is_added = match (sums.get_mut(labels), value) {
        (Some(SampleValue::Float(sum)), SampleValue::Float(value)) => {
            *sum += *value;
            true
        }
        (Some(SampleValue::Histogram(sum)), SampleValue::Histogram(value)) => {
            add(Arc::make_mut(sum), value).is_ok()
        }
        _ => false,
    };

    if !is_added {
        sums.insert(labels.clone(), value.clone());
    }
}
