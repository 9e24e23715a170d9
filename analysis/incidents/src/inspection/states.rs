//! Finds the metrics whose current value is a problem, whatever their baseline is.

use std::collections::BTreeSet;

use tricord_api::types::causes::{CauseEvidence, EvidenceKind};
use tricord_api::types::entities::{EntityId, EntityKind, MetricRole};
use tricord_api::types::inspection::{Finding, FindingKind, Severity};
use tricord_correlation::QueryLanguage;
use tricord_correlation::definitions::MetricDefinition;
use tricord_correlation::period::{DAY_MS, MAX_SCRAPE_INTERVAL_MS, MINUTE_MS, Period};
use tricord_correlation::reader::{MetricSeries, Timeline, host_entity, split_address};
use tricord_correlation::wording::{
    describe_entity, format_date_and_time, format_since, format_value, new_finding,
};
use tricord_engine::Error;

use super::context::{InspectionContext, trend_timeline};
use super::metric_history;
use super::removals::cluster_name;

/// A state must last this long, which is longer than a restart or a deployment.
const MIN_DURATION_MS: i64 = 2 * MINUTE_MS;
/// A restart metric stays above zero for 3 minutes, so a loop keeps it there for most of a longer period.
const RESTART_PERIOD_MS: i64 = 15 * MINUTE_MS;
const MIN_RESTARTING_MS: i64 = 7 * MINUTE_MS;
const RECENT_RESTART_MS: i64 = 4 * MINUTE_MS;
/// The shares of a limit at which a resource is nearly exhausted, and exhausted.
pub(super) const SATURATED_SHARE: f64 = 0.95;
const EXHAUSTED_SHARE: f64 = 0.995;
pub(super) const EXPIRY_WARNING_MS: i64 = 14 * DAY_MS;
const EXPIRY_CRITICAL_MS: i64 = 3 * DAY_MS;
/// A certificate is renewed before only this share of its lifetime remains.
const LATE_RENEWAL_SHARE: f64 = 1.0 / 6.0;
/// A resource stays near its limit if it is there for this share of its history.
const STEADY_TIME_SHARE: f64 = 0.9;
/// The time that is read of a series in a bad state, and its steps.
const HISTORY_MS: i64 = 92 * MINUTE_MS;
const STEP_MS: i64 = 15_000;

/// Returns a finding that has a series as its evidence.
pub(super) fn series_finding(
    kind: FindingKind,
    series: &MetricSeries,
    description: String,
    period: Period,
) -> Finding {
    let evidence = CauseEvidence {
        kind: EvidenceKind::ResourceUsage,
        description,
        language: QueryLanguage::Promql,
        query: series.query(),
        period,
        count: None,
    };
    let next_step = series.next_step();

    let details = series.detail_labels();
    let symptom = format!("{} {details}", series.definition.title).trim_end_matches(" {}").to_owned();
    let instance = named_instance(series).cloned();
    Finding {
        instance,
        cluster: cluster_name(&series.labels).to_owned(),
        symptom,
        check: series.definition.title.clone(),
        ..new_finding(kind, series.entity.clone(), evidence, &next_step)
    }
}

/// Returns the instance, if the series belongs to a process of a service.
fn named_instance(series: &MetricSeries) -> Option<&String> {
    let instance = &series.process.instance;
    (series.entity.kind == EntityKind::Service && !instance.is_empty()).then_some(instance)
}

/// Returns ` on INSTANCE` for the series of a service's process, or else an empty string.
pub(super) fn describe_instance(series: &MetricSeries) -> String {
    named_instance(series).map(|instance| format!(" on {instance}")).unwrap_or_default()
}

/// The processes of an entity that one metric reports on.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct ReplicaGroup<'a> {
    entity: &'a EntityId,
    title: &'a str,
    /// Hosts with the same name in two clusters are different machines.
    cluster: Option<&'a str>,
    /// The job of a probe, and its address without the host. Another path or port is no substitute for a failing one.
    probe: Option<(Option<&'a str>, String)>,
}

impl<'a> ReplicaGroup<'a> {
    fn new(series: &'a MetricSeries) -> Self {
        let cluster = (series.entity.kind == EntityKind::Host).then(|| cluster_name(&series.labels));
        let endpoint =
            series.probed_address().map(|address| address.replacen(split_address(address).0, "", 1));
        let probe = endpoint.map(|endpoint| (series.labels.get("job"), endpoint));
        Self { entity: &series.entity, title: &series.definition.title, cluster, probe }
    }
}

/// The steps of the series in a bad state.
struct StateChecker<'a> {
    steps: &'a [Period],
    end_ms: i64,
    min_duration_ms: i64,
    /// The groups that have an available process.
    available: BTreeSet<ReplicaGroup<'a>>,
}

impl StateChecker<'_> {
    fn period_since(&self, start_ms: i64) -> Period {
        Period { start_ms, end_ms: self.end_ms }.widen(RESTART_PERIOD_MS, 0)
    }

    /// Returns the start of the steps at the end whose values all satisfy a condition, if they last long enough.
    fn lasting_since(&self, series: &MetricSeries, condition: impl Fn(f64) -> bool) -> Option<i64> {
        let values = self.steps.iter().zip(&series.values).rev();
        let (first, _) = values.take_while(|(_, value)| condition(**value)).last()?;
        (self.end_ms - first.start_ms >= self.min_duration_ms).then_some(first.start_ms)
    }

    fn check_availability(&self, series: &MetricSeries) -> Option<Finding> {
        let since_ms = self.lasting_since(series, |value| value == 0.0)?;
        let was_available = series.values.iter().any(|value| *value > 0.0);
        let has_replicas = self.available.contains(&ReplicaGroup::new(series));

        let subject = match series.describe_probe() {
            Some(address) if series.entity.kind == EntityKind::External => address,
            Some(address) => format!("{} at {address}", describe_entity(&series.entity)),
            None => format!("{}{}", describe_entity(&series.entity), describe_instance(series)),
        };
        let description = format!(
            "{}, {subject} is down ({} is 0){}",
            format_since(since_ms, !was_available),
            series.metric,
            if has_replicas { "; other instances are up" } else { "" }
        );
        let finding =
            series_finding(FindingKind::Unavailable, series, description, self.period_since(since_ms));

        // The targets on one host fail together.
        let address =
            series.process.instance.contains(':').then(|| split_address(&series.process.instance).0);
        let host = Some(series.process.node.as_str()).filter(|node| !node.is_empty()).or(address);
        let path =
            host.map(|host| vec![host_entity(&series.entity.environment, host), series.entity.clone()]);

        // A target that was never up may be unused, but a probe states that its address must work.
        let is_required = was_available || series.probed_address().is_some();
        let severity = if is_required && !has_replicas { Severity::Critical } else { Severity::Warning };
        Some(Finding { severity, onset_s: Some(since_ms / 1000), path: path.unwrap_or_default(), ..finding })
    }

    fn check_restarts(&self, series: &MetricSeries) -> Option<Finding> {
        let values = self.steps.iter().zip(&series.values);
        let recent =
            values.filter(|(step, value)| step.start_ms >= self.end_ms - RESTART_PERIOD_MS && **value > 0.0);
        let restarting: Vec<&Period> = recent.map(|(step, _)| step).collect();

        let duration_ms: i64 = restarting.iter().map(|step| step.duration_ms()).sum();
        if duration_ms < MIN_RESTARTING_MS || restarting.last()?.end_ms < self.end_ms - RECENT_RESTART_MS {
            return None;
        }

        let since_ms = restarting.first()?.start_ms;
        let description = format!(
            "{}{} has been above zero for {} of the last {} minutes",
            series.describe(),
            describe_instance(series),
            duration_ms / MINUTE_MS,
            RESTART_PERIOD_MS / MINUTE_MS
        );
        let finding =
            series_finding(FindingKind::RestartLoop, series, description, self.period_since(since_ms));
        Some(Finding { severity: Severity::Critical, onset_s: Some(since_ms / 1000), ..finding })
    }

    fn check_saturation(&self, series: &MetricSeries, limit: f64) -> Option<Finding> {
        let since_ms = self.lasting_since(series, |value| value >= SATURATED_SHARE * limit)?;
        let value = *series.values.last()?;
        let is_exhausted = |value: f64| value >= EXHAUSTED_SHARE * limit;
        // A resource that has always been full may be meant to be.
        let has_filled = series.values.iter().any(|value| !value.is_nan() && !is_exhausted(*value));

        let value_text = format_value(value, series.definition.unit);
        let description = format!("{}{} is {value_text}", series.describe(), describe_instance(series));
        let finding =
            series_finding(FindingKind::Saturation, series, description, self.period_since(since_ms));

        // So may a cache or a heap that stays near its limit. A forecast reports it if it still grows.
        let includes_garbage = series.definition.includes_garbage;
        let saturated_steps = series.values.iter().filter(|value| **value >= SATURATED_SHARE * limit).count();
        let is_full = if includes_garbage {
            self.lasting_since(series, is_exhausted).is_some()
        } else {
            is_exhausted(value)
        };
        let is_steady = includes_garbage
            && !is_full
            && saturated_steps as f64 >= STEADY_TIME_SHARE * self.steps.len() as f64;

        let severity = if is_full && has_filled {
            Severity::Critical
        } else if is_steady {
            Severity::Info
        } else {
            Severity::Warning
        };
        Some(Finding { severity, onset_s: Some(since_ms / 1000), ..finding })
    }

    fn check_expiry(&self, series: &MetricSeries) -> Option<Finding> {
        let seconds = series.values.last().filter(|value| !value.is_nan())?;
        let remaining_ms = (seconds.round() as i64).saturating_mul(1000);
        let expiry_ms = self.end_ms.saturating_add(remaining_ms);
        // Exporters report the time 0 for a certificate that has not been issued.
        if remaining_ms > EXPIRY_WARNING_MS || expiry_ms < DAY_MS {
            return None;
        }

        let (kind, verb) = match remaining_ms {
            ..=0 => (FindingKind::Saturation, "expired"),
            _ => (FindingKind::Forecast, "expires"),
        };
        let instance = describe_instance(series);
        let description =
            format!("{}{instance} {verb} at {}", series.describe(), format_date_and_time(expiry_ms));
        let finding = series_finding(kind, series, description, self.period_since(self.end_ms));

        Some(Finding {
            severity: if remaining_ms <= EXPIRY_CRITICAL_MS { Severity::Critical } else { Severity::Warning },
            symptom: format!("{}{instance}", finding.symptom),
            predicted_s: Some(expiry_ms / 1000),
            ..finding
        })
    }
}

/// Returns the comparison that selects the current values which may be a problem.
fn select_bad_values(definition: &MetricDefinition) -> Option<String> {
    match definition.role {
        MetricRole::Up => Some("== 0".to_owned()),
        MetricRole::Restarts => None,
        MetricRole::Expiry => Some(format!("<= {}", EXPIRY_WARNING_MS / 1000)),
        _ => Some(format!(">= {}", SATURATED_SHARE * definition.limit?)),
    }
}

/// Returns the longest lifetime of a certificate in seconds, if its history has a renewal.
fn find_lifetime(history: &MetricSeries) -> Option<f64> {
    let is_renewed = history.values.windows(2).any(|pair| pair[1] > pair[0]);
    is_renewed.then(|| history.values.iter().copied().fold(0.0, f64::max))
}

/// Returns whether a series is that of a short-lived certificate whose renewal is not late yet.
async fn is_awaiting_renewal(context: &InspectionContext<'_>, series: &MetricSeries) -> Result<bool, Error> {
    if series.definition.role != MetricRole::Expiry {
        return Ok(false);
    }

    let lifetime_s =
        metric_history::summarize(context, context.session, series, "lifetime", find_lifetime).await?;
    Ok(lifetime_s.is_some_and(|lifetime_s| series.last_value() > Some(LATE_RENEWAL_SHARE * lifetime_s)))
}

/// Checks the history of `suspects`, whose samples count for `interval_ms`.
/// Returns the findings, and the series with recent gaps.
async fn confirm(
    context: &InspectionContext<'_>,
    suspects: &[MetricSeries],
    interval_ms: i64,
) -> Result<(Vec<Finding>, Vec<MetricSeries>), Error> {
    let InspectionContext { session, reader, window: Period { end_ms, .. }, .. } = context;
    let select_available = |definition: &MetricDefinition| {
        let is_down = definition.role == MetricRole::Up
            && suspects.iter().any(|one| one.definition.title == definition.title);
        is_down.then(|| "> 0".to_owned())
    };
    let instant = context.instant(interval_ms);
    let available = reader.with_timeline(session, &instant).read_selected_metrics(&select_available).await?;

    let timeline = Timeline::until(*end_ms, STEP_MS, HISTORY_MS / STEP_MS).with_scrape_interval(interval_ms);
    let states = reader.with_timeline(session, &timeline).read_again(suspects).await?;
    let checker = StateChecker {
        steps: &timeline.steps,
        end_ms: *end_ms,
        min_duration_ms: MIN_DURATION_MS + interval_ms,
        available: available.iter().map(ReplicaGroup::new).collect(),
    };

    let findings = states.iter().filter_map(|series| match series.definition.role {
        MetricRole::Up => checker.check_availability(series),
        MetricRole::Restarts => checker.check_restarts(series),
        MetricRole::Expiry => checker.check_expiry(series),
        _ => checker.check_saturation(series, series.definition.limit?),
    });
    let findings = findings.collect();

    let last_steps = (MAX_SCRAPE_INTERVAL_MS / STEP_MS) as usize;
    let has_gap =
        |series: &&MetricSeries| series.values.iter().rev().take(last_steps).any(|value| value.is_nan());
    Ok((findings, states.iter().filter(has_gap).cloned().collect()))
}

#[tricord_runtime::boxed_future]
pub(super) async fn detect(context: &InspectionContext<'_>) -> Result<Vec<Finding>, Error> {
    let InspectionContext { session, reader, window: Period { end_ms, .. }, .. } = context;
    let instant = trend_timeline(*end_ms, MINUTE_MS, 1);
    let mut suspects = Vec::new();
    for series in reader.with_timeline(session, &instant).read_selected_metrics(&select_bad_values).await? {
        if !is_awaiting_renewal(context, &series).await? {
            suspects.push(series);
        }
    }

    let recent = Timeline::until(*end_ms, MINUTE_MS, RECENT_RESTART_MS / MINUTE_MS + 1);
    let select_restarts =
        |definition: &MetricDefinition| (definition.role == MetricRole::Restarts).then(|| "> 0".to_owned());
    suspects.extend(reader.with_timeline(session, &recent).read_selected_metrics(&select_restarts).await?);

    // Rare samples take longer to confirm, but then give the real onset.
    let (regular, with_gaps) = confirm(context, &suspects, 0).await?;
    let (mut findings, _) = confirm(context, &with_gaps, MAX_SCRAPE_INTERVAL_MS).await?;
    findings.extend(regular);
    Ok(findings)
}
