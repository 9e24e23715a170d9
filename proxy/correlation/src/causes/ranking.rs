//! Turns findings into ranked causes.

use std::collections::{BTreeMap, HashMap};

use tricord_api::types::causes::{Cause, EvidenceKind};
use tricord_api::types::changes::Change;
use tricord_model::TraceId;

use super::cause::{DOMINANT_SHARE, build_cause};
use super::finding::Finding;
use super::node::combine_by_node;
use super::sample::SampleComparison;
use crate::resource::ServiceId;

const MAX_CAUSES: usize = 3;
/// The most findings that are compared with each other, per service and kind and in total.
const MAX_SIMILAR_FINDINGS: usize = 3;
const MAX_FINDINGS: usize = 200;
/// The score from which a finding is listed as supporting evidence of a cause.
const MIN_SUPPORTING_SCORE: f64 = 0.3;
/// A finding that another one explains gets at most this fraction of the other's score.
const EXPLAINED_FACTOR: f64 = 0.9;

/// Returns the most likely causes, ordered by score.
pub(super) fn rank(mut findings: Vec<Finding>, samples: &SampleComparison, changes: &[Change]) -> Vec<Cause> {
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
        services.into_values().filter_map(|findings| build_cause(&findings, samples, changes)).collect();
    causes = combine_by_node(causes, &samples.window);
    causes.sort_by(|a, b| b.score.total_cmp(&a.score));
    causes.truncate(MAX_CAUSES);
    causes
}

/// Returns an upper limit for the score of each finding. A caller reacts to a faulty callee by failing or by
/// taking another code path, so such a finding must rank below a finding of another service that precedes it
/// in the same traces.
fn score_ceilings(findings: &[Finding]) -> Vec<f64> {
    use EvidenceKind::{CallGap, ExternalCall, SelfTime, Silence};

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
        if finding.traces.is_empty() || matches!(finding.evidence.kind, CallGap | ExternalCall) {
            return f64::INFINITY;
        }
        // Self time excludes the time spent in callees, but it includes the backoff between calls to a service
        // that is down.
        let can_explain =
            |other: &Finding| finding.evidence.kind != SelfTime || other.evidence.kind == Silence;
        let explaining = explanations.iter().filter(|(other, ends)| {
            let is_preceded =
                |(trace, end_ns): &&(TraceId, i64)| ends.get(trace).is_some_and(|other| other < end_ns);
            let preceded = finding.traces.iter().filter(is_preceded).count();
            other.service != finding.service
                && can_explain(other)
                && preceded as f64 >= DOMINANT_SHARE * finding.traces.len() as f64
        });
        explaining.map(|(other, _)| other.score * EXPLAINED_FACTOR).fold(f64::INFINITY, f64::min)
    };
    findings.iter().map(ceiling).collect()
}
