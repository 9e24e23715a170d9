//! Removes earlier incidents from a default baseline.

use super::graph::{CallGraph, Totals};
use super::periods::AnalysisPeriods;
use crate::significance::quantile;

/// Steps are judged in slices of this many.
const SLICE_STEPS: usize = 4;
/// An endpoint's normal level is this quantile of its slices, so most of them may be abnormal.
const NORMAL_QUANTILE: f64 = 0.25;
/// A slice is abnormal if its failures or its mean duration exceed the normal level by this factor.
const ABNORMAL_FACTOR: f64 = 3.0;
const MIN_FAILURES: f64 = 3.0;
/// A slice is removed if this share of its requests is affected.
const MIN_AFFECTED_SHARE: f64 = 0.02;
/// At least the healthiest of every this many slices is kept.
const MAX_SLICES_PER_KEPT: usize = 3;

/// Returns the affected requests and all requests of one entry point in each slice.
fn count_affected(slices: &[Totals]) -> impl Iterator<Item = [f64; 2]> {
    let normal = |level: fn(&Totals) -> f64| {
        quantile(slices.iter().filter(|slice| slice.count > 0.0).map(level), NORMAL_QUANTILE).unwrap_or(0.0)
    };
    let normal_failure_share = normal(|slice| slice.mean(slice.failures));
    let normal_seconds = normal(|slice| slice.mean(slice.seconds));

    slices.iter().map(move |slice| {
        let excess_failures = slice.failures - ABNORMAL_FACTOR * normal_failure_share * slice.count;
        let is_failing = excess_failures * slice.mean(slice.samples) >= MIN_FAILURES;
        let is_slow =
            slice.mean(slice.seconds) > ABNORMAL_FACTOR * normal_seconds && slice.samples >= MIN_FAILURES;

        let failed = if is_failing { excess_failures } else { 0.0 };
        [if is_slow { slice.count } else { failed }, slice.count]
    })
}

/// Removes the slices of the baseline in which requests to `entries` failed or were slow.
pub(super) fn exclude_incidents(graph: &CallGraph, entries: &[usize], periods: &mut AnalysisPeriods) {
    let slice_count = periods.first_recent_step.div_ceil(SLICE_STEPS);
    let mut affected = vec![[0.0; 2]; slice_count];
    for entry in entries {
        let steps = graph.totals_by_step(&graph.nodes[*entry].inbound, periods);
        let mut slices = vec![Totals::default(); slice_count];
        for (step, totals) in steps.into_iter().take(periods.first_recent_step).enumerate() {
            slices[step / SLICE_STEPS] += totals;
        }

        for (sums, [hits, total]) in affected.iter_mut().zip(count_affected(&slices)) {
            *sums = [sums[0] + hits, sums[1] + total];
        }
    }

    let shares = affected.iter().enumerate().filter(|(_, [_, total])| *total > 0.0);
    let mut shares: Vec<(usize, f64)> = shares.map(|(slice, [hits, total])| (slice, hits / total)).collect();
    shares.sort_by(|a, b| a.1.total_cmp(&b.1));

    let kept = shares.len().div_ceil(MAX_SLICES_PER_KEPT);
    for (slice, _) in shares.into_iter().skip(kept).filter(|(_, share)| *share >= MIN_AFFECTED_SHARE) {
        let steps = slice * SLICE_STEPS..periods.first_recent_step.min((slice + 1) * SLICE_STEPS);
        periods.is_baseline[steps].fill(false);
    }
}
