//! Builds the queries that show a symptom. A count in a description comes from running its query.

use tricord_api::types::causes::{CauseEvidence, EvidenceKind};
use tricord_engine::Error;
use tricord_model::duration_buckets::midpoint_ns;

use super::graph::CallGraph;
use super::slowness::SlowThreshold;
use super::suspect::BlameContext;
use super::symptom::{CellTest, Symptom, SymptomKind};
use crate::QueryLanguage;
use crate::period::Period;
use crate::reader::{CallTarget, Operation, OperationSource};
use crate::resource::ServiceId;
use crate::session::CorrelationSession;
use crate::wording::format_seconds;

/// Evidence whose count is not known yet.
pub(super) struct EvidenceDraft {
    evidence: CauseEvidence,
    /// A narrower TraceQL query, and a description of its spans. It is used if it matches any span.
    counted: Option<(String, String)>,
}

impl From<CauseEvidence> for EvidenceDraft {
    fn from(evidence: CauseEvidence) -> Self {
        Self { evidence, counted: None }
    }
}

impl EvidenceDraft {
    pub(super) async fn finish(self, session: &CorrelationSession<'_>) -> Result<CauseEvidence, Error> {
        let Self { evidence, counted } = self;
        let Some((query, spans)) = counted else { return Ok(evidence) };

        let result = session.evaluate_traceql(&format!("{query} | count_over_time()"), evidence.period).await;
        let series = session.skip_over_limit("a count of spans", result)?.unwrap_or_default();
        let count: f64 =
            series.iter().flat_map(|series| &series.points).filter(|count| count.is_finite()).sum();
        if count < 1.0 {
            return Ok(evidence);
        }

        let description = format!("{} ({count:.0} {spans})", evidence.description);
        Ok(CauseEvidence { description, query, count: Some(count.round() as u64), ..evidence })
    }
}

/// Returns evidence with the rate or the mean duration of an operation.
fn chart(
    kind: EvidenceKind,
    description: String,
    operation: &Operation,
    shows_duration: bool,
    period: Period,
) -> CauseEvidence {
    let (language, query) = match &operation.source {
        OperationSource::Metrics { duration_query, .. } if shows_duration && !duration_query.is_empty() => {
            (QueryLanguage::Promql, duration_query.clone())
        }
        OperationSource::Metrics { rate_query, .. } => (QueryLanguage::Promql, rate_query.clone()),
        OperationSource::Spans { .. } => {
            let condition = operation.service_condition().unwrap_or_default();
            (QueryLanguage::Traceql, format!("{{ {condition} }} | rate() by (kind, status)"))
        }
    };
    CauseEvidence { kind, description, language, query, period, count: None }
}

impl BlameContext<'_> {
    /// Returns a period that ends with the window, and in which an operation has data.
    fn period_with_data(&self, operation: &Operation) -> Period {
        let recent = operation
            .cells
            .iter()
            .map(|cell| usize::from(cell.step))
            .filter(|step| *step >= self.periods.first_recent_step);
        match recent.max() {
            Some(step) => Period {
                start_ms: self.periods.step_start_ms(step).min(self.periods.window.start_ms),
                ..self.periods.window
            },
            None => self.periods.baseline,
        }
    }

    pub(super) fn symptom_evidence(&self, symptom: &Symptom) -> EvidenceDraft {
        let operation = symptom.typical_operation(self.graph, self.periods);
        let kind = match (symptom.kind, &symptom.site.target) {
            (SymptomKind::Failures, _) => EvidenceKind::Errors,
            (SymptomKind::Slowness, CallTarget::Unknown) => EvidenceKind::SelfTime,
            (SymptomKind::Slowness, CallTarget::Service(..)) => EvidenceKind::CallGap,
            (SymptomKind::Slowness, _) => EvidenceKind::ExternalCall,
            (SymptomKind::ExtraCalls, _) => EvidenceKind::CallCount,
            (SymptomKind::Silence, _) => EvidenceKind::Silence,
        };

        let is_slowness = symptom.kind == SymptomKind::Slowness;
        let evidence = chart(
            kind,
            self.describe_symptom(symptom),
            operation,
            is_slowness,
            self.period_with_data(operation),
        );
        EvidenceDraft { evidence, counted: self.select_spans(symptom, operation) }
    }

    /// Returns a search for the abnormal spans of a symptom, and a description of them.
    fn select_spans(&self, symptom: &Symptom, operation: &Operation) -> Option<(String, String)> {
        let named = operation.named_span_condition()?;
        let group = &self.graph.groups[symptom.groups[0]];

        let (condition, spans) = match &symptom.test {
            CellTest::Failure(_) => (operation.failure_condition()?, "failed spans".to_owned()),
            CellTest::Slow(thresholds) => {
                let Some(SlowThreshold::Bucket(bucket)) = thresholds.get(&symptom.groups[0]) else {
                    return None;
                };
                let waiting_seconds =
                    group.baseline.mean(group.baseline.seconds - group.baseline.self_seconds);
                let ms = (midpoint_ns(*bucket) / 1e6 + waiting_seconds * 1e3).floor();
                let condition = format!("{named} && duration > {ms}ms");
                (
                    condition,
                    format!(
                        "spans take longer than {}",
                        if ms < 1e3 { format_seconds(ms / 1e3) } else { format!("{ms} ms") }
                    ),
                )
            }
            CellTest::None if symptom.kind == SymptomKind::ExtraCalls => (named, "spans".to_owned()),
            CellTest::None => return None,
        };
        Some((format!("{{ {condition} }}"), spans))
    }

    /// Returns evidence with the rate of a service's requests.
    pub(super) fn request_chart(
        &self,
        service: &ServiceId,
        kind: EvidenceKind,
        description: String,
    ) -> Option<CauseEvidence> {
        let operation = latest_request(self.graph, service)?;
        Some(chart(kind, description, operation, false, self.period_with_data(operation)))
    }

    /// Returns evidence with the requests of a harmed entry point.
    pub(super) fn impact_evidence(
        &self,
        entry: usize,
        has_failures: bool,
        description: String,
    ) -> Option<EvidenceDraft> {
        let in_window =
            |operation: &Operation| operation.count(|step| self.periods.window_steps.contains(&step));
        let parts = self
            .graph
            .parts_of(&self.graph.nodes[entry].inbound)
            .filter(|one| one.is_failed() == has_failures);
        let operation =
            parts.filter(|one| in_window(one) > 0.0).max_by(|a, b| in_window(a).total_cmp(&in_window(b)))?;

        let mut evidence =
            chart(EvidenceKind::Impact, description, operation, !has_failures, self.periods.window);
        let mut counted = None;
        if let Some(condition) = operation.span_condition() {
            match has_failures {
                true if operation.has_unmarked_failure() => {
                    counted = operation.failure_condition().map(|rejected| {
                        (format!("{{ {rejected} }}"), format!("spans with {}", operation.failure))
                    });
                }
                true => {
                    counted = Some((
                        format!("{{ {condition} && status = error }}"),
                        "failed spans, whatever their cause".to_owned(),
                    ))
                }
                false => evidence.query = format!("{{ {condition} }} | avg_over_time(duration) by (name)"),
            }
        }
        Some(EvidenceDraft { evidence, counted })
    }
}

fn latest_request<'a>(graph: &'a CallGraph, service: &ServiceId) -> Option<&'a Operation> {
    let nodes = graph.services.get(service)?.iter().map(|node| &graph.nodes[*node]);
    let requests = nodes.flat_map(|node| graph.parts_of(&node.inbound));
    requests.max_by_key(|operation| operation.cells.iter().map(|cell| cell.step).max())
}
