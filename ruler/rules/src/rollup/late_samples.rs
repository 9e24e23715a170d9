//! Accounts for the samples that arrive after their period has run.
//!
//! An [`InputLedger`] has the number of input samples of each recent period. If a number grows, the period is
//! computed again as a new revision. The current period then also yields the difference between the revisions,
//! which [`IncrementBalance`] computes.
//!
//! More samples never lower the total increase of a counter, so a negative difference has one of two causes. If
//! samples moved an increase to a period whose revision missed them, the next revision has the matching positive
//! difference. If samples were deleted, none follows. A negative difference is therefore carried forward as a
//! remainder that offsets only later differences, and never the increase of a new period.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use tricord_model::time_units::DAY_MS;
use tricord_model::{CounterResetHint, FloatHistogram, Labels, SampleValue, Seq, ShardId};
use tricord_series::histogram::{add, compact, detect_reset, subtract};

/// Maximum number of earlier periods in a ledger.
const MAX_LATE_PERIODS: i64 = 360;
/// Maximum age of a period in a ledger. The results of periods are stored for twice as long.
const MAX_LATENESS_MS: i64 = DAY_MS / 2;
/// How often all periods of a ledger are counted again before the newest of them leaves it.
const AUDITS_PER_LEDGER: usize = 6;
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
    /// The revision of each period that the output includes. The periods before an edit of the rule have none.
    pub revisions: Vec<u32>,
    /// The age of the newest period that may have lost samples to a delete or to retention.
    pub deletion_age: Option<usize>,
    /// The WAL positions up to which the tenant was checked for samples that are older than the ledger.
    #[serde(default)]
    pub positions: BTreeMap<ShardId, Seq>,
}

impl InputLedger {
    /// Returns for how many periods of `length_ms` late samples are still counted.
    #[must_use]
    pub fn max_age(length_ms: i64) -> usize {
        (MAX_LATENESS_MS / length_ms.max(1)).min(MAX_LATE_PERIODS) as usize
    }

    /// Returns whether `period` must count all periods of the ledger, to find old samples that no recent ones lead to.
    #[must_use]
    pub fn is_audit_due(period: &Range<i64>) -> bool {
        let length_ms = (period.end - period.start).max(1);
        let spacing = (Self::max_age(length_ms) / AUDITS_PER_LEDGER).max(1) as i64;
        period.end / length_ms % spacing == 0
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

        let new_age = counts.iter().zip(&next.sample_counts).position(|(current, known)| current < known);
        let known_age = self.deletion_age.map(|age| age + 1).filter(|age| *age <= max_age);
        next.deletion_age = new_age.into_iter().chain(known_age).min();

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
    /// The sums of the latest revisions.
    pub revised: Increments,
    /// The sums of the revisions that they replace.
    pub counted: Increments,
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

    /// Moves the differences to `increments`. A negative one would look like a counter reset, so it stays in the
    /// balance as the remainder.
    pub fn settle(&mut self, increments: &mut Increments) {
        self.revised.retain(|labels, revised| {
            let difference = match self.counted.get(labels) {
                Some(counted) => increase_from(counted, revised),
                None => Some(revised.clone()),
            };
            let Some(difference) = difference else { return true };

            // The existing increment is added last, so that it wins if the types are incompatible.
            if let Some(own) = increments.insert(labels.clone(), difference) {
                accumulate(increments, labels, &own);
            }
            self.counted.remove(labels);
            false
        });
    }
}

/// Returns `new` minus `old`, or `None` if that is negative or the values are incompatible.
pub(super) fn increase_from(old: &SampleValue, new: &SampleValue) -> Option<SampleValue> {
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
pub(super) fn accumulate(sums: &mut Increments, labels: &Labels, value: &SampleValue) {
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
