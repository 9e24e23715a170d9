//! Ranks attribute values by their share of the selection minus their share of the baseline.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;

use tricord_traceql::value::Value;

use super::Signal;
use super::counts::{AttributeCounts, ValueCounts, is_nearly_unique};
use crate::significance::{Proportion, binomial_surprise};

const MIN_HITS: u64 = 5;
const MIN_SELECTION_SHARE: f64 = 0.05;
/// Significance threshold. If the spans or lines are independent, the probability that a comparison reports a
/// value by chance is at most 1%.
const MIN_SURPRISE: f64 = 2.0;
/// A numeric attribute with more than this many distinct values is also compared by range.
const MAX_UNBUCKETED_VALUES: usize = 16;
/// The numbers that are bucketed. The bounds of their buckets are printed exactly.
const BUCKETED_NUMBERS: Range<f64> = 1e-9..1e15;

/// One value of an attribute, or a range of values.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ValueSet {
    Exact(Value<'static>),
    /// The numbers from 2 to the power of this exponent, up to but excluding the next power of two.
    Bucket(i32),
}

/// Returns the inclusive lower bound and the exclusive upper bound of a [`ValueSet::Bucket`].
pub(super) fn bucket_bounds(exponent: i32) -> (f64, f64) {
    (2f64.powi(exponent), 2f64.powi(exponent + 1))
}

impl fmt::Display for ValueSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Exact(value) => f.write_str(&value.to_unquoted_string()),
            Self::Bucket(exponent) => {
                let (lower, upper) = bucket_bounds(*exponent);
                write!(f, "[{lower}, {upper})")
            }
        }
    }
}

/// A value that is significantly more frequent in the selection.
#[derive(Debug)]
pub(super) struct Candidate {
    pub(super) attribute: String,
    pub(super) value: ValueSet,
    pub(super) selection_count: u64,
    pub(super) baseline_count: u64,
    pub(super) score: f64,
}

impl Candidate {
    pub(super) fn has_same_counts(&self, other: &Self) -> bool {
        (self.selection_count, self.baseline_count) == (other.selection_count, other.baseline_count)
    }
}

/// Returns the significant values, best first. Values with equal counts are adjacent.
pub(super) fn rank(
    selection: &AttributeCounts,
    baseline: &AttributeCounts,
    signal: Signal,
) -> Vec<Candidate> {
    if baseline.total == 0 {
        return Vec::new();
    }
    let no_values = ValueCounts::new();
    let mut attributes = Vec::new();
    let mut tested_values = 0;
    for (name, values) in selection.attributes.iter().filter(|(name, _)| !baseline.uncounted.contains(*name))
    {
        let baseline_values = baseline.attributes.get(name).unwrap_or(&no_values);
        let (mut exact, mut buckets) = (Vec::new(), Vec::new());
        if !is_nearly_unique(values.len(), values.values().sum()) {
            tested_values += values.len();
            for (value, &hits) in values.iter().filter(|(_, hits)| **hits >= MIN_HITS) {
                exact.push((
                    ValueSet::Exact(value.clone()),
                    hits,
                    baseline_values.get(value).copied().unwrap_or(0),
                ));
            }
        }
        if values.len() > MAX_UNBUCKETED_VALUES
            && let Some(selected) = count_buckets(values, signal)
            && let Some(others) = count_buckets(baseline_values, signal)
        {
            tested_values += selected.len();
            for (exponent, hits) in selected {
                buckets.push((ValueSet::Bucket(exponent), hits, others.get(&exponent).copied().unwrap_or(0)));
            }
        }
        attributes.push((name, [exact, buckets]));
    }
    // Bonferroni correction.
    let min_surprise = MIN_SURPRISE + (tested_values as f64).log10();
    let mut candidates = Vec::new();
    for (name, alternatives) in attributes {
        let evaluate = |(value, selection_count, baseline_count): (ValueSet, u64, u64)| {
            let selected = Proportion { hits: selection_count as f64, total: selection.total as f64 };
            let others = Proportion { hits: baseline_count as f64, total: baseline.total as f64 };
            let score = selected.share() - others.share();
            let is_reported = selection_count >= MIN_HITS
                && selected.share() >= MIN_SELECTION_SHARE
                && score > 0.0
                && difference_surprise(selected, others) >= min_surprise;
            is_reported.then(|| Candidate {
                attribute: name.clone(),
                value,
                selection_count,
                baseline_count,
                score,
            })
        };
        let [exact, buckets] =
            alternatives.map(|values| values.into_iter().filter_map(evaluate).collect::<Vec<_>>());
        // Exact values and buckets describe the same difference, so keep only the list with the higher top
        // score.
        candidates.extend(if best_score(&buckets) > best_score(&exact) { buckets } else { exact });
    }
    // The sort is stable, so ties stay ordered by attribute and value.
    candidates.sort_by(|a, b| b.score.total_cmp(&a.score).then(b.selection_count.cmp(&a.selection_count)));
    candidates
}

fn best_score(candidates: &[Candidate]) -> f64 {
    candidates.iter().map(|candidate| candidate.score).fold(0.0, f64::max)
}

/// Returns the surprise of `selected` having a higher share than `others`, by the G-test. Unlike Fisher's
/// test, its cost does not depend on the counts.
fn difference_surprise(selected: Proportion, others: Proportion) -> f64 {
    let pooled_share = (selected.hits + others.hits) / (selected.total + others.total);
    let misses = Proportion { hits: others.total - others.hits, total: others.total };
    binomial_surprise(selected, pooled_share) + binomial_surprise(misses, 1.0 - pooled_share)
}

/// Returns the counts by bucket exponent, or `None` if a value is not a number.
fn count_buckets(values: &ValueCounts, signal: Signal) -> Option<BTreeMap<i32, u64>> {
    let mut buckets = BTreeMap::new();
    for (value, count) in values {
        let number: f64 = match value {
            // LogQL converts labels to compare them with numbers. TraceQL does not convert strings.
            Value::Text(text) if signal == Signal::Logs => text.parse().ok()?,
            _ => value.number()?,
        };
        if BUCKETED_NUMBERS.contains(&number) {
            // Read the exponent field, because `log2` rounds up just below a power of two.
            let exponent = (number.to_bits() >> 52) as i32 - 1023;
            *buckets.entry(exponent).or_default() += *count;
        }
    }
    Some(buckets)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the counts of one attribute that has the given value on each span.
    fn count(values: impl IntoIterator<Item = i64>) -> AttributeCounts {
        let mut counts = AttributeCounts::default();
        for value in values {
            counts.total += 1;
            counts.add("a".to_owned(), Value::Int(value), 1);
        }
        counts
    }

    fn repeat(runs: &[(i64, usize)]) -> AttributeCounts {
        count(runs.iter().flat_map(|(value, times)| std::iter::repeat_n(*value, *times)))
    }

    fn check(selection: AttributeCounts, baseline: AttributeCounts, expected: &[&str]) {
        let ranked = rank(&selection, &baseline, Signal::Traces);
        assert_eq!(ranked.iter().map(|candidate| candidate.value.to_string()).collect::<Vec<_>>(), expected);
    }

    #[test]
    fn ranks_by_difference_of_shares() {
        check(repeat(&[(1, 600), (2, 400)]), repeat(&[(1, 400), (3, 600)]), &["2", "1"]);
    }

    #[test]
    fn requires_five_hits_and_five_percent() {
        check(repeat(&[(1, 4)]), repeat(&[(0, 10_000)]), &[]);
        check(repeat(&[(1, 5)]), repeat(&[(0, 10_000)]), &["1"]);
        check(repeat(&[(1, 49), (0, 951)]), repeat(&[(0, 10_000)]), &[]);
        check(repeat(&[(1, 50), (0, 950)]), repeat(&[(0, 10_000)]), &["1"]);
    }

    #[test]
    fn small_or_missing_baseline_is_not_significant() {
        check(repeat(&[(1, 500), (0, 500)]), repeat(&[(0, 3)]), &[]);
        check(repeat(&[(1, 500)]), repeat(&[]), &[]);
        let uncounted =
            AttributeCounts { total: 500, uncounted: ["a".to_owned()].into(), ..Default::default() };
        check(repeat(&[(1, 500)]), uncounted, &[]);
    }

    #[test]
    fn more_values_require_more_evidence() {
        let baseline = || repeat(&[(-1, 100), (0, 900)]);
        check(repeat(&[(-1, 24), (0, 76)]), baseline(), &["-1"]);
        check(count(std::iter::repeat_n(-1, 24).chain(-77..-1)), baseline(), &[]);
    }

    #[test]
    fn skips_nearly_unique_attributes() {
        check(count(std::iter::repeat_n(-1, 60).chain(-941..-1)), repeat(&[(0, 10_000)]), &[]);
    }

    #[test]
    fn reports_the_better_of_values_and_buckets() {
        check(count(1024..2048), count(1..1024), &["[1024, 2048)"]);
        check(count(std::iter::repeat_n(42, 100).chain(1..100)), count((1..100).cycle().take(990)), &["42"]);
    }
}
