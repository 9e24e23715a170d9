//! Decides from an operation's baseline which of its requests count as slow.

use std::collections::BTreeMap;

use tricord_model::duration_buckets::{bucket_index, midpoint_ns};

use super::deviation::SampleCounts;
use super::graph::CallGraph;
use super::periods::AnalysisPeriods;
use crate::reader::StepCell;
use crate::significance::{Proportion, RobustLevel, bucket_quantile};

const MIN_BASELINE_SAMPLES: f64 = 3.0;
/// A span is slow if it exceeds this quantile of the baseline, twice its median, and its median by a few milliseconds.
const NORMAL_QUANTILE: f64 = 0.95;
const MIN_SPAN_SLOWDOWN: f64 = 2.0;
const MIN_ADDED_NS: f64 = 3e6;
/// Multiples of that threshold, which reveal a few very slow spans.
const THRESHOLD_FACTORS: [f64; 4] = [1.0, 4.0, 16.0, 64.0];
/// The mean of a step is slow if it exceeds the baseline's median by this factor and by this many deviations.
const MIN_MEAN_SLOWDOWN: f64 = 1.5;
const MIN_DEVIATIONS: f64 = 4.0;
/// Metrics do not show single requests, so a window in which all steps are slow counts as at most this many trials.
const METRIC_TRIALS: f64 = 20.0;
/// The chance that a step is slow, in addition to its share in the baseline.
const MIN_SLOW_STEP_SHARE: f64 = 0.03;

/// Identifies the slow cells of one operation group.
#[derive(Clone, Debug)]
pub(super) enum SlowThreshold {
    /// Spans are slow if their self time is in a higher bucket.
    Bucket(u16),
    /// Whether the mean duration of each step is slow.
    Steps(Vec<bool>),
}

impl SlowThreshold {
    pub(super) fn is_slow(&self, cell: &StepCell) -> bool {
        match self {
            Self::Bucket(bucket) => cell.bucket > *bucket,
            Self::Steps(steps) => steps[usize::from(cell.step)],
        }
    }
}

/// Returns the thresholds of a group in ascending order, each with the samples above it.
pub(super) fn find_slow_thresholds(
    graph: &CallGraph,
    group: usize,
    periods: &AnalysisPeriods,
) -> Vec<(SlowThreshold, SampleCounts)> {
    let totals = &graph.groups[group];
    if totals.baseline.samples < MIN_BASELINE_SAMPLES || totals.window.samples == 0.0 {
        return Vec::new();
    }

    match graph.operation(group).span_key() {
        Some(_) => find_span_thresholds(graph, group, periods),
        None => find_slow_steps(graph, group, periods).into_iter().collect(),
    }
}

fn find_span_thresholds(
    graph: &CallGraph,
    group: usize,
    periods: &AnalysisPeriods,
) -> Vec<(SlowThreshold, SampleCounts)> {
    let mut window: BTreeMap<u16, f64> = BTreeMap::new();
    let mut baseline: BTreeMap<u16, f64> = BTreeMap::new();
    for (_, cell) in graph.cells_of(&[group]) {
        let step = usize::from(cell.step);
        if periods.window_steps.contains(&step) {
            *window.entry(cell.bucket).or_default() += f64::from(cell.samples);
        } else if periods.is_baseline[step] {
            *baseline.entry(cell.bucket).or_default() += f64::from(cell.samples);
        }
    }

    let quantile_ns = |quantile: f64| bucket_quantile(&baseline, quantile).map_or(0.0, midpoint_ns);
    let median_ns = quantile_ns(0.5);
    let lowest_ns =
        quantile_ns(NORMAL_QUANTILE).max(median_ns * MIN_SPAN_SLOWDOWN).max(median_ns + MIN_ADDED_NS);
    let max_ns = quantile_ns(1.0).max(MIN_ADDED_NS);

    let levels = THRESHOLD_FACTORS.map(|factor| {
        let bucket = bucket_index((lowest_ns * factor) as u64);
        let above = |buckets: &BTreeMap<u16, f64>| Proportion {
            hits: buckets.range(bucket + 1..).map(|(_, samples)| samples).sum(),
            total: buckets.values().sum(),
        };
        let window = above(&window);
        let baseline = above(&baseline);

        // Beyond the baseline's maximum, assume a heavy tail: twice the duration is half as likely.
        let tail = (max_ns / (lowest_ns * factor)).min(1.0);
        let expected_hits = window.total * baseline.smoothed_share() * tail;
        (SlowThreshold::Bucket(bucket), SampleCounts { window, baseline, expected_hits })
    });
    levels.into()
}

fn find_slow_steps(
    graph: &CallGraph,
    group: usize,
    periods: &AnalysisPeriods,
) -> Option<(SlowThreshold, SampleCounts)> {
    let steps = graph.totals_by_step(&[group], periods);
    let mean = |step: usize| (steps[step].count > 0.0).then(|| steps[step].mean(steps[step].seconds));
    let normal = RobustLevel::new(periods.baseline_steps().filter_map(mean))?;
    let limit = (normal.median * MIN_MEAN_SLOWDOWN)
        .max(normal.median + (MIN_DEVIATIONS * normal.deviation).max(MIN_ADDED_NS / 1e9));
    let is_slow: Vec<bool> =
        (0..steps.len()).map(|step| mean(step).is_some_and(|mean| mean > limit)).collect();

    let slow_share = |selected: &mut dyn Iterator<Item = usize>| {
        let active = selected.filter(|step| mean(*step).is_some());
        active.map(|step| Proportion::new(usize::from(is_slow[step]), 1)).sum::<Proportion>()
    };
    let baseline = slow_share(&mut periods.baseline_steps());
    let trials = METRIC_TRIALS.min(graph.groups[group].window.samples);
    let window =
        Proportion { hits: slow_share(&mut periods.window_steps.clone()).share() * trials, total: trials };
    let expected_hits = trials * (baseline.share() + MIN_SLOW_STEP_SHARE);
    Some((SlowThreshold::Steps(is_slow), SampleCounts { window, baseline, expected_hits }))
}
