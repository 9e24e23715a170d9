//! Predicts when a resource with a limit will be exhausted.
//!
//! A Theil–Sen line is fitted to the usage since the last cleanup or restart, over six hours and over half an hour.
//! The shorter fit finds a fast rise that the longer one averages away.

use std::sync::Arc;

use tricord_api::types::inspection::{Finding, FindingKind, Severity};
use tricord_correlation::definitions::MetricDefinition;
use tricord_correlation::period::{DAY_MS, HOUR_MS, MINUTE_MS, Period};
use tricord_correlation::reader::{MetricSeries, Timeline};
use tricord_correlation::session::CorrelationSession;
use tricord_correlation::significance::quantile;
use tricord_correlation::wording::{format_date_and_time, format_value};
use tricord_engine::Error;

use super::context::{
    FINDING_BYTES, InspectionContext, TREND_INTERVAL_MS, metric_summary_key, trend_timeline,
};
use super::states::{SATURATED_SHARE, describe_instance, series_finding};
use crate::matching::is_open;

const LONG_HISTORY_MS: i64 = 6 * HOUR_MS;
/// Before a forecast is reported, this much history is searched for a daily cleanup.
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

fn forecast(series: &MetricSeries, timeline: &Timeline) -> Option<Finding> {
    let limit = series.definition.limit?;
    let end_ms = timeline.period().end_ms;

    // The older points show the levels at which cleanups happen.
    let mut points = usage_points(series, timeline, limit);
    let short = fit_trend(&points, end_ms - SHORT_HISTORY_MS);
    points.retain(|point| (end_ms - point.time_ms) % LONG_STEP_MS == 0);
    let long = fit_trend(&points, end_ms - LONG_HISTORY_MS);

    // The long fit is more precise, unless the usage has accelerated.
    let is_faster = |short: &UsageTrend| long.is_none_or(|long| short.share_per_ms > 2.0 * long.share_per_ms);
    Some(describe(series, short.filter(is_faster).or(long)?, limit))
}

/// Returns whether twice the rise of the last half hour would reach the limit within a day.
fn may_reach_limit(series: &MetricSeries) -> bool {
    let Some((value, limit)) = series.last_value().zip(series.definition.limit) else { return false };
    let rise = value - series.values.iter().copied().fold(value, f64::min);
    rise > 0.0 && value + 2.0 * rise * (DAY_MS / SHORT_HISTORY_MS) as f64 >= limit
}

async fn find_forecasts(
    context: &InspectionContext<'_>,
    session: &CorrelationSession<'_>,
    end_ms: i64,
) -> Result<Vec<Finding>, Error> {
    // The comparison removes the earlier values of a series that has just risen above it.
    let min_share = if context.wants_minor_findings { 0.0 } else { WARNING.1 };
    let select = |definition: &MetricDefinition| Some(format!(">= {}", min_share * definition.limit?));
    let recent = trend_timeline(end_ms, SHORT_HISTORY_MS / 3, 4);
    let mut rising = context.reader.with_timeline(session, &recent).read_selected_metrics(&select).await?;

    // Usage that grows in steps must keep its incident between them.
    let open = Vec::from_iter(context.incidents.iter().filter(|incident| is_open(incident)));
    rising.retain(|series| {
        may_reach_limit(series)
            || (series.last_value().is_some()
                && open.iter().any(|incident| incident.cause.entity == series.entity))
            || (series.last_value().is_some() && series.values.iter().any(|value| value.is_nan()))
    });

    let mut findings = Vec::new();
    for history_ms in [LONG_HISTORY_MS, CLEANUP_HISTORY_MS] {
        let short = Period { start_ms: end_ms - SHORT_HISTORY_MS, end_ms };
        let mut timeline =
            trend_timeline(short.start_ms, LONG_STEP_MS, (history_ms - SHORT_HISTORY_MS) / LONG_STEP_MS);
        timeline.push(short, MINUTE_MS, i64::MAX, 0);

        let histories = context.reader.with_timeline(session, &timeline).read_again(&rising).await?;
        (findings, rising) =
            histories.into_iter().filter_map(|series| Some((forecast(&series, &timeline)?, series))).unzip();
    }
    Ok(findings)
}

/// Returns a finding for each current series that will reach its limit.
#[tricord_runtime::boxed_future]
pub(super) async fn detect(context: &InspectionContext<'_>) -> Result<Arc<[Finding]>, Error> {
    let end_ms = context.settled_time_ms(TREND_INTERVAL_MS);
    let fork = context.session.fork();
    let key = metric_summary_key(format!("forecasts {}", context.wants_minor_findings), end_ms);
    context
        .session
        .load_summary(key, FINDING_BYTES, &fork, Box::pin(find_forecasts(context, &fork, end_ms)))
        .await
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
