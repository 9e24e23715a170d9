//! Turns findings into ranked causes.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use serde::Serialize;
use tricord_model::TraceId;
use tricord_promql::format::quote;

use super::finding::{Evidence, EvidenceKind, Finding, QueryLanguage};
use super::sample::SampleComparison;
use crate::resource::{ResourceId, ServiceId};

const MAX_CAUSES: usize = 3;
/// The most findings that are compared with each other, per service and kind and in total.
const MAX_SIMILAR_FINDINGS: usize = 3;
const MAX_FINDINGS: usize = 200;
/// The score from which a finding is listed as supporting evidence of a cause.
const MIN_SUPPORTING_SCORE: f64 = 0.3;
/// The share of a finding's requests that must have a property for the finding to be attributed to it.
const DOMINANT_SHARE: f64 = 0.8;
/// A finding that another one explains gets at most this fraction of the other's score.
const EXPLAINED_FACTOR: f64 = 0.9;
/// A new version or high resource usage multiplies the score of a significant finding by this factor.
const CORROBORATION_FACTOR: f64 = 1.5;

/// A suspected service, with the evidence against it.
#[derive(Clone, Debug, Serialize)]
pub struct Cause {
    #[serde(flatten)]
    service: ServiceId,
    /// The system without spans, such as a database, if the service's calls to it are the problem.
    #[serde(skip_serializing_if = "Option::is_none")]
    peer: Option<String>,
    /// The instance, node and version on which most affected requests ran. Each is omitted if there is none.
    #[serde(skip_serializing_if = "Option::is_none")]
    instance: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    node: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    version: Option<String>,
    /// The strength of the evidence, at least 1.
    score: f64,
    /// The description of the strongest evidence.
    summary: String,
    evidence: Vec<Evidence>,
}

/// Returns the most likely causes, ordered by score.
pub(super) fn rank(mut findings: Vec<Finding>, samples: &SampleComparison) -> Vec<Cause> {
    findings.retain(|finding| finding.score >= MIN_SUPPORTING_SCORE);
    findings.sort_by(|a, b| b.score.total_cmp(&a.score));
    let mut counts: BTreeMap<(ServiceId, EvidenceKind), usize> = BTreeMap::new();
    findings.retain(|finding| {
        let count = counts.entry((finding.service.clone(), finding.evidence.kind)).or_default();
        *count += 1;
        *count <= MAX_SIMILAR_FINDINGS
    });
    findings.truncate(MAX_FINDINGS);
    let ceilings = score_ceilings(&findings);
    let mut services: BTreeMap<ServiceId, Vec<(Finding, f64)>> = BTreeMap::new();
    for (finding, ceiling) in findings.into_iter().zip(ceilings) {
        services.entry(finding.service.clone()).or_default().push((finding, ceiling));
    }
    let mut causes: Vec<Cause> =
        services.into_values().filter_map(|findings| build_cause(&findings, samples)).collect();
    causes.sort_by(|a, b| b.score.total_cmp(&a.score));
    causes.truncate(MAX_CAUSES);
    causes
}

/// Returns an upper limit for the score of each finding. A caller reacts to a faulty callee by failing or by
/// taking another code path, so such a finding must rank below a finding of another service that precedes it
/// in the same traces.
fn score_ceilings(findings: &[Finding]) -> Vec<f64> {
    use EvidenceKind::{CallGap, ExternalCall, SelfTime};

    let earliest_ends = |finding: &Finding| {
        let mut ends: HashMap<TraceId, i64> = HashMap::new();
        for (trace, end_ns) in &finding.traces {
            ends.entry(*trace).and_modify(|known| *known = (*known).min(*end_ns)).or_insert(*end_ns);
        }
        ends
    };
    let significant = findings.iter().filter(|finding| finding.score >= 1.0);
    let explanations: Vec<_> = significant.map(|finding| (finding, earliest_ends(finding))).collect();
    let ceiling = |finding: &Finding| {
        // Self time already excludes the time spent in callees.
        if finding.traces.is_empty() || matches!(finding.evidence.kind, SelfTime | CallGap | ExternalCall) {
            return f64::INFINITY;
        }
        let explaining = explanations.iter().filter(|(other, ends)| {
            let is_preceded =
                |(trace, end_ns): &&(TraceId, i64)| ends.get(trace).is_some_and(|other| other < end_ns);
            let preceded = finding.traces.iter().filter(is_preceded).count();
            other.service != finding.service
                && preceded as f64 >= DOMINANT_SHARE * finding.traces.len() as f64
        });
        explaining.map(|(other, _)| other.score * EXPLAINED_FACTOR).fold(f64::INFINITY, f64::min)
    };
    findings.iter().map(ceiling).collect()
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
/// Returns `None` if none is significant.
fn build_cause(findings: &[(Finding, f64)], samples: &SampleComparison) -> Option<Cause> {
    let limited_score = |(finding, ceiling): &(Finding, f64)| finding.score.min(*ceiling);
    // `max_by` returns the last of equal elements, so reverse to prefer the higher original score.
    let best = findings.iter().rev().max_by(|a, b| limited_score(a).total_cmp(&limited_score(b)))?;
    let (strongest, ceiling) = best;
    if limited_score(best) < 1.0 {
        return None;
    }
    let mut kinds = BTreeSet::new();
    let all = [strongest].into_iter().chain(findings.iter().map(|(finding, _)| finding));
    let mut evidence: Vec<Evidence> = all
        .map(|finding| &finding.evidence)
        .filter(|evidence| kinds.insert(evidence.kind))
        .cloned()
        .collect();

    let mut summary = strongest.evidence.description.clone();
    let mut score = strongest.score;
    if kinds.len() > 1 && kinds.contains(&EvidenceKind::ResourceUsage) {
        score *= CORROBORATION_FACTOR;
    }
    let version = dominant_value(strongest, |resource| &resource.version);
    if let Some(change) = version.as_ref().and_then(|version| detect_new_version(strongest, version, samples))
    {
        summary = format!("{}: {summary}", change.description);
        score *= CORROBORATION_FACTOR;
        evidence.push(change);
    }
    Some(Cause {
        service: strongest.service.clone(),
        peer: strongest.peer.as_deref().map(str::to_owned),
        instance: dominant_value(strongest, |resource| &resource.instance),
        node: dominant_value(strongest, |resource| &resource.node),
        version,
        score: (score.min(*ceiling) * 100.0).round() / 100.0,
        summary,
        evidence,
    })
}

/// Returns evidence if the service ran in the baseline, but never with `version`.
fn detect_new_version(finding: &Finding, version: &str, samples: &SampleComparison) -> Option<Evidence> {
    let service = &finding.service;
    let processes = samples.baseline.resources.iter().filter(|resource| resource.service == *service);
    let previous: BTreeSet<&str> = processes.map(|resource| resource.version.as_str()).collect();
    (!previous.is_empty() && !previous.contains(version)).then(|| Evidence {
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
