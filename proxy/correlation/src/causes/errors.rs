//! Finds where the affected service's errors originate. Errors may be too rare for the general sample, so the
//! data nodes count them exactly, and a separate sample of failed traces divides them among their origins.

use tricord_proxy_engine::Error;

use super::finding::{
    Evidence, EvidenceKind, Finding, QueryLanguage, format_proportion, rate_increase_score,
};
use super::sample::{
    Observation, OperationKey, SampleComparison, SampleOptions, SpanEvent, TraceSample, event_id,
};
use crate::period::Period;
use crate::resource::ServiceId;
use crate::session::CorrelationSession;
use crate::significance::Proportion;

const FAILED_SAMPLE: SampleOptions = SampleOptions { slices: 2, failed_only: true };

/// The failures of a service in one period.
struct ServiceFailures {
    /// The failed spans among all spans of the service.
    spans: Proportion,
    sample: TraceSample,
}

impl ServiceFailures {
    async fn load(
        session: &CorrelationSession<'_>,
        service: &ServiceId,
        period: Period,
    ) -> Result<Self, Error> {
        let query = format!("{{ {} }} | count_over_time() by (status)", service.span_condition());
        let mut spans = Proportion::new(0, 0);
        for series in session.evaluate_traceql(&query, period).await? {
            let count: f64 = series.points.iter().filter(|count| count.is_finite()).sum();
            spans.total += count;
            if series.labels.iter().any(|(_, status)| status.to_string() == "error") {
                spans.hits += count;
            }
        }
        let options = SampleOptions {
            slices: if spans.hits > 0.0 { FAILED_SAMPLE.slices } else { 0 },
            ..FAILED_SAMPLE
        };
        Ok(Self { spans, sample: TraceSample::load(session, service, period, options).await? })
    }

    /// Returns the observations in which an error originated in the operation.
    fn origins(&self, key: &OperationKey) -> Vec<&Observation> {
        let (observations, event) = (self.sample.operations.get(key), event_id(&SpanEvent::ErrorOrigin));
        observations
            .into_iter()
            .flatten()
            .filter(|one| one.any_events.binary_search(&event).is_ok())
            .collect()
    }

    /// Estimates the share of the service's spans that failed because of the operation.
    fn attributed_to(&self, key: &OperationKey) -> Proportion {
        let share = Proportion::new(self.origins(key).len(), self.sample.traces).share().min(1.0);
        Proportion { hits: self.spans.hits * share, ..self.spans }
    }
}

pub(super) async fn detect(
    session: &CorrelationSession<'_>,
    service: &ServiceId,
    samples: &SampleComparison,
) -> Result<Vec<Finding>, Error> {
    let window = ServiceFailures::load(session, service, samples.window.period).await?;
    if window.sample.traces == 0 {
        return Ok(Vec::new());
    }
    let baseline = ServiceFailures::load(session, service, samples.baseline.period).await?;
    let mut findings = Vec::new();
    for key in window.sample.operations.keys() {
        let origins = window.origins(key);
        // A single failed trace can have any number of failed spans, and is never a finding.
        if origins.len() < 2 {
            continue;
        }
        let (now, before) = (window.attributed_to(key), baseline.attributed_to(key));
        let evidence = Evidence {
            kind: EvidenceKind::Errors,
            description: format!(
                "{key} fails first in {} failed requests; {:.2}% of the spans of {service} fail because of \
                 it, compared with {:.2}% in the baseline",
                format_proportion(Proportion::new(
                    origins.len().min(window.sample.traces),
                    window.sample.traces
                )),
                now.share() * 100.0,
                before.share() * 100.0
            ),
            language: QueryLanguage::Traceql,
            query: format!("{{ {} && status = error }}", key.span_condition()),
            period: samples.window.period,
        };
        findings.push(
            Finding::for_operation(key, &samples.baseline, rate_increase_score(now, before), evidence)
                .with_affected(origins),
        );
    }
    Ok(findings)
}
