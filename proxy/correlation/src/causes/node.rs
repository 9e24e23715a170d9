//! Attributes a problem to a node if several services are affected only on that node.

use std::collections::BTreeMap;

use tricord_api::types::causes::{Cause, CauseKind};

use super::cause::{CORROBORATION_FACTOR, round_score};
use super::sample::TraceSample;

/// The most services whose evidence a node's cause lists.
const MAX_LISTED_SERVICES: usize = 5;

/// Replaces two or more causes on the same node with one cause. A service counts only if it also runs on
/// another node, because otherwise every problem of that service would point to its node.
pub(super) fn combine_by_node(causes: Vec<Cause>, window: &TraceSample) -> Vec<Cause> {
    let mut combined = Vec::new();
    let mut nodes: BTreeMap<(String, String), Vec<Cause>> = BTreeMap::new();
    for cause in causes {
        let runs_elsewhere =
            |node: &String| window.processes(&cause.service).any(|process| process.node != *node);
        match cause.node.clone().filter(runs_elsewhere) {
            Some(node) => nodes.entry((cause.service.environment.clone(), node)).or_default().push(cause),
            None => combined.push(cause),
        }
    }
    for ((_, node), mut causes) in nodes {
        causes.sort_by(|a, b| b.score.total_cmp(&a.score));
        match causes.as_slice() {
            [strongest, _, ..] => combined.push(build_node_cause(&node, strongest, &causes)),
            _ => combined.extend(causes),
        }
    }
    combined
}

fn build_node_cause(node: &str, strongest: &Cause, causes: &[Cause]) -> Cause {
    let listed = causes.iter().take(MAX_LISTED_SERVICES);
    let evidence: Vec<_> = listed.filter_map(|cause| cause.evidence.first().cloned()).collect();
    let example = evidence.first().map_or("", |evidence| evidence.description.as_str());
    Cause {
        kind: CauseKind::Node,
        service: strongest.service.clone(),
        peer: None,
        instance: None,
        node: Some(node.to_owned()),
        version: None,
        change: None,
        score: round_score(strongest.score * CORROBORATION_FACTOR),
        summary: format!(
            "{} services are affected only on node {node}; for example, {example}",
            causes.len()
        ),
        evidence,
    }
}
