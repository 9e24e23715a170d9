//! Explains the services whose requests have changed, with root cause analysis.

use std::collections::BTreeSet;
use std::sync::Arc;

use tricord_api::types::causes::Cause;
use tricord_api::types::inspection::{Finding, FindingKind, Severity};
use tricord_correlation::causes::{
    AnalysisDepth, AnalysisHints, CausesRequest, SILENCE_SYMPTOM, analyze_entities, analyze_system,
    history_of,
};
use tricord_correlation::period::{DAY_MS, HOUR_MS, Period};
use tricord_correlation::reader::{OperationScope, OperationSums, service_entity};
use tricord_correlation::resource::ServiceId;
use tricord_correlation::significance::MIN_FACTOR;
use tricord_engine::Error;

use super::abrupt::{BaselineLevels, read_rate};
use super::context::{InspectionContext, WINDOW_MS};
use super::indicator::Indicator;
use super::seasonal::{SeasonalComparison, SeasonalDeviation};
use super::severity::SeverityRater;

/// A caller can suffer this much more than its callee, because a request makes several calls.
const MAX_AMPLIFICATION: f64 = 10.0;

fn to_finding(cause: Cause) -> Finding {
    let check = Indicator::from_symptom(&cause.symptom)
        .map_or(cause.symptom.as_str(), |one| one.check_name())
        .to_owned();
    Finding {
        kind: if cause.harm.is_some() { FindingKind::Harm } else { FindingKind::Anomaly },
        severity: Severity::Info,
        check,
        entity: cause.entity,
        instance: cause.instance,
        cluster: String::new(),
        summary: cause.summary,
        symptom: cause.symptom,
        onset_s: cause.onset.map(|onset| onset as i64),
        recovered_s: cause.recovered.map(|end| end as i64),
        predicted_s: None,
        harm: cause.harm,
        confidence: Some(cause.confidence),
        path: cause.path,
        affected: cause.affected,
        change: cause.change,
        evidence: cause.evidence,
    }
}

fn involves(finding: &Finding, service: &ServiceId) -> bool {
    finding.path.contains(&service_entity(service))
        || finding.affected.iter().any(|endpoint| endpoint.service == *service)
}

/// Returns some services, and those that calls or shared databases connect with them.
fn list_connected(context: &InspectionContext<'_>, changed: &[&ServiceId]) -> BTreeSet<ServiceId> {
    let mut services = BTreeSet::from_iter(changed.iter().copied());
    let mut peers = BTreeSet::new();
    loop {
        let known = services.len() + peers.len();
        for (service, sums) in &context.services {
            let members = sums.callees.iter().chain([service]);
            if members.clone().any(|member| services.contains(member))
                || sums.peers.iter().any(|peer| peers.contains(peer))
            {
                services.extend(members);
                peers.extend(&sums.peers);
            }
        }
        if services.len() + peers.len() == known {
            return services.into_iter().cloned().collect();
        }
    }
}

/// Compares the window with a baseline, or with the default one. In a large tenant, it omits unconnected services.
async fn find_causes(
    context: &InspectionContext<'_>,
    changed: &[&ServiceId],
    baseline: Option<Period>,
    hints: AnalysisHints,
) -> Result<Vec<Cause>, Error> {
    let is_in_directory =
        baseline.is_none_or(|own| own.start_ms >= history_of(context.window, None).start_ms);
    let hints = AnalysisHints {
        services: (!context.resources.directory.is_small()).then(|| list_connected(context, changed)),
        recoveries_ms: context
            .incidents
            .iter()
            .filter_map(|incident| Some(incident.recovered_s? * 1000))
            .collect(),
        has_only_span_metrics: is_in_directory && context.has_only_span_metrics(),
        lacks_requests: context.lacks_requests,
        ..hints
    };
    let request = CausesRequest {
        service: ServiceId::default(),
        window: context.window,
        baseline,
        onset_ms: None,
        hints,
        now_ms: context.request.now_ms,
        definitions: Arc::clone(&context.request.definitions),
    };

    let depth = AnalysisDepth::Routine;
    let analysis = if is_in_directory {
        analyze_entities(context.session, &request, depth, &context.resources.directory).await?
    } else {
        analyze_system(context.session, &request, depth).await?
    };
    Ok(analysis.report.causes)
}

/// Returns the causes of some changed services. Other causes are only `info`, because they are found by coincidence.
async fn explain_changes(
    rater: &SeverityRater<'_>,
    changed: &[&ServiceId],
    baseline: Option<Period>,
    needs_symptom: bool,
) -> Result<Vec<Finding>, Error> {
    let services = &rater.context.services;
    let hints = AnalysisHints { needs_symptom, is_periodic: true, ..AnalysisHints::default() };
    let findings = find_causes(rater.context, changed, baseline, hints).await?.into_iter().map(|cause| {
        let is_caller =
            |service| services.get(service).is_some_and(|sums| sums.callees.contains(&cause.service));
        let is_adjacent = changed.iter().any(|service| **service == cause.service || is_caller(*service));

        // The caller of a failing database must keep its baseline too, even if it handles the failures.
        let service = service_entity(&cause.service);
        let mut finding = to_finding(cause);
        if finding.nearest_service().is_none() && finding.check == Indicator::Failures.check_name() {
            finding.path.insert(0, service);
        }

        if is_adjacent || changed.iter().any(|service| involves(&finding, service)) {
            rater.rate(&mut finding);
        }
        finding
    });
    Ok(findings.collect())
}

/// Returns a service and the services that it calls, directly or not.
fn list_downstream<'a>(
    context: &'a InspectionContext<'_>,
    service: &'a ServiceId,
) -> BTreeSet<&'a ServiceId> {
    let mut reached = BTreeSet::from([service]);
    let mut pending = vec![service];
    while let Some(caller) = pending.pop() {
        let callees = context.services.get(caller).into_iter().flat_map(|sums| &sums.callees);
        pending.extend(callees.filter(|callee| reached.insert(*callee)));
    }
    reached
}

/// Raises the severity of the finding that explains a deviation, and returns whether there is one. Failures and latency
/// spread to callers, and any harm can take the traffic of callees away.
fn absorb(
    context: &InspectionContext<'_>,
    findings: &mut [Finding],
    deviation: &SeasonalDeviation<'_>,
) -> bool {
    let downstream =
        Vec::from_iter(list_downstream(context, deviation.service).into_iter().map(service_entity));
    let min_rise = (deviation.value - deviation.range.usual) / MAX_AMPLIFICATION;
    let explains = |finding: &&mut Finding| {
        let has_failures =
            |min_share| finding.affected.iter().any(|endpoint| endpoint.failed_share > min_share);
        let is_downstream = || {
            involves(finding, deviation.service)
                || finding.nearest_service().is_some_and(|own| downstream.contains(own))
        };
        match deviation.indicator {
            _ if finding.nearest_service() == Some(&service_entity(deviation.service))
                && finding.check == deviation.indicator.check_name() =>
            {
                true
            }
            Indicator::Failures => {
                has_failures(min_rise) && finding.symptom != SILENCE_SYMPTOM && is_downstream()
            }
            Indicator::Latency => {
                finding.affected.iter().any(|endpoint| endpoint.added_seconds > min_rise) && is_downstream()
            }
            Indicator::Traffic => {
                has_failures(0.0)
                    && finding
                        .affected
                        .iter()
                        .any(|entry| list_downstream(context, &entry.service).contains(deviation.service))
            }
        }
    };

    let Some(finding) = findings.iter_mut().find(explains) else { return false };
    finding.severity = finding.severity.max(deviation.severity());
    true
}

/// Returns whether a service has lost only spans. Unlike its history, its levels are scaled to its request counters.
async fn is_sampled_less(context: &InspectionContext<'_>, deviation: &SeasonalDeviation<'_>) -> bool {
    let rate = Indicator::Traffic.value(context.requests_of(deviation.service), WINDOW_MS);
    if rate <= MIN_FACTOR * deviation.value {
        return false;
    }

    let yesterday = read_rate(context, deviation.service, OperationScope::Requests, DAY_MS).await;
    yesterday.is_ok_and(|usual| usual > 0.0 && MIN_FACTOR * rate > usual)
}

/// Adds the deviations from the history that no finding explains. Their cause is searched with yesterday as the baseline.
async fn add_deviations(rater: &SeverityRater<'_>, findings: &mut Vec<Finding>) {
    let SeverityRater { context, seasonal, .. } = rater;
    let mut deviations = Vec::new();
    for deviation in seasonal.find_deviations() {
        let is_unreported = deviation.indicator == Indicator::Traffic
            && (context.lacks_requests || is_sampled_less(context, &deviation).await);
        if !is_unreported && !absorb(context, findings, &deviation) {
            deviations.push(deviation);
        }
    }

    // A service that makes no calls is its own cause.
    let mut added = Vec::new();
    let has_calls =
        |one: &SeasonalDeviation<'_>| context.services.get(one.service).is_some_and(OperationSums::has_calls);
    let callers = Vec::from_iter(deviations.iter().filter(|one| has_calls(one)).map(|one| one.service));
    if !callers.is_empty() {
        let end_ms = context.window.end_ms - DAY_MS;
        let yesterday = Period { start_ms: end_ms - HOUR_MS, end_ms };
        let causes = find_causes(context, &callers, Some(yesterday), AnalysisHints::default()).await;
        added.extend(
            context.session.skip_failed("the comparison with yesterday", causes).into_iter().map(to_finding),
        );
    }

    // The origin of a problem comes first, so that it absorbs the others.
    deviations.sort_by_cached_key(|one| {
        let reach = list_downstream(context, one.service).len();
        if one.indicator == Indicator::Traffic { usize::MAX - reach } else { reach }
    });
    for deviation in &deviations {
        if !absorb(context, &mut added, deviation) {
            added.extend(seasonal.describe(deviation));
        }
    }
    findings.extend(added.into_iter().filter(|finding| finding.severity > Severity::Info));
}

/// Returns the findings about requests. `changed` are further services to explain.
#[tricord_runtime::boxed_future]
pub(super) async fn detect(
    context: &InspectionContext<'_>,
    levels: &BaselineLevels,
    mut changed: BTreeSet<ServiceId>,
) -> Result<Vec<Finding>, Error> {
    // Most changes of requests are noise, and a large tenant has one every minute.
    let needs_symptom = changed.is_empty() && !context.resources.directory.is_small();

    changed.extend(levels.find_changed(context).await?);
    let rater = SeverityRater { context, levels, seasonal: SeasonalComparison::load(context).await? };

    // Each service has differed from its own baseline, so the oldest one can explain them all.
    let (lasting, recent): (Vec<_>, Vec<_>) =
        changed.iter().partition(|service| context.frozen.of_services.contains_key(*service));
    let oldest =
        lasting.iter().map(|service| context.baseline_of(service)).min_by_key(|period| period.end_ms);

    let mut findings = Vec::new();
    if oldest.is_some() {
        findings = explain_changes(&rater, &lasting, oldest, needs_symptom).await?;
        findings.retain(|finding| finding.severity > Severity::Info);
    }

    let mut minor = Vec::new();
    if !recent.is_empty() || context.wants_minor_findings {
        minor = explain_changes(&rater, &recent, context.frozen.of_tenant, needs_symptom).await?;
        findings.extend(minor.extract_if(.., |finding| finding.severity > Severity::Info));
    }

    add_deviations(&rater, &mut findings).await;
    findings.extend(minor);
    Ok(findings)
}
