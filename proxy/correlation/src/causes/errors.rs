//! Finds where the affected service's errors originate. Errors may be too rare for the general sample, so the
//! data nodes count them exactly, and a separate sample of failed traces divides them among their origins.

use std::collections::BTreeSet;

use tricord_api::types::causes::{CauseEvidence, EvidenceKind};
use tricord_model::TraceId;
use tricord_proxy_engine::Error;

use super::finding::{Finding, format_proportion, rate_increase_score};
use super::loader::{SampleOptions, load_sample};
use super::sample::{Observation, OperationKey, SampleComparison, SpanEvent, TraceSample, event_id};
use crate::QueryLanguage;
use crate::period::Period;
use crate::resource::{ServiceId, ServiceSelectors};
use crate::session::CorrelationSession;
use crate::significance::Proportion;

const FAILED_SAMPLE: SampleOptions = SampleOptions { slices: 4, failed_only: true };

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
        let sample = match spans.hits > 0.0 {
            true => load_sample(session, service, period, FAILED_SAMPLE).await?,
            false => TraceSample::new(period),
        };
        Ok(Self { spans, sample })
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

    /// Returns the distinct traces of `origins` among all sampled traces.
    fn trace_share(&self, origins: &[&Observation]) -> Proportion {
        let traces: BTreeSet<TraceId> = origins.iter().map(|one| one.trace).collect();
        Proportion::new(traces.len(), self.sample.trace_count())
    }
}

pub(super) async fn detect(
    session: &CorrelationSession<'_>,
    service: &ServiceId,
    samples: &SampleComparison,
) -> Result<Vec<Finding>, Error> {
    let window = ServiceFailures::load(session, service, samples.window.period).await?;
    if window.sample.trace_count() == 0 {
        return Ok(Vec::new());
    }
    let baseline = ServiceFailures::load(session, service, samples.baseline.period).await?;
    let mut findings = Vec::new();
    for key in window.sample.operations.keys() {
        let origins = window.origins(key);
        if origins.is_empty() {
            continue;
        }
        let (traces, baseline_traces) =
            (window.trace_share(&origins), baseline.trace_share(&baseline.origins(key)));
        // The evidence is only as strong as the sample, however many spans failed.
        let share = window.spans.share() * traces.share();
        let now = Proportion { hits: traces.hits, total: traces.hits / share };
        let before =
            Proportion { hits: baseline.spans.hits * baseline_traces.smoothed_share(), ..baseline.spans };
        let evidence = CauseEvidence {
            kind: EvidenceKind::Errors,
            description: format!(
                "{key} fails first in {} failed requests; {:.2}% of the spans of {service} fail because of \
                 it, compared with {:.2}% in the baseline",
                format_proportion(traces),
                now.share() * 100.0,
                baseline.spans.share() * baseline_traces.share() * 100.0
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
