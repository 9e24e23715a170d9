//! An observation about an entity that does not come from its requests, such as an abnormal metric.

use std::collections::BTreeSet;
use std::sync::Arc;

use tricord_api::types::causes::{CauseEvidence, EvidenceKind};
use tricord_api::types::entities::{EntityId, MetricRole};

use crate::reader::service_entity;
use crate::resource::{ResourceId, ServiceId};

/// The most findings that a cause reports.
const MAX_REPORTED: usize = 3;

/// An abnormal metric, log line, span or profile.
#[derive(Clone, Debug)]
pub(super) struct Finding {
    pub(super) entity: EntityId,
    /// The service that the data belongs to. For a database or a host, this is its exporter.
    pub(super) service: ServiceId,
    /// The strength of the finding. It is significant from 1.
    pub(super) score: f64,
    pub(super) evidence: CauseEvidence,
    /// Empty if the finding suggests nothing.
    pub(super) next_step: String,
    pub(super) onset_ms: Option<i64>,
    /// The role of an abnormal metric.
    pub(super) role: Option<MetricRole>,
    /// Whether a sampler that prefers slow or failed traces would produce the same evidence.
    pub(super) may_be_sampling: bool,
    /// The process of each abnormal observation, where it is known.
    pub(super) processes: Vec<Arc<ResourceId>>,
}

impl Finding {
    /// Creates a finding about a service.
    pub(super) fn new(service: ServiceId, score: f64, evidence: CauseEvidence, next_step: String) -> Self {
        Self {
            entity: service_entity(&service),
            service,
            score,
            evidence,
            next_step,
            onset_ms: None,
            role: None,
            may_be_sampling: false,
            processes: Vec::new(),
        }
    }
}

/// Returns the findings that a cause reports, the most telling first. `findings` are sorted by score.
pub(super) fn select_reported(findings: &[Finding]) -> Vec<&Finding> {
    // One metric is often abnormal on every instance, and those findings must not displace the other evidence.
    let mut seen = BTreeSet::new();
    let (mut selected, repeated): (Vec<_>, Vec<_>) =
        findings.iter().partition(|finding| seen.insert((finding.evidence.kind, finding.role)));
    selected.extend(repeated);

    // The name of a function is more specific than the usage that it causes.
    let usage = selected.iter().position(|finding| finding.role == Some(MetricRole::Usage));
    let function = selected.iter().position(|finding| finding.evidence.kind == EvidenceKind::CpuProfile);
    if let Some((usage, function)) = usage.zip(function).filter(|(usage, function)| usage < function) {
        selected[usage..=function].rotate_right(1);
    }

    selected.truncate(MAX_REPORTED);
    selected
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::QueryLanguage;
    use crate::period::Period;

    fn finding(name: &str) -> Finding {
        let (kind, role) = match name {
            "function" => (EvidenceKind::CpuProfile, None),
            "restart" => (EvidenceKind::ResourceUsage, Some(MetricRole::Restarts)),
            _ => (EvidenceKind::ResourceUsage, Some(MetricRole::Usage)),
        };
        let evidence = CauseEvidence {
            kind,
            description: name.to_owned(),
            language: QueryLanguage::Promql,
            query: String::new(),
            period: Period { start_ms: 0, end_ms: 1 },
            count: None,
        };
        Finding { role, ..Finding::new(ServiceId::default(), 1.0, evidence, String::new()) }
    }

    #[track_caller]
    fn check(by_score: &[&str], expected: &[&str]) {
        let findings: Vec<Finding> = by_score.iter().copied().map(finding).collect();
        let selected = select_reported(&findings).into_iter().map(|one| one.evidence.description.as_str());
        assert_eq!(selected.collect::<Vec<_>>(), expected);
    }

    #[test]
    fn a_function_precedes_the_usage_of_all_instances_but_not_a_restart() {
        check(&["cpu 1", "cpu 2", "cpu 3", "function"], &["function", "cpu 1", "cpu 2"]);
        check(&["restart", "cpu 1", "cpu 2", "function"], &["restart", "function", "cpu 1"]);
    }
}
