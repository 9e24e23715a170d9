//! Combines the findings of one service into a cause, and narrows it to an instance, a call or a change.

use std::collections::{BTreeMap, BTreeSet};

use tricord_api::types::causes::{Cause, CauseEvidence, CauseKind, EvidenceKind};
use tricord_api::types::changes::Change;
use tricord_model::format_timestamp;
use tricord_model::text::quote;

use super::finding::Finding;
use super::sample::SampleComparison;
use crate::QueryLanguage;
use crate::resource::{ResourceId, ServiceSelectors};

/// The share of a finding's requests that must have a property for the finding to be attributed to it.
pub(super) const DOMINANT_SHARE: f64 = 0.8;
/// Independent support, such as a change or high resource usage, multiplies a significant score by this factor.
pub(super) const CORROBORATION_FACTOR: f64 = 1.5;

pub(super) fn round_score(score: f64) -> f64 {
    (score * 100.0).round() / 100.0
}

/// Returns the non-empty value of `field` that most of a finding's affected requests have.
fn dominant_value(finding: &Finding, field: impl Fn(&ResourceId) -> &str) -> Option<String> {
    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    finding.resources.iter().for_each(|resource| *counts.entry(field(resource)).or_default() += 1);
    let min_count = DOMINANT_SHARE * finding.resources.len() as f64;
    let (value, _) =
        counts.into_iter().find(|(value, count)| !value.is_empty() && *count as f64 >= min_count)?;
    Some(value.to_owned())
}

/// Combines the findings of one service, which come with their score ceilings and are sorted by score.
/// `changes` are sorted newest first. Returns `None` if no finding is significant.
pub(super) fn build_cause(
    findings: &[(Finding, f64)],
    samples: &SampleComparison,
    changes: &[Change],
) -> Option<Cause> {
    let limited_score = |(finding, ceiling): &(Finding, f64)| finding.score.min(*ceiling);
    // `max_by` returns the last of equal elements, so reverse to prefer the higher original score.
    let best = findings.iter().rev().max_by(|a, b| limited_score(a).total_cmp(&limited_score(b)))?;
    let (strongest, ceiling) = best;
    if limited_score(best) < 1.0 {
        return None;
    }
    let mut kinds = BTreeSet::new();
    let all = [strongest].into_iter().chain(findings.iter().map(|(finding, _)| finding));
    let mut evidence: Vec<CauseEvidence> = all
        .map(|finding| &finding.evidence)
        .filter(|evidence| kinds.insert(evidence.kind))
        .cloned()
        .collect();

    let mut summary = strongest.evidence.description.clone();
    let mut score = strongest.score;
    // Metrics and profiles measure the same usage, so they do not corroborate each other.
    let is_usage =
        |kind: &EvidenceKind| matches!(kind, EvidenceKind::ResourceUsage | EvidenceKind::CpuProfile);
    if kinds.iter().any(is_usage) && !kinds.iter().all(is_usage) {
        score *= CORROBORATION_FACTOR;
    }
    let instance = dominant_value(strongest, |resource| &resource.instance);
    let version = dominant_value(strongest, |resource| &resource.version);
    let change = changes.iter().find(|change| can_explain(change, strongest, version.as_deref()));
    let change_evidence =
        change.map(describe_change).or_else(|| detect_new_version(strongest, version.as_deref()?, samples));
    let kind = if let Some(change_evidence) = change_evidence {
        summary = format!("{}: {summary}", change_evidence.description);
        score *= CORROBORATION_FACTOR;
        evidence.push(change_evidence);
        CauseKind::Change
    } else {
        classify(strongest, instance.as_deref(), samples)
    };
    Some(Cause {
        kind,
        service: strongest.service.clone(),
        peer: strongest.peer.as_deref().map(str::to_owned),
        instance,
        node: dominant_value(strongest, |resource| &resource.node),
        version,
        change: change.cloned(),
        score: round_score(score.min(*ceiling)),
        summary,
        evidence,
    })
}

fn classify(finding: &Finding, instance: Option<&str>, samples: &SampleComparison) -> CauseKind {
    let mut processes = samples.window.processes(&finding.service);
    if instance.is_some_and(|instance| processes.any(|process| process.instance != instance)) {
        CauseKind::Instance
    } else if finding.peer.is_some() || finding.evidence.kind == EvidenceKind::CallGap {
        CauseKind::Call
    } else {
        CauseKind::Service
    }
}

/// Returns whether the affected requests ran after a change of their service and, if both have a version, on the
/// version that it deployed.
fn can_explain(change: &Change, finding: &Finding, version: Option<&str>) -> bool {
    let earlier = finding.slices.iter().filter(|slice| slice.end_ms < change.time_ms).count();
    let is_versioned = finding.resources.iter().any(|resource| !resource.version.is_empty());
    change.service.matches(&finding.service)
        && earlier as f64 <= (1.0 - DOMINANT_SHARE) * finding.slices.len() as f64
        && (change.version.is_empty() || !is_versioned || version == Some(&change.version))
}

fn describe_change(change: &Change) -> CauseEvidence {
    let (language, query, period) = change.evidence_query();
    let subject = match change.version.as_str() {
        "" => change.service.to_string(),
        version => format!("{} {version}", change.service),
    };
    let description = format!("{} of {subject} at {}", change.kind, format_timestamp(change.time_ms));
    CauseEvidence { kind: EvidenceKind::Change, description, language, query, period }
}

/// Returns evidence if the service ran in the baseline, but never with `version`.
fn detect_new_version(finding: &Finding, version: &str, samples: &SampleComparison) -> Option<CauseEvidence> {
    let service = &finding.service;
    let previous: BTreeSet<&str> =
        samples.baseline.processes(service).map(|resource| resource.version.as_str()).collect();
    (!previous.is_empty() && !previous.contains(version)).then(|| CauseEvidence {
        kind: EvidenceKind::NewVersion,
        description: format!("{service} runs the new version {version}"),
        language: QueryLanguage::Traceql,
        query: format!(
            "{{ {} && (resource.service.version = {1} || resource.container.image.tag = {1}) }}",
            service.span_condition(),
            quote(version)
        ),
        period: samples.window.period,
    })
}
