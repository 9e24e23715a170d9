//! The time steps that all series of a reader share.

use std::ops::Range;

use tricord_promql::value::EvalGrid;

use crate::period::{HOUR_MS, MINUTE_MS, Period};

/// The limits of a timeline for totals. Counters are read in steps, so that a restart loses little.
const MAX_TOTAL_STEPS: i64 = 30;
const MAX_TOTAL_SPANS: u64 = 500_000;
/// The limit of the window of an analysis, and of the timelines that inspection reads every minute.
pub(crate) const MAX_WINDOW_SPANS: u64 = 120_000;

/// A period that is divided into equal steps, and is read with one query.
#[derive(Clone, Debug)]
pub struct TimelineSegment {
    pub(crate) period: Period,
    pub(crate) step_ms: i64,
    /// The indexes of its steps in the timeline.
    pub(crate) steps: Range<usize>,
    /// If the period has more spans, only a sample of its traces is read.
    pub(super) max_spans: u64,
    /// Whether the segment is searched for metrics that the other segments do not have.
    pub(super) has_own_series: bool,
}

impl TimelineSegment {
    /// Returns a grid with a point at the end of each step.
    pub(super) fn grid(&self) -> EvalGrid {
        EvalGrid {
            start_ms: self.period.start_ms + self.step_ms,
            end_ms: self.period.end_ms,
            step_ms: self.step_ms,
        }
    }
}

/// A list of steps. A step includes its end.
#[derive(Clone, Debug, Default)]
pub struct Timeline {
    pub(crate) segments: Vec<TimelineSegment>,
    /// The period of each step.
    pub steps: Vec<Period>,
    /// A gauge keeps its value for at least this long.
    pub(super) scrape_interval_ms: i64,
}

impl Timeline {
    /// Creates the timeline for the totals of a window.
    pub(crate) fn for_totals(window: Period) -> Self {
        let mut timeline = Self::default();
        timeline.push(window, MINUTE_MS, MAX_TOTAL_STEPS, MAX_TOTAL_SPANS);
        timeline
    }

    /// Like [`Self::for_totals`], with the hour before the window as an additional first step.
    pub(crate) fn for_totals_with_history(window: Period) -> Self {
        let mut timeline = Self::default();
        let history = Period { start_ms: (window.start_ms - HOUR_MS).max(0), end_ms: window.start_ms };
        timeline.push(history, HOUR_MS, 1, MAX_WINDOW_SPANS);
        timeline.push(window, MINUTE_MS, MAX_TOTAL_STEPS, MAX_TOTAL_SPANS);
        timeline
    }

    /// Creates a timeline of `steps` steps that ends at `end_ms`.
    pub fn until(end_ms: i64, step_ms: i64, steps: i64) -> Self {
        let mut timeline = Self::default();
        timeline.push(
            Period { start_ms: end_ms - steps * step_ms, end_ms },
            step_ms,
            steps,
            MAX_WINDOW_SPANS,
        );
        timeline
    }

    /// Tolerates gauges that have a sample only every `scrape_interval_ms`. Those that end remain as long.
    #[must_use]
    pub fn with_scrape_interval(self, scrape_interval_ms: i64) -> Self {
        Self { scrape_interval_ms, ..self }
    }

    /// Returns the time from the first step to the last.
    pub fn period(&self) -> Period {
        Period { start_ms: self.steps[0].start_ms, end_ms: self.steps[self.len() - 1].end_ms }
    }

    /// Appends up to `max_steps` steps of about `step_ms` that end with `period`, and returns their indexes. The
    /// first step may start a few milliseconds after the period.
    pub fn push(&mut self, period: Period, step_ms: i64, max_steps: i64, max_spans: u64) -> Range<usize> {
        let count = ((period.duration_ms() + step_ms / 2) / step_ms).clamp(1, max_steps);
        let step_ms = period.duration_ms() / count;
        let start_ms = period.end_ms - count * step_ms;

        let steps = self.steps.len()..self.steps.len() + count as usize;
        let period = Period { start_ms, ..period };
        self.steps.extend(period.slices(count));

        // Only the first and the last segment are compared with each other.
        if let [_, .., middle] = self.segments.as_mut_slice() {
            middle.has_own_series = false;
        }
        self.segments.push(TimelineSegment {
            period,
            step_ms,
            steps: steps.clone(),
            max_spans,
            has_own_series: true,
        });
        steps
    }

    /// Returns the steps of the last segment.
    pub(super) fn last_steps(&self) -> Range<usize> {
        self.segments.last().map_or(0..0, |segment| segment.steps.clone())
    }

    pub(crate) fn len(&self) -> usize {
        self.steps.len()
    }
}
