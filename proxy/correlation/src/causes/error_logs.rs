//! Finds services with a higher share of error lines. This covers lines without a trace ID, which the trace
//! sample does not see.

use std::collections::BTreeMap;

use tricord_api::types::causes::{CauseEvidence, EvidenceKind};
use tricord_model::logs::DETECTED_LEVEL;
use tricord_proxy_engine::Error;

use super::finding::{Finding, format_proportion, rate_increase_score};
use super::sample::SampleComparison;
use crate::QueryLanguage;
use crate::log_fields::{ERROR_LEVELS, level_filter};
use crate::period::Period;
use crate::resource::{ServiceId, ServiceSelectors, any_of};
use crate::session::CorrelationSession;
use crate::significance::Proportion;

/// The highest score. Callers log their callees' failures too, and without traces nothing shows which came
/// first, so this evidence ranks below clear evidence from traces.
const MAX_SCORE: f64 = 1.5;

/// Returns the error lines among all lines, by service name.
async fn count_errors(
    session: &CorrelationSession<'_>,
    selector: &str,
    period: Period,
) -> Result<BTreeMap<String, Proportion>, Error> {
    let series = session.count_lines(selector, &format!("service_name, {DETECTED_LEVEL}"), period).await;
    let mut counts = BTreeMap::new();
    for series in session.skip_over_limit("log levels", series)?.unwrap_or_default() {
        let get =
            |name: &str| series.labels.iter().find(|(label, _)| label == name).map_or("", |(_, value)| value);
        let lines: f64 = series.points.iter().map(|(_, lines)| lines).sum();
        let count = counts.entry(get("service_name").to_owned()).or_insert(Proportion::new(0, 0));
        count.total += lines;
        if ERROR_LEVELS.contains(&get(DETECTED_LEVEL)) {
            count.hits += lines;
        }
    }
    Ok(counts)
}

pub(super) async fn detect(
    session: &CorrelationSession<'_>,
    samples: &SampleComparison,
) -> Result<Vec<Finding>, Error> {
    // Services in the same namespace and environment share one query.
    let mut scopes: BTreeMap<String, Vec<&ServiceId>> = BTreeMap::new();
    for service in samples.window.services().into_iter().filter(|service| !service.name.is_empty()) {
        scopes.entry(service.log_scope_matchers()).or_default().push(service);
    }
    let mut findings = Vec::new();
    for (matchers, services) in scopes {
        let selector =
            format!("{{service_name=~{}{matchers}}}", any_of(services.iter().map(|one| &one.name)));
        let window = count_errors(session, &selector, samples.window.period).await?;
        if window.values().all(|count| count.hits == 0.0) {
            continue;
        }
        let baseline = count_errors(session, &selector, samples.baseline.period).await?;
        for service in services {
            let (Some(&now), Some(&before)) = (window.get(&service.name), baseline.get(&service.name)) else {
                continue;
            };
            let evidence = CauseEvidence {
                kind: EvidenceKind::ErrorLogs,
                description: format!(
                    "{} log lines of {service} are errors, compared with {} in the baseline",
                    format_proportion(now),
                    format_proportion(before)
                ),
                language: QueryLanguage::Logql,
                query: format!("{} {}", service.log_selector(), level_filter(true)),
                period: samples.window.period,
            };
            // Compress the score instead of clamping it, to keep the order among services.
            let score = rate_increase_score(now, before);
            let score = score.min(MAX_SCORE - (MAX_SCORE - 1.0) / score.max(1.0));
            findings.push(Finding::new(service.clone(), score, evidence));
        }
    }
    Ok(findings)
}
