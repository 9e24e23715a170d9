//! The course of an abnormal share over time: when it started, and whether it lasts.

use std::ops::Range;

use super::periods::AnalysisPeriods;
use crate::period::MAX_SCRAPE_INTERVAL_MS;
use crate::significance::{MIN_EXPECTED_HITS, Proportion, SIGNIFICANT_SURPRISE, binomial_surprise};

/// A step is abnormal if its share reaches this part of the window's share.
const MIN_RELATIVE_SHARE: f64 = 0.25;
/// A deviation has ended if its share fell to this part of its earlier level.
const ENDED_RELATIVE_SHARE: f64 = 0.15;
/// A recovery is reported if this many expected hits are missing, which happens by chance in one of 3,000 inspections.
const MIN_RECOVERY_HITS: f64 = 8.0;
/// A deviation that has ended after at most this many steps was a hiccup, such as a restart or a pause.
const MAX_TRANSIENT_STEPS: usize = 2;
/// The first step of a gradual deviation exceeds this multiple of the normal share.
const MIN_RAMP_FACTOR: f64 = 2.0;
/// A step without events counts as this part of a normal step.
const IDLE_STEP_WEIGHT: f64 = 0.25;

/// How a deviation relates to the window.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DeviationCourse {
    /// It affects enough of the window to be a problem.
    Sustained,
    /// It is too short.
    Transient,
    /// It started before the window and ended early in it, so it belongs to an earlier incident.
    Earlier,
}

/// The abnormal events among all events in each step, such as failed requests.
#[derive(Clone, Debug)]
pub(super) struct Deviation {
    pub(super) steps: Vec<Proportion>,
    /// The share in the baseline.
    pub(super) normal_share: f64,
    /// The first abnormal step.
    pub(super) onset: usize,
}

impl Deviation {
    /// Creates a deviation. Its onset is the start that maximizes the hits above the midpoint of the normal share
    /// and the window's share.
    pub(super) fn new(steps: Vec<Proportion>, normal_share: f64, periods: &AnalysisPeriods) -> Self {
        let mut deviation = Self { steps, normal_share, onset: periods.window_steps.start };
        let midpoint = normal_share.midpoint(deviation.sum(periods.window_steps.clone()).share());
        let last = deviation.abnormal_steps(periods).last().unwrap_or(deviation.onset);

        // A long time without events separates two episodes of an operation that exists only during a fault.
        let idle_total = IDLE_STEP_WEIGHT * deviation.sum(periods.window_steps.clone()).total
            / periods.window_steps.len() as f64;

        // The steps between two samples of a counter are empty too, so the usual gaps do not count.
        let recent = periods.first_recent_step..periods.window_steps.end;
        let active: Vec<usize> = recent.filter(|step| deviation.steps[*step].total > 0.0).collect();
        let shortest_gap = active.windows(2).map(|pair| pair[1] - pair[0] - 1).min();
        let usual_gap =
            shortest_gap.filter(|gap| *gap as i64 * periods.step_ms() < MAX_SCRAPE_INTERVAL_MS).unwrap_or(0);

        let mut idle_steps = 0;
        let mut excess = 0.0;
        let mut max_excess = 0.0;
        for step in (periods.first_recent_step..=last).rev() {
            let Proportion { hits, total } = deviation.steps[step];
            idle_steps = if total > 0.0 { 0 } else { idle_steps + 1 };
            excess += hits - midpoint * if idle_steps > usual_gap { idle_total } else { total };

            let has_recovered = max_excess > 0.0
                && hits < MIN_RELATIVE_SHARE * midpoint * total
                && periods.recovered_steps.contains(&step);
            if excess > max_excess {
                max_excess = excess;
                deviation.onset = step;
            } else if excess < max_excess - Self::recovery_hits(midpoint, max_excess) || has_recovered {
                break;
            }
        }
        deviation
    }

    /// Returns the number of missing hits that separates a deviation from an earlier one.
    fn recovery_hits(midpoint: f64, max_excess: f64) -> f64 {
        (max_excess / 4.0).max(2.0 * MIN_EXPECTED_HITS * midpoint.sqrt())
    }

    /// Returns the first abnormal step from `earliest` on. It precedes the onset if the deviation grew gradually.
    pub(super) fn ramp_start(&self, earliest: usize) -> usize {
        let is_start = |step: &usize| {
            self.steps[*step].share() > MIN_RAMP_FACTOR * self.normal_share
                && binomial_surprise(self.sum(*step..self.onset), self.normal_share) >= SIGNIFICANT_SURPRISE
        };
        (earliest..self.onset).find(is_start).unwrap_or(self.onset)
    }

    pub(super) fn sum(&self, steps: Range<usize>) -> Proportion {
        self.steps[steps].iter().copied().sum()
    }

    /// Returns the steps of the window from the onset on.
    pub(super) fn affected_steps(&self, periods: &AnalysisPeriods) -> Range<usize> {
        self.onset.max(periods.window_steps.start)..periods.window_steps.end
    }

    fn abnormal_steps(&self, periods: &AnalysisPeriods) -> impl Iterator<Item = usize> {
        let window_share = self.sum(periods.window_steps.clone()).share();
        let min_share = self.normal_share + (window_share - self.normal_share) * MIN_RELATIVE_SHARE;
        periods.window_steps.clone().filter(move |step| self.steps[*step].share() > min_share)
    }

    /// Returns whether the hits have stopped at `step`, although at least `min_missing_hits` more were expected.
    fn has_ended_by(&self, step: usize, min_missing_hits: f64, periods: &AnalysisPeriods) -> bool {
        let before =
            self.sum(self.onset.clamp(periods.window_steps.start, step)..step).share() - self.normal_share;
        let after = self.sum(step..periods.window_steps.end);
        after.total * before >= min_missing_hits
            && after.share() - self.normal_share < before * ENDED_RELATIVE_SHARE
    }

    /// Returns the first step after the deviation, if it has ended within the window.
    pub(super) fn end(&self, periods: &AnalysisPeriods) -> Option<usize> {
        let end = self.abnormal_steps(periods).last()? + 1;
        self.has_ended_by(end, MIN_EXPECTED_HITS, periods).then_some(end)
    }

    /// Like [`Self::end`], but only if chance cannot explain the missing hits.
    pub(super) fn certain_end(&self, periods: &AnalysisPeriods) -> Option<usize> {
        self.end(periods).filter(|end| self.has_ended_by(*end, MIN_RECOVERY_HITS, periods))
    }

    /// Classifies the deviation. It needs `min_steps` abnormal steps, unless too few steps have any events.
    pub(super) fn course(&self, periods: &AnalysisPeriods, min_steps: usize) -> DeviationCourse {
        let window = periods.window_steps.clone();
        let abnormal: Vec<usize> = self.abnormal_steps(periods).collect();
        if self.onset < window.start
            && self.has_ended_by(window.start.midpoint(window.end), MIN_EXPECTED_HITS, periods)
        {
            return DeviationCourse::Earlier;
        }

        let active_steps = window.clone().filter(|step| self.steps[*step].total > 0.0).count();
        let is_short = abnormal.len() < min_steps.min(active_steps.div_ceil(2).max(2)).min(window.len());
        let is_over = self.end(periods).is_some();
        if is_short || (is_over && abnormal.len() <= MAX_TRANSIENT_STEPS) {
            return DeviationCourse::Transient;
        }
        DeviationCourse::Sustained
    }
}

/// The abnormal samples of one or more groups.
#[derive(Clone, Copy, Default)]
pub(super) struct SampleCounts {
    pub(super) window: Proportion,
    pub(super) baseline: Proportion,
    /// The hits that the window would have without a change.
    pub(super) expected_hits: f64,
}

impl SampleCounts {
    pub(super) fn excess(&self) -> f64 {
        self.window.hits - self.expected_hits
    }

    pub(super) fn expected_share(&self) -> f64 {
        Proportion { hits: self.expected_hits, ..self.window }.share()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::period::Period;

    /// Each character of `lead` and `window` is a step with 10 events. A digit is the number of hits.
    #[track_caller]
    fn check(lead: &str, window: &str, onset: isize, course: DeviationCourse) {
        let [window_start_ms, end_ms] =
            [lead.len(), lead.len() + window.len()].map(|steps| (steps as i64 + 1) * 15_000);
        let periods = AnalysisPeriods::new(
            Period { start_ms: window_start_ms, end_ms },
            Period { start_ms: 0, end_ms: 15_000 },
            window_start_ms,
        );
        let hits = format!("0{lead}{window}");
        let steps =
            hits.chars().map(|hits| Proportion::new(hits.to_digit(10).unwrap() as usize, 10)).collect();

        let deviation = Deviation::new(steps, 0.0, &periods);
        let actual_onset = deviation.onset as isize - periods.window_steps.start as isize;
        assert_eq!((actual_onset, deviation.course(&periods, 2)), (onset, course));
    }

    #[test]
    fn a_short_lull_is_not_a_certain_end() {
        let window = Period { start_ms: 15_000, end_ms: 135_000 };
        let periods = AnalysisPeriods::new(window, Period { start_ms: 0, end_ms: 15_000 }, window.start_ms);
        let ends = |hits: [usize; 9]| {
            let deviation = Deviation::new(hits.map(|hits| Proportion::new(hits, 10)).into(), 0.0, &periods);
            [deviation.end(&periods), deviation.certain_end(&periods)]
        };
        assert_eq!(ends([0, 3, 3, 3, 3, 3, 3, 0, 0]), [Some(7), None]);
        assert_eq!(ends([0, 3, 3, 3, 3, 3, 0, 0, 0]), [Some(6), Some(6)]);
    }

    #[test]
    fn a_ramp_starts_with_its_first_significant_step() {
        let ramp_start = |hits: &[usize], earliest| {
            let steps = hits.iter().map(|hits| Proportion::new(*hits, 100)).collect();
            Deviation { steps, normal_share: 0.01, onset: hits.len() - 1 }.ramp_start(earliest)
        };
        assert_eq!(ramp_start(&[30, 1, 1, 20, 40, 90], 1), 3);
        assert_eq!(ramp_start(&[20, 40, 90], 1), 1);
        assert_eq!(ramp_start(&[1, 3, 90], 0), 2);
    }

    #[test]
    fn the_onset_may_precede_the_window_but_not_a_recovery() {
        check("0000", "00016556", 4, DeviationCourse::Sustained);
        check("0055", "56556565", -2, DeviationCourse::Sustained);
        check("99999000", "56556565", 0, DeviationCourse::Sustained);
    }

    #[test]
    fn the_steps_between_scrapes_are_no_recovery() {
        let window = Period { start_ms: 315_000, end_ms: 435_000 };
        let periods = AnalysisPeriods::new(window, Period { start_ms: 0, end_ms: 15_000 }, window.start_ms);
        for interval in [4, 8] {
            let scrapes = (0..periods.step_count()).map(|step| usize::from(step % interval == 0));
            let steps = scrapes.map(|count| Proportion::new(400 * count, 1000 * count)).collect();
            assert_eq!(Deviation::new(steps, 0.3, &periods).onset, interval);
        }
    }

    #[test]
    fn a_short_pause_separates_two_faults_if_an_incident_recovered_in_it() {
        let window = Period { start_ms: 75_000, end_ms: 195_000 };
        let periods = AnalysisPeriods::new(window, Period { start_ms: 0, end_ms: 15_000 }, window.start_ms);
        let steps = [0, 5, 5, 5, 0, 5, 5, 5, 5, 5, 5, 5, 5].map(|hits| Proportion::new(hits, 10));

        let onset = |recovered_ms| {
            Deviation::new(steps.into(), 0.0, &periods.clone().with_recoveries(&[recovered_ms])).onset
        };
        assert_eq!([60_000, 120_000].map(onset), [5, 1]);
    }

    #[test]
    fn hiccups_and_earlier_incidents_are_not_sustained() {
        check("0000", "00990000", 2, DeviationCourse::Transient);
        check("0099", "99900000", -2, DeviationCourse::Earlier);
        check("0000", "09990000", 1, DeviationCourse::Sustained);
    }
}
