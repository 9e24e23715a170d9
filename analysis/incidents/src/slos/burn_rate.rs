//! Multi-window burn rates. The long window shows that enough of the budget was used, and the short one that it still is.

use tricord_api::types::causes::{CauseEvidence, EvidenceKind};
use tricord_api::types::entities::{EntityId, EntityKind};
use tricord_api::types::inspection::{Finding, FindingKind, Severity};
use tricord_api::types::slos::{SloBurnRate, SloDefinition};
use tricord_correlation::QueryLanguage;
use tricord_correlation::missed_requests::{CallerCache, MissedRequestSearch};
use tricord_correlation::period::{DAY_MS, HOUR_MS, MINUTE_MS, Period};
use tricord_correlation::reader::service_entity;
use tricord_correlation::session::CorrelationSession;
use tricord_correlation::wording::{format_number, new_finding};
use tricord_engine::Error;
use tricord_model::HumanDuration;

use super::counter::{EventCounter, EventCounts};
use super::definition::{allowed_share, period_ms, period_until, service_of};
use super::increments::WINDOW_PLACEHOLDER;

const STEP_MS: i64 = 5 * MINUTE_MS;
/// Windows up to this length are sums of steps, and longer ones are queried separately.
const STEPPED_MS: i64 = 6 * HOUR_MS;
/// The events in a longer gap between two samples are too old to indicate the current rate. A daily job has shorter gaps.
const MAX_GAP_MS: i64 = DAY_MS + HOUR_MS;
/// Fewer bad events in the long window never exceed a threshold.
const MIN_BAD_EVENTS: f64 = 5.0;

/// Two windows, and the share of the budget that the longer one may use.
struct BurnWindows {
    long_ms: i64,
    short_ms: i64,
    budget_share: f64,
    severity: Severity,
}

impl BurnWindows {
    /// Returns the threshold. It is at most halfway from 1 to the rate of a total outage, so that every SLO can exceed it.
    fn threshold(&self, definition: &SloDefinition) -> f64 {
        let scaled = self.budget_share * period_ms(definition) as f64 / self.long_ms as f64;
        let outage_rate = 1.0 / allowed_share(definition);
        scaled.min(f64::midpoint(1.0, outage_rate)).max(1.0)
    }
}

/// For 30 days, the thresholds are 14.4, 6, 3 and 1.
const WINDOWS: [BurnWindows; 4] = [
    BurnWindows { long_ms: HOUR_MS, short_ms: STEP_MS, budget_share: 0.02, severity: Severity::Critical },
    BurnWindows {
        long_ms: 6 * HOUR_MS,
        short_ms: 30 * MINUTE_MS,
        budget_share: 0.05,
        severity: Severity::Critical,
    },
    BurnWindows { long_ms: DAY_MS, short_ms: 2 * HOUR_MS, budget_share: 0.1, severity: Severity::Warning },
    BurnWindows {
        long_ms: 3 * DAY_MS,
        short_ms: 6 * HOUR_MS,
        budget_share: 0.1,
        severity: Severity::Warning,
    },
];

/// Returns the burn rates that end at `end_ms`. Unless `is_complete` is set, it omits those whose short window is below
/// the threshold, which saves reading their long windows.
pub(super) async fn measure(
    counter: &EventCounter<'_>,
    definition: &SloDefinition,
    end_ms: i64,
    is_complete: bool,
) -> Result<Vec<SloBurnRate>, Error> {
    let steps = counter.count(end_ms, STEP_MS, STEPPED_MS / STEP_MS, MAX_GAP_MS).await?;
    let recent =
        |window_ms: i64| EventCounts::sum(steps.iter().rev().take((window_ms / STEP_MS) as usize).copied());
    let rate = |counts: EventCounts| {
        if counts.bad > 0.0 { counts.bad / counts.total / allowed_share(definition) } else { 0.0 }
    };

    let mut rates = Vec::new();
    for windows in WINDOWS.iter().filter(|windows| windows.long_ms <= period_ms(definition)) {
        let threshold = windows.threshold(definition);
        let short_rate = rate(recent(windows.short_ms));
        if !is_complete && short_rate <= threshold {
            continue;
        }

        let long = match windows.long_ms {
            ..=STEPPED_MS => recent(windows.long_ms),
            _ => EventCounts::sum(counter.count(end_ms, windows.long_ms, 1, MAX_GAP_MS).await?.into_iter()),
        };
        rates.push(SloBurnRate {
            long_window: HumanDuration::from_millis(windows.long_ms.unsigned_abs()),
            short_window: HumanDuration::from_millis(windows.short_ms.unsigned_abs()),
            long_rate: rate(long),
            short_rate,
            threshold: (threshold * 100.0).round() / 100.0,
            severity: windows.severity,
            is_exceeded: short_rate > threshold && rate(long) > threshold && long.bad >= MIN_BAD_EVENTS,
        });
    }
    Ok(rates)
}

/// Returns a finding if an SLO exceeds a burn rate at `time_ms`.
pub(super) async fn check(
    session: &CorrelationSession<'_>,
    callers: &CallerCache,
    name: &str,
    definition: &SloDefinition,
    time_ms: i64,
) -> Result<Option<Finding>, Error> {
    let end_ms = period_until(definition, time_ms)?.end_ms;
    let now = Period { start_ms: end_ms, end_ms };
    let measure_since = async |duration_ms: i64, is_upper_bound: bool| {
        let search = MissedRequestSearch { session, callers, is_upper_bound };
        let counter = EventCounter::new(search, name, definition, now.widen(duration_ms, 0)).await?;
        let rates = measure(&counter, definition, end_ms, false).await?;
        Ok::<_, Error>((counter, rates))
    };

    // The calls that missed a service are counted exactly only if a short window may exceed its threshold.
    let (mut counter, mut rates) = measure_since(STEPPED_MS, true).await?;
    if let Some(longest) = rates.last().filter(|_| counter.language == QueryLanguage::Traceql) {
        (counter, rates) = measure_since(longest.long_window.as_millis().cast_signed(), false).await?;
    }
    let Some(rate) = rates.into_iter().find(|rate| rate.is_exceeded) else { return Ok(None) };

    let description = format!(
        "the SLO {name} ({}% in {}) has used its error budget {} times as fast as it allows in the last {}, and {} times in \
         the last {}",
        definition.objective,
        definition.period,
        format_number(rate.long_rate),
        rate.long_window,
        format_number(rate.short_rate),
        rate.short_window
    );
    let evidence = CauseEvidence {
        kind: EvidenceKind::ErrorBudget,
        description,
        language: counter.language,
        query: counter.bad_query.replace(WINDOW_PLACEHOLDER, "5m"),
        period: now.widen(rate.long_window.as_millis().cast_signed(), 0),
        count: None,
    };

    let entity = EntityId { kind: EntityKind::Slo, name: name.to_owned(), ..EntityId::default() };
    let service = Some(service_of(definition)).filter(|service| !service.name.is_empty());
    Ok(Some(Finding {
        severity: rate.severity,
        symptom: "burn rate".to_owned(),
        // The bad events may be anywhere in the short window.
        onset_s: Some((end_ms - rate.short_window.as_millis().cast_signed()) / 1000),
        path: service.iter().map(service_entity).collect(),
        ..new_finding(FindingKind::SloBurn, entity, evidence, "find out what the bad events have in common")
    }))
}
