//! Finds the backlogs, waiting times and error rates that stay above their own history.

use std::sync::Arc;

use tricord_api::types::entities::MetricRole;
use tricord_api::types::inspection::{Finding, FindingKind, Severity};
use tricord_correlation::definitions::{HarmfulDirection, MetricDefinition};
use tricord_correlation::period::{DAY_MS, HOUR_MS, MINUTE_MS};
use tricord_correlation::reader::MetricSeries;
use tricord_correlation::session::CorrelationSession;
use tricord_correlation::significance::{MIN_FACTOR, quantile};
use tricord_correlation::wording::{format_since, format_value};
use tricord_engine::Error;

use super::abrupt::SLOT_MS;
use super::context::{
    FINDING_BYTES, InspectionContext, TREND_INTERVAL_MS, metric_summary_key, trend_timeline,
};
use super::indicator::median;
use super::metric_history;
use super::states::{describe_instance, series_finding};

const MIN_MINUTES: i64 = 15;
/// At most one in this many minutes of a problem may be normal.
const MINUTES_PER_DIP: usize = 5;
const MIN_HISTORY_SLOTS: usize = 3;
/// The daily peak of a young series, such as that of a new pod, as a multiple of its usual value.
const ASSUMED_PEAK_FACTOR: f64 = 3.0;

/// The normal values of one series.
#[derive(Clone, Copy)]
pub(super) struct PressureRange {
    pub(super) usual: f64,
    pub(super) limit: f64,
}

impl PressureRange {
    fn from_history(history: &MetricSeries) -> Option<Self> {
        let values = Vec::from_iter(history.values.iter().copied().skip_while(|value| value.is_nan()));
        let usual = quantile(values.iter().copied(), 0.25).filter(|_| values.len() >= MIN_HISTORY_SLOTS)?;

        // The last hours may already have the problem, so they do not count as a peak.
        let day_slots = (DAY_MS / SLOT_MS) as usize;
        let days = values[..values.len().saturating_sub(day_slots / 2)].rchunks(day_slots);
        let typical_peak = median(days.map(|day| day.iter().copied().fold(f64::NAN, f64::max)));

        // A part of a day may have only the night.
        let is_young = typical_peak.is_nan() || values.len() < day_slots + day_slots / 2;
        let peak = if is_young { typical_peak.max(ASSUMED_PEAK_FACTOR * usual) } else { typical_peak };
        Some(Self { usual, limit: (MIN_FACTOR * peak).max(usual + history.definition.min_change) })
    }
}

pub(super) fn applies_to(definition: &MetricDefinition) -> bool {
    matches!(definition.role, MetricRole::Errors | MetricRole::Waiting | MetricRole::Backlog)
        && definition.harmful == HarmfulDirection::Rise
}

/// Returns the normal range of a series, if it has a history.
pub(super) async fn load_range(
    context: &InspectionContext<'_>,
    session: &CorrelationSession<'_>,
    series: &MetricSeries,
) -> Result<Option<PressureRange>, Error> {
    metric_history::summarize(context, session, series, "range", PressureRange::from_history).await
}

/// Returns for how many of the last minutes the values have been above `limit`, apart from a few dips.
fn count_minutes_above(values: &[f64], limit: f64) -> i64 {
    let ages = values.iter().rev().enumerate().filter_map(|(age, value)| (*value > limit).then_some(age));
    if ages.clone().next() != Some(0) {
        return 0;
    }

    let dense = ages.enumerate().filter(|(newer, age)| MINUTES_PER_DIP * (age - newer) <= age + 1);
    dense.last().map_or(0, |(_, age)| age as i64 + 1)
}

async fn find_pressure(
    context: &InspectionContext<'_>,
    session: &CorrelationSession<'_>,
    end_ms: i64,
) -> Result<Vec<Finding>, Error> {
    let instant = trend_timeline(end_ms, MINUTE_MS, 1);
    let select = |definition: &MetricDefinition| {
        applies_to(definition).then(|| format!("> {}", definition.min_change))
    };
    let raised = context.reader.with_timeline(session, &instant).read_selected_metrics(&select).await?;

    let timeline = trend_timeline(end_ms, MINUTE_MS, 2 * MIN_MINUTES);
    let mut findings = Vec::new();
    for series in context.reader.with_timeline(session, &timeline).read_again(&raised).await? {
        let minutes_above = |limit: f64| count_minutes_above(&series.values, limit);
        if minutes_above(series.definition.min_change) < MIN_MINUTES {
            continue;
        }
        let range = load_range(context, session, &series).await?;
        let Some(range) = range.filter(|range| minutes_above(range.limit) >= MIN_MINUTES) else { continue };

        let onset_ms = end_ms - minutes_above(range.limit) * MINUTE_MS;
        let [value, usual] = [series.last_value().unwrap_or_default(), range.usual]
            .map(|value| format_value(value, series.definition.unit));
        let description = format!(
            "{}, {}{} is {value} instead of about {usual}",
            format_since(onset_ms, onset_ms == timeline.period().start_ms),
            series.describe(),
            describe_instance(&series)
        );
        let finding =
            series_finding(FindingKind::Anomaly, &series, description, timeline.period().widen(HOUR_MS, 0));
        findings.push(Finding { severity: Severity::Warning, onset_s: Some(onset_ms / 1000), ..finding });
    }
    Ok(findings)
}

#[tricord_runtime::boxed_future]
pub(super) async fn detect(context: &InspectionContext<'_>) -> Result<Arc<[Finding]>, Error> {
    let end_ms = context.settled_time_ms(TREND_INTERVAL_MS);
    let fork = context.session.fork();
    let key = metric_summary_key("pressure".to_owned(), end_ms);
    context
        .session
        .load_summary(key, FINDING_BYTES, &fork, Box::pin(find_pressure(context, &fork, end_ms)))
        .await
}
