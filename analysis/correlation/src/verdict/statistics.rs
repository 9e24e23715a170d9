//! Tests whether a share or a level is worse after a deployment. All inputs have one element per minute.
//!
//! A regression must be large, must last, and must exceed both the control's change and the worst five minutes
//! of the baseline. The last condition protects a service that is always noisy.

use tricord_api::types::verdict::RegressionAssessment;

use crate::significance::{MIN_FACTOR, MIN_SHARE_INCREASE, Proportion, binomial_surprise};

/// The length of the slices of the baseline that show its normal variation.
pub(super) const SLICE_MINUTES: usize = 5;
/// The fewest requests or log lines on each side of a comparison.
pub(super) const MIN_TRIALS: f64 = 20.0;
/// The factor by which a value varies without a cause, beyond sampling noise.
const NORMAL_FACTOR: f64 = 1.25;
const MIN_REGRESSION_SURPRISE: f64 = 3.0;
/// A level is the median of this number of final minutes, which ignores the startup of a process.
const LEVEL_MINUTES: usize = 3;
/// Traffic is lost if it falls below this share of the expected traffic.
const LOST_TRAFFIC_SHARE: f64 = 0.2;
const MIN_REQUESTS_PER_MINUTE: f64 = 10.0;
/// A deployment is a recovery if it lowers the share of failed requests by at least this difference.
const MIN_RECOVERED_SHARE: f64 = 0.2;
/// Without this limit, the end of a total outage would excuse any latency.
const MAX_RECOVERY_FACTOR: f64 = 3.0;

/// The data after and before a deployment, or of the same periods for a control.
#[derive(Clone, Copy)]
pub(super) struct Comparison<T> {
    pub(super) candidate: T,
    pub(super) baseline: T,
}

/// Returns the median of the finite values.
pub(super) fn median(values: impl IntoIterator<Item = f64>) -> Option<f64> {
    let mut values: Vec<f64> = values.into_iter().filter(|value| value.is_finite()).collect();
    (!values.is_empty()).then(|| tricord_series::quantile(0.5, &mut values))
}

/// Returns whether most of the minutes with data are affected, and at least two. A burst at startup is not.
pub(super) fn is_sustained(are_affected: impl Iterator<Item = bool>) -> bool {
    let minutes: Vec<bool> = are_affected.collect();
    let affected = minutes.iter().filter(|is_affected| **is_affected).count();
    affected >= 2 && affected * 2 > minutes.len()
}

pub(super) fn total(minutes: &[Proportion]) -> Proportion {
    Proportion {
        hits: minutes.iter().map(|minute| minute.hits).sum(),
        total: minutes.iter().map(|minute| minute.total).sum(),
    }
}

/// Tests for a higher share, such as that of failed requests. Returns `None` if there are too few trials.
pub(super) fn assess_share(
    observed: &Comparison<Vec<Proportion>>,
    controls: &[Comparison<Vec<Proportion>>],
) -> Option<RegressionAssessment> {
    let totals = |data: &Comparison<Vec<Proportion>>| {
        let (candidate, baseline) = (total(&data.candidate), total(&data.baseline));
        (candidate.total.min(baseline.total) >= MIN_TRIALS).then_some((candidate, baseline))
    };
    let (candidate, baseline) = totals(observed)?;
    let drifts = controls.iter().filter_map(totals).map(|(after, before)| after.share() - before.share());
    let drift = median(drifts).unwrap_or(0.0).max(0.0);
    let (value, expected) = (candidate.share(), (baseline.share() + drift).min(1.0));
    let slices = observed.baseline.rchunks(SLICE_MINUTES).map(total);
    let active_minutes = observed.candidate.iter().filter(|minute| minute.total > 0.0);
    let is_regression = value >= (expected * MIN_FACTOR).max(expected + MIN_SHARE_INCREASE)
        && binomial_surprise(candidate, (baseline.smoothed_share() + drift) * NORMAL_FACTOR)
            >= MIN_REGRESSION_SURPRISE
        && slices.filter(|slice| slice.total >= MIN_TRIALS).all(|slice| value > slice.share())
        && is_sustained(active_minutes.map(|minute| minute.share() > expected));
    Some(RegressionAssessment { value, baseline: baseline.share(), expected, is_regression })
}

fn final_level(minutes: &[f64]) -> Option<f64> {
    median(minutes[minutes.len().checked_sub(LEVEL_MINUTES)?..].iter().copied())
}

/// Returns the factor by which the share of successful requests has grown, if a deployment is a recovery. Only the
/// final minutes of the baseline count, because a fault is often rolled back within minutes.
pub(super) fn recovery_factor(errors: Comparison<&[Proportion]>) -> Option<f64> {
    let final_minutes = errors.baseline.rchunks(LEVEL_MINUTES).next()?;
    let active_minutes = final_minutes.iter().filter(|minute| minute.total > 0.0);
    let before = median(active_minutes.map(|minute| minute.share()))?;
    let after = total(errors.candidate);

    let has_trials = total(final_minutes).total.min(after.total) >= MIN_TRIALS;
    let is_recovery = has_trials && before - after.share() >= MIN_RECOVERED_SHARE;
    is_recovery.then(|| ((1.0 - after.share()) / (1.0 - before)).min(MAX_RECOVERY_FACTOR))
}

/// Returns the median of each slice of the baseline, newest first.
fn slice_levels(baseline: &[f64]) -> impl Iterator<Item = f64> {
    baseline.rchunks(SLICE_MINUTES).filter_map(|slice| median(slice.iter().copied()))
}

/// Returns the level after the deployment, the level just before it, and the ratio of the two in the controls.
fn levels(observed: &Comparison<Vec<f64>>, controls: &[Comparison<Vec<f64>>]) -> Option<[f64; 3]> {
    let both =
        |data: &Comparison<Vec<f64>>| final_level(&data.candidate).zip(slice_levels(&data.baseline).next());
    let (value, baseline) = both(observed)?;
    let ratios = controls.iter().filter_map(both).map(|(after, before)| after / before);
    Some([value, baseline, median(ratios).unwrap_or(1.0)])
}

/// Tests for higher resource usage. An increase below `min_increase` is harmless, whatever its ratio.
pub(super) fn assess_usage(
    observed: &Comparison<Vec<f64>>,
    controls: &[Comparison<Vec<f64>>],
    min_increase: f64,
) -> Option<RegressionAssessment> {
    let [value, baseline, ratio] = levels(observed, controls)?;
    let expected = baseline * ratio.max(1.0);
    let is_regression = value >= (expected * MIN_FACTOR).max(expected + min_increase)
        && slice_levels(&observed.baseline).all(|level| value > level * NORMAL_FACTOR);
    Some(RegressionAssessment { value, baseline, expected, is_regression })
}

/// Tests whether a service has stopped serving requests, in which case it also reports no errors.
pub(super) fn assess_traffic(
    observed: &Comparison<Vec<f64>>,
    controls: &[Comparison<Vec<f64>>],
) -> Option<RegressionAssessment> {
    let [value, baseline, ratio] = levels(observed, controls)?;
    let expected = baseline * ratio.min(1.0);
    let is_regression = expected >= MIN_REQUESTS_PER_MINUTE
        && value < expected * LOST_TRAFFIC_SHARE
        && slice_levels(&observed.baseline).all(|level| value * MIN_FACTOR < level);
    Some(RegressionAssessment { value, baseline, expected, is_regression })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns minutes with 100 trials each.
    fn shares(baseline: &[usize], candidate: &[usize]) -> Comparison<Vec<Proportion>> {
        let minutes = |hits: &[usize]| hits.iter().map(|hits| Proportion::new(*hits, 100)).collect();
        Comparison { candidate: minutes(candidate), baseline: minutes(baseline) }
    }

    fn steady(baseline: f64, candidate: f64) -> Comparison<Vec<f64>> {
        Comparison { candidate: vec![candidate; 5], baseline: vec![baseline; 30] }
    }

    #[test]
    fn share_regresses_only_if_the_rise_lasts_and_is_unusual() {
        let rise = shares(&[1; 30], &[10; 5]);
        assert!(assess_share(&rise, &[]).unwrap().is_regression);
        assert!(!assess_share(&rise, &[shares(&[1; 30], &[9; 5])]).unwrap().is_regression);
        assert!(!assess_share(&shares(&[1; 30], &[60, 1, 2, 0, 1]), &[]).unwrap().is_regression);
        let noisy = [[1; 5], [15; 5], [1; 5], [1; 5], [1; 5], [1; 5]].concat();
        assert!(!assess_share(&shares(&noisy, &[12; 5]), &[]).unwrap().is_regression);
        assert!(assess_share(&shares(&[], &[10; 5]), &[]).is_none());
    }

    #[test]
    fn levels_are_adjusted_by_the_controls() {
        assert!(assess_usage(&steady(1.0, 2.0), &[], 0.1).unwrap().is_regression);
        assert!(!assess_usage(&steady(1.0, 2.0), &[steady(0.5, 1.0)], 0.1).unwrap().is_regression);
        assert!(!assess_usage(&steady(0.01, 0.05), &[], 0.1).unwrap().is_regression);
        assert!(assess_traffic(&steady(100.0, 0.0), &[]).unwrap().is_regression);
        assert!(!assess_traffic(&steady(100.0, 0.0), &[steady(80.0, 0.0)]).unwrap().is_regression);
    }
}
