//! Evaluates the known bad states of the definitions.
//!
//! A condition that must hold for 15 minutes must also hold at one particular time in them. Evaluating it only at such times
//! until it has a result saves most queries, and delays no finding.

use tricord_api::types::inspection::Finding;
use tricord_correlation::definitions::ConditionDefinition;
use tricord_correlation::period::{MAX_SCRAPE_INTERVAL_MS, MINUTE_MS, Period};
use tricord_correlation::reader::{MetricSeries, Timeline};
use tricord_correlation::session::CorrelationSession;
use tricord_correlation::wording::{describe_entity, format_since, format_value};
use tricord_engine::Error;

use super::context::{InspectionContext, metric_summary_key, trend_timeline};
use super::states::series_finding;
use crate::matching::is_open;

/// The onset is searched for this many minutes before the required duration.
const ONSET_MINUTES: i64 = 15;
/// A short condition must hold for this long in a series with rare samples.
const RARE_SAMPLES_DURATION_MS: i64 = 10 * MINUTE_MS;

/// Replaces the placeholders in one pass, so that label values stay text.
fn expand(template: &str, series: &MetricSeries, name: &str) -> String {
    let value = format_value(series.last_value().unwrap_or_default(), series.definition.unit);
    let mut parts = template.split('$');
    let mut text = parts.next().unwrap_or_default().to_owned();

    for part in parts {
        let label = part.strip_prefix('{').and_then(|rest| rest.split_once('}'));
        let (replacement, rest) = label
            .map(|(label, rest)| (series.labels.get(label).unwrap_or("(unnamed)"), rest))
            .or_else(|| Some((name, part.strip_prefix("name")?)))
            .or_else(|| Some((value.as_str(), part.strip_prefix("value")?)))
            .unwrap_or(("$", part));
        text.extend([replacement, rest]);
    }
    text
}

async fn has_result(
    context: &InspectionContext<'_>,
    session: &CorrelationSession<'_>,
    condition: &ConditionDefinition,
    time_ms: i64,
) -> Result<bool, Error> {
    let timeline = trend_timeline(time_ms, MINUTE_MS, 1);
    let metric = condition.to_metric(condition.condition.clone());
    Ok(!context.reader.with_timeline(session, &timeline).read_definition(metric).await?.is_empty())
}

/// Returns whether a condition has any result at one time within its required duration.
async fn may_hold(
    context: &InspectionContext<'_>,
    index: usize,
    condition: &ConditionDefinition,
) -> Result<bool, Error> {
    let interval_ms = condition.duration_ms - MINUTE_MS;
    if interval_ms <= MINUTE_MS {
        return has_result(context, context.session, condition, context.window.end_ms).await;
    }

    let time_ms = context.settled_time_ms(interval_ms);
    let fork = context.session.fork();
    let compute = async { Ok(vec![has_result(context, &fork, condition, time_ms).await?]) };
    let key = metric_summary_key(format!("condition {index}"), time_ms);
    Ok(context.session.load_summary(key, 0, &fork, Box::pin(compute)).await?[0])
}

fn describe(
    condition: &ConditionDefinition,
    series: &MetricSeries,
    period: Period,
    duration_ms: i64,
) -> Option<Finding> {
    let steps = series.values.iter().rev().take_while(|value| !value.is_nan()).count();
    let onset_ms = period.end_ms - (steps as i64 - 1) * MINUTE_MS;
    if period.end_ms - onset_ms < duration_ms {
        return None;
    }

    let description = format!(
        "{}, {}",
        format_since(onset_ms, steps == series.values.len()),
        expand(&condition.summary, series, &describe_entity(&series.entity))
    );
    let mut finding = series_finding(condition.kind, series, description, period);
    if !condition.next_step.is_empty() {
        finding.summary += &format!(" Next: {}.", expand(&condition.next_step, series, &series.entity.name));
    }
    Some(Finding { severity: condition.severity, onset_s: Some(onset_ms / 1000), ..finding })
}

/// Returns the conditions whose metrics exist, with their positions.
pub(super) fn list_applicable<'a>(context: &InspectionContext<'a>) -> Vec<(usize, &'a ConditionDefinition)> {
    let conditions = context.request.definitions.conditions.iter().enumerate();
    conditions.filter(|(_, one)| one.names.iter().any(|name| context.reader.has_metric(name))).collect()
}

/// Returns the time for which a sample may count, so that `duration_ms` still needs several of them.
fn tolerated_interval_ms(duration_ms: i64) -> i64 {
    MAX_SCRAPE_INTERVAL_MS.min(duration_ms * 2 / 3)
}

fn has_gap(series: &MetricSeries) -> bool {
    series.values.iter().skip_while(|value| value.is_nan()).any(|value| value.is_nan())
}

/// Returns the problems for which a condition has held for `duration_ms`, and whether any of its series has a gap.
async fn confirm(
    context: &InspectionContext<'_>,
    condition: &ConditionDefinition,
    duration_ms: i64,
) -> Result<(Vec<Finding>, bool), Error> {
    let timeline = Timeline::until(context.window.end_ms, MINUTE_MS, duration_ms / MINUTE_MS + ONSET_MINUTES)
        .with_scrape_interval(tolerated_interval_ms(duration_ms));
    let mut reader = context.reader.with_timeline(context.session, &timeline);
    // In a longer range, a single event would outlast a short duration.
    if duration_ms < RARE_SAMPLES_DURATION_MS {
        reader.rare_metrics = &[];
    }
    let to_finding = |series: &MetricSeries| describe(condition, series, timeline.period(), duration_ms);

    let series = reader.read_definition(condition.to_metric(condition.full_query())).await?;
    let mut findings = Vec::from_iter(series.iter().filter_map(to_finding));
    let mut has_gaps = series.iter().any(has_gap);

    if let Some(query) = condition.ongoing_query().filter(|_| context.incidents.iter().any(is_open)) {
        let series = reader.read_definition(condition.to_metric(query)).await?;
        findings
            .extend(series.iter().filter_map(to_finding).filter(|one| context.find_incident(one).is_some()));
        has_gaps |= series.iter().any(has_gap);
    }
    Ok((findings, has_gaps))
}

#[tricord_runtime::boxed_future]
pub(super) async fn detect(context: &InspectionContext<'_>) -> Result<Vec<Finding>, Error> {
    let mut findings = Vec::new();
    for (index, condition) in list_applicable(context) {
        if may_hold(context, index, condition).await? {
            let (regular, has_gaps) = confirm(context, condition, condition.duration_ms).await?;
            findings.extend(regular);

            // With rare samples, a gauge has gaps, and a rate may have no values at all.
            let may_be_rare =
                has_gaps || condition.names.iter().any(|name| context.reader.has_rare_samples(name));
            if may_be_rare && condition.duration_ms < RARE_SAMPLES_DURATION_MS {
                findings.extend(confirm(context, condition, RARE_SAMPLES_DURATION_MS).await?.0);
            }
        }
    }
    Ok(findings)
}
