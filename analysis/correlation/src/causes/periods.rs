//! The window, the baseline and the time between them, as steps of one timeline.

use std::ops::Range;

use tricord_model::Signal;

use super::request_analysis::is_selected;
use crate::period::{MINUTE_MS, Period};
use crate::reader::{EntityDirectory, MAX_WINDOW_SPANS, Timeline};
use crate::resource::ServiceId;

/// The length of the steps of a short window.
pub const MIN_STEP_MS: i64 = 15_000;
const MAX_WINDOW_STEPS: i64 = 40;
const MAX_BASELINE_STEPS: i64 = 240;
/// The length of the default baseline.
const DEFAULT_BASELINE_MS: i64 = 60 * MINUTE_MS;
/// The time between the default baseline and the window, in which the onset of a problem is searched.
const LEAD_MS: i64 = 30 * MINUTE_MS;
/// With less history before the lead, the default baseline is the older half of the history.
const MIN_DEFAULT_BASELINE_MS: i64 = 10 * MINUTE_MS;
/// An aligned baseline moves at this interval.
const ALIGNMENT_MS: i64 = 5 * MINUTE_MS;
/// The most spans that are read from each period. More spans are sampled.
const MAX_BASELINE_SPANS: u64 = 70_000;
const MAX_LEAD_SPANS: u64 = 30_000;

/// Returns the period that an analysis of `window` may read.
pub fn history_of(window: Period, baseline: Option<Period>) -> Period {
    window.widen(if baseline.is_some() { LEAD_MS } else { LEAD_MS + DEFAULT_BASELINE_MS }, 0)
}

/// Returns the hour before the lead or, if the data starts later, the older half of the data before the window.
pub fn default_baseline(window: Period, directory: &EntityDirectory, service: &ServiceId) -> Period {
    let entries = directory.entries().iter();
    let named =
        entries.clone().filter(|entry| !entry.is_span_metrics() && !entry.resource.service.is_empty());
    let selected = named.filter(|entry| is_selected(service, &ServiceId::from(&entry.resource)));
    let first = selected.min_by_key(|entry| (entry.signal != Signal::Traces, entry.first_seen_ms));
    let first_seen_ms =
        first.map(|entry| entry.first_seen_ms).or_else(|| entries.map(|entry| entry.first_seen_ms).min());

    let lead_start_ms = (window.start_ms - LEAD_MS).max(1);
    let hour = Period { start_ms: (lead_start_ms - DEFAULT_BASELINE_MS).max(0), end_ms: lead_start_ms };
    let Some(first_ms) = first_seen_ms.filter(|first_ms| *first_ms < window.start_ms) else { return hour };

    let start_ms = (first_ms - first_ms % 1_000).max(hour.start_ms);
    let middle_ms = start_ms.midpoint(window.start_ms) / 1_000 * 1_000;
    let end_ms = if hour.end_ms - start_ms >= MIN_DEFAULT_BASELINE_MS {
        hour.end_ms
    } else if middle_ms - start_ms >= MINUTE_MS {
        middle_ms
    } else {
        window.start_ms
    };
    Period { start_ms, end_ms }
}

/// Shortens a default baseline so that it stays the same for several minutes, unless too little would remain.
pub(super) fn align_baseline(baseline: Period) -> Period {
    let end_ms = baseline.end_ms - baseline.end_ms % ALIGNMENT_MS;
    let start_ms = baseline.start_ms.max(end_ms - DEFAULT_BASELINE_MS + ALIGNMENT_MS);
    if end_ms - start_ms >= MIN_DEFAULT_BASELINE_MS { Period { start_ms, end_ms } } else { baseline }
}

/// The steps that an analysis compares.
#[derive(Clone, Debug)]
pub(super) struct AnalysisPeriods {
    pub(super) timeline: Timeline,
    pub(super) window: Period,
    pub(super) baseline: Period,
    pub(super) window_steps: Range<usize>,
    /// Whether each step counts as normal. Earlier incidents are removed from a default baseline.
    pub(super) is_baseline: Vec<bool>,
    /// The first step after the baseline.
    pub(super) first_recent_step: usize,
    /// The steps that follow the recovery of an earlier incident.
    pub(super) recovered_steps: Vec<usize>,
}

impl AnalysisPeriods {
    /// Creates the steps. The lead ends at `lead_end_ms`, which is before the window only for an old problem.
    pub(super) fn new(window: Period, baseline: Period, lead_end_ms: i64) -> Self {
        let step_ms = MIN_STEP_MS.max(window.duration_ms() / MAX_WINDOW_STEPS);
        let mut timeline = Timeline::default();
        let baseline_steps = timeline.push(baseline, step_ms, MAX_BASELINE_STEPS, MAX_BASELINE_SPANS);

        let earliest_ms = if baseline.end_ms <= window.start_ms { baseline.end_ms } else { 0 };
        let lead = Period { start_ms: earliest_ms.max(lead_end_ms - LEAD_MS), end_ms: lead_end_ms };
        if lead.duration_ms() >= step_ms {
            timeline.push(lead, step_ms, MAX_BASELINE_STEPS, MAX_LEAD_SPANS);
        }

        let window_steps = timeline.push(window, step_ms, MAX_WINDOW_STEPS, MAX_WINDOW_SPANS);
        let is_baseline = (0..timeline.len()).map(|step| baseline_steps.contains(&step)).collect();
        Self {
            timeline,
            window,
            baseline,
            window_steps,
            is_baseline,
            first_recent_step: baseline_steps.end,
            recovered_steps: Vec::new(),
        }
    }

    pub(super) fn with_recoveries(self, times_ms: &[i64]) -> Self {
        // Counters show a recovery up to a scrape later than spans do.
        let follows_recovery = |step: &usize| {
            let Period { start_ms, end_ms } = self.timeline.steps[*step].widen(MIN_STEP_MS, 0);
            times_ms.iter().any(|time_ms| (start_ms..end_ms).contains(time_ms))
        };
        Self {
            recovered_steps: (self.first_recent_step..self.step_count()).filter(follows_recovery).collect(),
            ..self
        }
    }

    pub(super) fn step_count(&self) -> usize {
        self.timeline.len()
    }

    pub(super) fn step_ms(&self) -> i64 {
        self.timeline.steps[self.window_steps.start].duration_ms()
    }

    pub(super) fn step_start_ms(&self, step: usize) -> i64 {
        self.timeline.steps[step].start_ms
    }

    /// Returns the last step after the baseline that has started by `time_ms`, or the first one if none has.
    pub(super) fn recent_step_at(&self, time_ms: i64) -> usize {
        let mut steps = self.first_recent_step..self.window_steps.end;
        steps.rfind(|step| self.step_start_ms(*step) <= time_ms).unwrap_or(self.first_recent_step)
    }

    pub(super) fn duration_ms(&self, steps: impl Iterator<Item = usize>) -> f64 {
        steps.map(|step| self.timeline.steps[step].duration_ms() as f64).sum()
    }

    pub(super) fn baseline_steps(&self) -> impl Iterator<Item = usize> + Clone {
        (0..self.first_recent_step).filter(|step| self.is_baseline[*step])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_in_or_after_the_last_step_belongs_to_that_step() {
        let window = Period { start_ms: 30_000, end_ms: 60_000 };
        let periods = AnalysisPeriods::new(window, Period { start_ms: 0, end_ms: 15_000 }, window.start_ms);
        assert_eq!(periods.step_count(), 4);

        for (time_ms, step) in [(0, 1), (29_999, 1), (30_000, 2), (45_000, 3), (60_000, 3), (90_000, 3)] {
            assert_eq!(periods.recent_step_at(time_ms), step, "at {time_ms} ms");
        }
    }

    #[test]
    fn aligned_baseline_is_stable_and_within_the_exact_one() {
        let minutes =
            |[start, end]: [i64; 2]| Period { start_ms: start * MINUTE_MS, end_ms: end * MINUTE_MS };
        for (exact, aligned) in
            [([40, 100], [45, 100]), ([44, 104], [45, 100]), ([83, 104], [83, 100]), ([93, 104], [93, 104])]
        {
            assert_eq!(align_baseline(minutes(exact)), minutes(aligned));
        }
    }
}
