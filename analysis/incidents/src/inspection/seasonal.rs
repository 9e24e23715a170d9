//! Finds the services whose requests have left the range of their own history, however slowly.

use std::collections::{BTreeMap, BTreeSet};

use tricord_api::types::causes::{AffectedEndpoint, CauseEvidence, EvidenceKind};
use tricord_api::types::inspection::{Finding, FindingKind, Severity};
use tricord_correlation::causes::TIME_WEIGHT;
use tricord_correlation::changes::entry_query;
use tricord_correlation::period::{HOUR_MS, MAX_SCRAPE_INTERVAL_MS, Period};
use tricord_correlation::reader::{
    Operation, OperationScope, OperationSums, RequestSums, Timeline, service_entity,
};
use tricord_correlation::resource::ServiceId;
use tricord_correlation::significance::{SIGNIFICANT_SURPRISE, poisson_surprise};
use tricord_correlation::wording::{format_since, format_value, new_finding};
use tricord_engine::Error;
use tricord_engine::catalog::CatalogEntry;

use super::abrupt::SLOT_MS;
use super::context::{InspectionContext, WINDOW_MS};
use super::history::{MIN_SAMPLES, NormalRange, RequestHistory, read_requests};
use super::indicator::Indicator;

const STEP_MS: i64 = WINDOW_MS;
const SLOT_STEPS: usize = (SLOT_MS / STEP_MS) as usize;
/// A service with few requests needs this many steps for a significant result.
const MAX_STEPS: usize = 3 * SLOT_STEPS;
/// A mean latency must exceed the usual one by this many standard errors, if durations vary as much as their mean.
const MIN_STANDARD_ERRORS: f64 = 5.0;
/// The time before the onset that the evidence shows.
const EVIDENCE_MS: i64 = 24 * HOUR_MS;

/// An indicator of a service that is outside of its normal range.
pub(super) struct SeasonalDeviation<'a> {
    pub(super) service: &'a ServiceId,
    pub(super) indicator: Indicator,
    pub(super) range: NormalRange,
    pub(super) value: f64,
    /// The number of steps since the onset.
    steps: usize,
}

impl SeasonalDeviation<'_> {
    pub(super) fn severity(&self) -> Severity {
        // Traffic that fades slowly may be a holiday or the first weekend.
        let is_fading = self.indicator == Indicator::Traffic && self.steps == MAX_STEPS;
        if self.indicator.is_worse(self.value, self.range.critical_limit) && !is_fading {
            Severity::Critical
        } else {
            Severity::Warning
        }
    }
}

/// Returns the value of the last `count` steps if it is abnormal, significant and not merely the result of a past spike.
fn test_steps(indicator: Indicator, range: NormalRange, steps: &[RequestSums], count: usize) -> Option<f64> {
    let (earlier, steps) = steps.split_at(steps.len() - count);
    let sums = RequestSums::from_steps(steps);
    let value = indicator.value(sums, count as i64 * STEP_MS);

    let is_significant = match indicator {
        Indicator::Failures => {
            let expected = sums.samples * range.usual.midpoint(range.limit);
            poisson_surprise(sums.samples * value, expected) >= SIGNIFICANT_SURPRISE
        }
        Indicator::Latency => {
            let standard_error = range.usual / sums.samples.sqrt();
            range.usual > 0.0
                && sums.samples >= MIN_SAMPLES
                && value - range.usual >= MIN_STANDARD_ERRORS * standard_error
        }
        // If the requests arrive in rare samples, a short period may merely lack one of them.
        Indicator::Traffic => {
            earlier.windows(2).filter(|pair| pair[0].count == 0.0 && pair[1].count > 0.0).count() < 2
        }
    };

    let abnormal = list_abnormal(indicator, range, steps);
    let is_lasting = 2 * abnormal.iter().filter(|(_, is_abnormal)| *is_abnormal).count() > abnormal.len();
    (indicator.is_worse(value, range.limit) && is_significant && is_lasting && abnormal.last()?.1)
        .then_some(value)
}

/// Returns the index of each step that has a value, and whether that is nearer to the limit than to the usual value.
fn list_abnormal(indicator: Indicator, range: NormalRange, steps: &[RequestSums]) -> Vec<(usize, bool)> {
    let values = steps.iter().map(|step| indicator.value(*step, STEP_MS)).enumerate();
    let known = values.filter(|(_, value)| !value.is_nan());
    known
        .map(|(index, value)| (index, indicator.is_worse(value, range.usual.midpoint(range.limit))))
        .collect()
}

/// The history of the services, and their last half hour from the same source.
pub(super) struct SeasonalComparison {
    pub(super) history: RequestHistory,
    operations: Vec<Operation>,
    services: BTreeMap<ServiceId, OperationSums>,
    /// A resource of each service that runs without requests.
    idle: BTreeMap<ServiceId, CatalogEntry>,
    /// The services whose level must not become normal, because they have an incident.
    frozen: BTreeSet<ServiceId>,
    end_ms: i64,
}

impl SeasonalComparison {
    #[tricord_runtime::boxed_future]
    pub(super) async fn load(context: &InspectionContext<'_>) -> Result<Self, Error> {
        let history = RequestHistory::load(context).await?;
        let end_ms = context.window.end_ms;

        let mut operations = Vec::new();
        if !history.is_empty() {
            let timeline = Timeline::until(end_ms, STEP_MS, MAX_STEPS as i64);
            operations = read_requests(context, context.session, context.resources, &timeline).await?;
        }

        // Traffic that does not return in the morning leaves no operations.
        let mut services = OperationSums::by_service(&operations, MAX_STEPS);
        let mut idle = BTreeMap::new();
        if !history.is_empty() && context.session.is_complete() {
            for entry in context.list_running(MAX_SCRAPE_INTERVAL_MS) {
                let service = ServiceId::from(&entry.resource);
                let scopes = &mut services.entry(service.clone()).or_default().scopes;
                if !scopes.contains_key(&OperationScope::Requests)
                    && context.requests_of(&service).count == 0.0
                {
                    scopes.insert(OperationScope::Requests, vec![RequestSums::default(); MAX_STEPS]);
                    idle.insert(service, entry.clone());
                }
            }
        }

        let frozen = context.frozen.of_services.keys().cloned().collect();
        Ok(Self { history, operations, services, idle, frozen, end_ms })
    }

    /// Returns an indicator of the last `duration_ms`, if the service has recent requests.
    pub(super) fn current_value(
        &self,
        service: &ServiceId,
        indicator: Indicator,
        duration_ms: i64,
    ) -> Option<f64> {
        let steps = &self.services.get(service)?.requests()?[MAX_STEPS - (duration_ms / STEP_MS) as usize..];
        Some(indicator.value(RequestSums::from_steps(steps), duration_ms))
    }

    /// Returns the deviations of the services that run, or have had requests in the last half hour.
    pub(super) fn find_deviations(&self) -> Vec<SeasonalDeviation<'_>> {
        let test = |service, steps: &[RequestSums], indicator| {
            let history = self.history.get(service, indicator);
            let range = history.normal_range()?;
            let value = [SLOT_STEPS, MAX_STEPS]
                .into_iter()
                .find_map(|count| test_steps(indicator, range, steps, count))
                .filter(|value| self.frozen.contains(service) || !history.is_established(range, *value))?;

            let abnormal = list_abnormal(indicator, range, steps);
            let (first, _) = abnormal.into_iter().rev().take_while(|(_, is_abnormal)| *is_abnormal).last()?;
            Some(SeasonalDeviation { service, indicator, range, value, steps: MAX_STEPS - first })
        };

        let serving = self.services.iter().filter_map(|(service, sums)| Some((service, sums.requests()?)));
        serving
            .flat_map(|(service, steps)| Indicator::ALL.map(|indicator| test(service, steps, indicator)))
            .flatten()
            .collect()
    }

    /// Returns the finding of a deviation for which root cause analysis has no explanation.
    pub(super) fn describe(&self, deviation: &SeasonalDeviation<'_>) -> Option<Finding> {
        let SeasonalDeviation { service, indicator, range, value, steps } = *deviation;
        let [shown, usual] = [value, range.usual].map(|value| format_value(value, indicator.unit()));
        let mut affected = AffectedEndpoint {
            service: service.clone(),
            endpoint: String::new(),
            failed_share: 0.0,
            missing_share: 0.0,
            added_seconds: 0.0,
        };

        let subject = indicator.title();
        let next_step = match indicator {
            Indicator::Failures => {
                affected.failed_share = value - range.usual;
                "read the errors"
            }
            Indicator::Latency => {
                affected.added_seconds = value - range.usual;
                "check the load, the dependencies and the recent changes"
            }
            Indicator::Traffic => {
                affected.failed_share = 1.0 - value / range.usual;
                affected.missing_share = affected.failed_share;
                "check the clients, the DNS records and the load balancers"
            }
        };

        let count = |operation: &&Operation| operation.count_requests(indicator == Indicator::Failures);
        let own = self.operations.iter().filter(|operation| operation.service() == service);
        let (language, query) = match self.idle.get(service) {
            Some(entry) => (entry.signal.into(), entry_query(entry)),
            None => {
                own.max_by(|a, b| count(a).total_cmp(&count(b)))?.chart_query(indicator == Indicator::Latency)
            }
        };

        let onset_ms = self.end_ms - steps as i64 * STEP_MS;
        let description = format!(
            "{}, the {subject} of {service} is {shown} instead of the {usual} that is usual at this time",
            format_since(onset_ms, steps == MAX_STEPS)
        );
        let period = Period { start_ms: onset_ms, end_ms: self.end_ms }.widen(EVIDENCE_MS, 0);
        let evidence =
            CauseEvidence { kind: EvidenceKind::Impact, description, language, query, period, count: None };

        Some(Finding {
            severity: deviation.severity(),
            symptom: indicator.symptom().to_owned(),
            check: indicator.check_name().to_owned(),
            onset_s: Some(onset_ms / 1000),
            harm: Some(affected.failed_share + (TIME_WEIGHT * affected.added_seconds / value).max(0.0)),
            path: vec![service_entity(service)],
            affected: vec![affected],
            ..new_finding(
                FindingKind::Harm,
                service_entity(service),
                evidence,
                &format!("{next_step} of {service}"),
            )
        })
    }
}
