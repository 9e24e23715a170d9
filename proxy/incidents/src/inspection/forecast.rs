//! Predicts when a resource with a limit will be exhausted.
//!
//! A Theil–Sen line is fitted to the usage since the last cleanup or restart, over six hours and over half an hour.
//! The shorter fit finds a fast rise that the longer one averages away.

use std::collections::HashMap;

use tricord_api::types::inspection::{Finding, FindingKind, Severity};
use tricord_correlation::causes::SystemAnalysis;
use tricord_correlation::period::{DAY_MS, HOUR_MS, MINUTE_MS, Period};
use tricord_correlation::reader::{MetricSeries, SystemReader, Timeline};
use tricord_correlation::session::CorrelationSession;
use tricord_correlation::significance::quantile;
use tricord_correlation::wording::{format_date_and_time, format_value};
use tricord_proxy_engine::Error;

use super::InspectionRequest;
use super::states::{SATURATED_SHARE, describe_instance, series_finding};

const LONG_HISTORY_MS: i64 = 6 * HOUR_MS;
/// Before a forecast opens an incident, this much history is searched for a daily cleanup.
const CLEANUP_HISTORY_MS: i64 = 26 * HOUR_MS;
const LONG_STEP_MS: i64 = 5 * MINUTE_MS;
const SHORT_HISTORY_MS: i64 = 30 * MINUTE_MS;
/// A fit needs this much history, and at most this many points are used.
const MIN_FIT_MS: i64 = 10 * MINUTE_MS;
const MIN_POINTS: usize = 8;
const MAX_POINTS: usize = 72;
/// A line is extrapolated by at most this multiple of its history.
const MAX_EXTRAPOLATION: f64 = 12.0;
/// A drop by this share of the limit is a cleanup or a restart.
const CLEANUP_SHARE: f64 = 0.05;
/// The rise must be this multiple of the median distance of the points from the line.
const MIN_RISE_TO_NOISE: f64 = 10.0;
/// The last quarter must rise at this part of the slope, which excludes a warm-up and a single step.
const MIN_FINAL_SLOPE: f64 = 0.5;
/// The time within which exhaustion is a warning, and the share of the limit that must be in use. Usage that follows the
/// traffic rises steadily every morning, so a steep line is not enough.
const WARNING: (i64, f64) = (DAY_MS, 0.5);
const CRITICAL: (i64, f64) = (4 * HOUR_MS, 0.7);
/// A shorter rise may end with the next cleanup or garbage collection, so its forecast has stricter conditions.
const MIN_LASTING_RISE_MS: i64 = 4 * HOUR_MS;
const SHORT_RISE_WARNING: (i64, f64) = CRITICAL;
const SHORT_RISE_CRITICAL: (i64, f64) = (4 * HOUR_MS, 0.9);

/// A share of the limit at a time.
#[derive(Clone, Copy)]
struct UsagePoint {
    time_ms: i64,
    share: f64,
}

/// A line through the recent usage.
#[derive(Clone, Copy, Debug)]
struct UsageTrend {
    /// The share of the limit at the end of `period`.
    share: f64,
    share_per_ms: f64,
    period: Period,
}

impl UsageTrend {
    fn remaining_ms(self) -> i64 {
        ((1.0 - self.share).max(0.0) / self.share_per_ms) as i64
    }

    fn severity(self, includes_garbage: bool) -> Severity {
        let is_within =
            |(horizon_ms, share): (i64, f64)| self.remaining_ms() <= horizon_ms && self.share >= share;
        let is_lasting = self.period.duration_ms() >= MIN_LASTING_RISE_MS;
        let [warning, critical] =
            if is_lasting { [WARNING, CRITICAL] } else { [SHORT_RISE_WARNING, SHORT_RISE_CRITICAL] };
        if is_within(critical) {
            Severity::Critical
        } else if is_within(warning) && (is_lasting || !includes_garbage) {
            Severity::Warning
        } else {
            Severity::Info
        }
    }
}

/// Returns the median of the slopes between all pairs of points.
fn median_slope(points: &[UsagePoint]) -> Option<f64> {
    let slopes = points.iter().enumerate().flat_map(|(index, a)| {
        points[index + 1..].iter().map(|b| (b.share - a.share) / (b.time_ms - a.time_ms) as f64)
    });
    quantile(slopes, 0.5)
}

/// Returns the points since the last cleanup, unless a cleanup usually comes later than this.
fn since_cleanup(points: &[UsagePoint]) -> Option<&[UsagePoint]> {
    let drops =
        (1..points.len()).filter(|index| points[index - 1].share - points[*index].share >= CLEANUP_SHARE);
    let Some(start) = drops.clone().next_back() else { return Some(points) };

    // A drop from the limit itself was a crash.
    let peak = drops.map(|index| points[index - 1].share).fold(0.0, f64::max);
    (peak >= SATURATED_SHARE || points.last()?.share > peak + CLEANUP_SHARE).then(|| &points[start..])
}

/// Returns the trend of the points from `start_ms` on, if it reaches the limit within a day.
fn fit_trend(points: &[UsagePoint], start_ms: i64) -> Option<UsageTrend> {
    let points = since_cleanup(points)?;
    let points = &points[points.partition_point(|point| point.time_ms < start_ms)..];
    let [first, last] = [points.first()?, points.last()?];
    let period = Period { start_ms: first.time_ms, end_ms: last.time_ms };

    // This also avoids the quadratic fit for nearly all series.
    let may_reach_limit = last.share + 2.0 * MAX_EXTRAPOLATION * (last.share - first.share) >= 1.0;
    if points.len() < MIN_POINTS || period.duration_ms() < MIN_FIT_MS || !may_reach_limit {
        return None;
    }

    let stride = points.len().div_ceil(MAX_POINTS);
    let points: Vec<UsagePoint> = points.iter().rev().step_by(stride).rev().copied().collect();
    let share_per_ms = median_slope(&points).filter(|slope| *slope > 0.0)?;
    let final_slope = median_slope(&points[points.len() * 3 / 4 - 1..])?;

    let levels =
        points.iter().map(|point| point.share + share_per_ms * (period.end_ms - point.time_ms) as f64);
    let share = quantile(levels.clone(), 0.5)?;
    let noise = quantile(levels.map(|level| (level - share).abs()), 0.5)?;
    let trend = UsageTrend { share, share_per_ms, period };

    let horizon_ms = WARNING.0.min((period.duration_ms() as f64 * MAX_EXTRAPOLATION) as i64);
    let is_steady = share_per_ms * period.duration_ms() as f64 >= MIN_RISE_TO_NOISE * noise
        && final_slope >= MIN_FINAL_SLOPE * share_per_ms;
    (is_steady && trend.remaining_ms() <= horizon_ms).then_some(trend)
}

fn usage_points(series: &MetricSeries, timeline: &Timeline, limit: f64) -> Vec<UsagePoint> {
    let values = timeline.steps.iter().zip(&series.values).filter(|(_, value)| !value.is_nan());
    values.map(|(step, value)| UsagePoint { time_ms: step.end_ms, share: value / limit }).collect()
}

fn describe(series: &MetricSeries, trend: UsageTrend, limit: f64) -> Finding {
    let predicted_ms = trend.period.end_ms + trend.remaining_ms();
    let [value, hourly, limit] = [trend.share.min(1.0), trend.share_per_ms * HOUR_MS as f64, 1.0]
        .map(|share| format_value(share * limit, series.definition.unit));
    let description = format!(
        "{}{} is {value} and rises by {hourly} per hour, so it will reach {limit} at about {}",
        series.describe(),
        describe_instance(series),
        format_date_and_time(predicted_ms)
    );

    let finding = series_finding(FindingKind::Forecast, series, description, trend.period);
    Finding {
        severity: trend.severity(series.definition.includes_garbage),
        predicted_s: Some(predicted_ms / 1000),
        ..finding
    }
}

/// A series that has risen recently, with its limit and its points in the steps of the analysis.
struct RisingSeries<'a> {
    series: &'a MetricSeries,
    limit: f64,
    recent: Vec<UsagePoint>,
}

impl RisingSeries<'_> {
    fn forecast(&self, mut points: Vec<UsagePoint>, end_ms: i64) -> Option<Finding> {
        let long = fit_trend(&points, end_ms - LONG_HISTORY_MS);

        // The older points show the levels at which cleanups happen.
        let start_ms = end_ms - SHORT_HISTORY_MS;
        points.retain(|point| point.time_ms < start_ms);
        points.extend(self.recent.iter().filter(|point| point.time_ms >= start_ms));
        let short = fit_trend(&points, start_ms);

        // The long fit is more precise, unless the usage has accelerated.
        let is_faster =
            |short: &UsageTrend| long.is_none_or(|long| short.share_per_ms > 2.0 * long.share_per_ms);
        Some(describe(self.series, short.filter(is_faster).or(long)?, self.limit))
    }
}

/// Returns a finding for each current series that will reach its limit.
pub(super) async fn detect(
    session: &CorrelationSession<'_>,
    request: &InspectionRequest,
    analysis: &SystemAnalysis,
) -> Result<Vec<Finding>, Error> {
    // Only a series that has risen recently needs its longer history.
    let rising = analysis.states.iter().filter_map(|series| {
        let limit =
            series.definition.limit.filter(|_| series.values.last().is_some_and(|value| !value.is_nan()))?;
        let recent = usage_points(series, &analysis.timeline, limit);
        let lowest = recent.iter().map(|point| point.share).fold(f64::MAX, f64::min);
        (recent.last()?.share > lowest).then_some(RisingSeries { series, limit, recent })
    });
    let rising: Vec<RisingSeries<'_>> = rising.collect();
    let end_ms = analysis.report.window.period.end_ms;

    let mut findings = Vec::new();
    let mut needs_history = !rising.is_empty();
    for history_ms in [LONG_HISTORY_MS, CLEANUP_HISTORY_MS] {
        if !needs_history {
            break;
        }

        let mut timeline = Timeline::default();
        timeline.push(Period { start_ms: end_ms, end_ms }.widen(history_ms, 0), LONG_STEP_MS, i64::MAX, 0);
        let reader = SystemReader::new(session, &request.definitions, &analysis.directory, &timeline).await?;
        let histories = reader.read_selected_metrics(|definition| definition.limit.is_some()).await?;
        let histories: HashMap<_, _> =
            histories.iter().map(|series| ((&series.definition.title, &series.labels), series)).collect();

        let forecasts = rising.iter().filter_map(|one| {
            let history = histories.get(&(&one.series.definition.title, &one.series.labels))?;
            one.forecast(usage_points(history, &timeline, one.limit), end_ms)
        });
        findings = forecasts.collect();
        needs_history = findings.iter().any(|finding| finding.severity > Severity::Info);
    }
    Ok(findings)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Fits six hours of usage, which is a function of the hour, and compares the remaining hours.
    #[track_caller]
    fn check(usage: impl Fn(f64) -> f64, expected_hours: Option<f64>) {
        let point = |step: i64| {
            let noise = (step * 7 % 5 - 2) as f64 * 0.001;
            UsagePoint { time_ms: step * LONG_STEP_MS, share: usage(step as f64 / 12.0) + noise }
        };
        let points: Vec<UsagePoint> = (1..=72).map(point).collect();

        let hours = fit_trend(&points, 0).map(|trend| trend.remaining_ms() as f64 / HOUR_MS as f64);
        match hours.zip(expected_hours) {
            Some((hours, expected)) => assert!((hours / expected - 1.0).abs() < 0.05, "{hours}"),
            None => assert_eq!(hours, expected_hours),
        }
    }

    #[test]
    fn steady_growth_is_extrapolated() {
        check(|hour| 0.5 + 0.05 * hour, Some(4.0));
        check(|hour| 0.5 + 0.005 * hour, None);
    }

    #[test]
    fn a_warm_up_and_a_step_are_not_growth() {
        check(|hour| 0.9 - 0.6 * (-hour).exp(), None);
        check(|hour| if hour < 3.0 { 0.5 } else { 0.9 }, None);
        check(|hour| if hour < 5.5 { 0.5 } else { 0.9 }, None);
    }

    #[test]
    fn growth_between_cleanups_counts_only_after_a_crash() {
        check(|hour| 0.5 + 0.1 * (hour % 3.5), None);
        check(|hour| 0.3 + 0.2 * (hour % 3.5), Some(1.0));
    }
}
