//! Statistical tests. Each returns a **surprise**: the negative decimal logarithm of the probability of a
//! result at least this extreme if nothing had changed. A surprise of 3 means a chance of one in a thousand.

use std::collections::BTreeMap;
use std::f64::consts::LN_10;

/// The surprise of four standard deviations.
pub const SIGNIFICANT_SURPRISE: f64 = 3.5;
/// The absence of hits means something only if at least this many were expected.
pub(crate) const MIN_EXPECTED_HITS: f64 = 3.0;
/// A figure has become worse if it has risen by this factor. A share of failures must also have risen by this difference.
pub const MIN_FACTOR: f64 = 1.5;
/// See [`MIN_FACTOR`].
pub const MIN_SHARE_INCREASE: f64 = 0.005;

/// A number of hits among a number of trials.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Proportion {
    pub(crate) hits: f64,
    pub(crate) total: f64,
}

impl Proportion {
    pub(crate) fn new(hits: usize, total: usize) -> Self {
        Self { hits: hits as f64, total: total as f64 }
    }

    /// Adds trials that are all hits or all misses.
    pub(crate) fn add(&mut self, trials: f64, is_hit: bool) {
        self.total += trials;
        self.hits += if is_hit { trials } else { 0.0 };
    }

    /// Returns the share of hits, or 0 if there are no trials.
    pub(crate) fn share(self) -> f64 {
        if self.total > 0.0 { self.hits / self.total } else { 0.0 }
    }

    /// Returns the share after adding one hit, so that a short baseline without hits does not make a hit
    /// impossible.
    pub(crate) fn smoothed_share(self) -> f64 {
        (self.hits + 1.0) / (self.total + 1.0)
    }
}

impl std::iter::Sum for Proportion {
    fn sum<I: Iterator<Item = Self>>(parts: I) -> Self {
        parts.fold(Self::default(), |sum, part| Self {
            hits: sum.hits + part.hits,
            total: sum.total + part.total,
        })
    }
}

/// Returns the smallest value that `share` of the values do not exceed. NaN values are ignored.
pub fn quantile(values: impl Iterator<Item = f64>, share: f64) -> Option<f64> {
    let mut values: Vec<f64> = values.filter(|value| !value.is_nan()).collect();
    let rank = ((values.len() as f64 * share).ceil() as usize).clamp(1, values.len().max(1));
    (!values.is_empty()).then(|| *values.select_nth_unstable_by(rank - 1, f64::total_cmp).1)
}

/// Returns the bucket that has a quantile, given the count of each bucket.
pub(crate) fn bucket_quantile(buckets: &BTreeMap<u16, f64>, share: f64) -> Option<u16> {
    let mut remaining = buckets.values().sum::<f64>() * share;
    let reached = buckets.iter().find(|(_, count)| {
        remaining -= **count;
        remaining <= 0.0
    });
    reached.or(buckets.last_key_value()).map(|(bucket, _)| *bucket)
}

/// The center and the spread of some values, which a minority of outliers does not affect.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RobustLevel {
    pub(crate) median: f64,
    /// The median absolute deviation, scaled to match the standard deviation of a normal distribution. It is at
    /// least 5% of the median.
    pub(crate) deviation: f64,
}

impl RobustLevel {
    pub(crate) fn new(values: impl Iterator<Item = f64> + Clone) -> Option<Self> {
        let median = quantile(values.clone(), 0.5)?;
        let deviation = 1.48 * quantile(values.map(|value| (value - median).abs()), 0.5)?;
        Some(Self { median, deviation: deviation.max(0.05 * median.abs()) })
    }
}

/// Returns the surprise of `observed` having a higher share than `baseline`, by the likelihood ratio of the G-test.
pub(crate) fn g_test_surprise(observed: Proportion, baseline: Proportion) -> f64 {
    if observed.share() <= baseline.share() || baseline.total == 0.0 {
        return 0.0;
    }

    let pooled = [observed, baseline].into_iter().sum::<Proportion>().share();
    let misses = Proportion { hits: baseline.total - baseline.hits, ..baseline };
    binomial_surprise(observed, pooled) + binomial_surprise(misses, 1.0 - pooled)
}

/// Returns the surprise of at least `observed.hits` hits if each trial hits with `probability`. This is the
/// Chernoff bound, so it slightly understates the surprise.
pub(crate) fn binomial_surprise(observed: Proportion, probability: f64) -> f64 {
    let share = observed.share().min(1.0);
    if share <= probability {
        return 0.0;
    }
    let misses = if share < 1.0 { (1.0 - share) * ((1.0 - share) / (1.0 - probability)).ln() } else { 0.0 };
    observed.total * (share * (share / probability).ln() + misses) / LN_10
}

/// Returns the surprise of at least `count` events if `expected` are expected.
pub fn poisson_surprise(count: f64, expected: f64) -> f64 {
    if count <= expected { 0.0 } else { (count * (count / expected).ln() - count + expected) / LN_10 }
}

/// Returns the surprise of `observed` having a higher share than `baseline`, by Fisher's exact test. The
/// cost grows with the number of hits, so this is meant for samples.
pub(crate) fn fisher_surprise(observed: Proportion, baseline: Proportion) -> f64 {
    if observed.share() <= baseline.share() || baseline.total == 0.0 {
        return 0.0;
    }
    let all_hits = observed.hits + baseline.hits;
    let ln_probability = |hits: f64| {
        ln_choose(observed.total, hits) + ln_choose(baseline.total, all_hits - hits)
            - ln_choose(observed.total + baseline.total, all_hits)
    };
    // Sum relative to the first and largest term, because the probabilities themselves can underflow.
    let ln_first = ln_probability(observed.hits);
    let outcomes = observed.hits as u64..=all_hits.min(observed.total) as u64;
    let relative_sum: f64 = outcomes.map(|hits| (ln_probability(hits as f64) - ln_first).exp()).sum();
    -(ln_first + relative_sum.ln()) / LN_10
}

/// Returns the natural logarithm of the binomial coefficient.
fn ln_choose(n: f64, k: f64) -> f64 {
    (0..k.min(n - k) as u64).map(|index| ((n - index as f64) / (index + 1) as f64).ln()).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(surprise: f64, probability: f64) {
        assert!(
            (surprise + probability.log10()).abs() < 1e-9,
            "{surprise} is not the surprise of {probability}"
        );
    }

    #[test]
    fn fisher_test_matches_counted_outcomes() {
        // Of the 70 ways to choose 4 of 8 trials, 1 has all four hits and 16 have three.
        check(fisher_surprise(Proportion::new(4, 4), Proportion::new(0, 4)), 1.0 / 70.0);
        check(fisher_surprise(Proportion::new(3, 4), Proportion::new(1, 4)), 17.0 / 70.0);
        check(fisher_surprise(Proportion::new(1, 4), Proportion::new(3, 4)), 1.0);
        assert!(fisher_surprise(Proportion::new(3000, 3000), Proportion::new(0, 6000)).is_finite());
    }

    #[test]
    fn g_test_is_the_ratio_of_the_likelihoods() {
        // With one share for all trials, each of the eight outcomes has a probability of a half.
        check(g_test_surprise(Proportion::new(4, 4), Proportion::new(0, 4)), 1.0 / 256.0);
        check(g_test_surprise(Proportion::new(1, 4), Proportion::new(3, 4)), 1.0);
    }

    #[test]
    fn binomial_bound_is_exact_if_every_trial_hits() {
        check(binomial_surprise(Proportion::new(3, 3), 0.1), 0.001);
        check(binomial_surprise(Proportion::new(1, 10), 0.1), 1.0);
        check(binomial_surprise(Proportion::new(0, 0), 0.1), 1.0);
    }
}
