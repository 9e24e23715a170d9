//! Collects the findings beyond the limit of open incidents in one further incident of each severity.

use std::cmp::Reverse;

use tricord_api::types::entities::{EntityId, EntityKind};
use tricord_api::types::incidents::OVERFLOW_ENTITY_NAME;
use tricord_api::types::inspection::{Finding, Severity};
use tricord_correlation::wording::{count_of, describe_entity};

use crate::matching::is_same_problem;

/// The most open incidents of each severity, without the overflow.
pub(super) const MAX_OPEN_INCIDENTS: usize = 50;
/// This many of the newest findings are named in the summary, and keep their evidence.
const MAX_DETAILED_FINDINGS: usize = 20;
const MAX_LISTED_FINDINGS: usize = 1_000;

/// Returns only the fields that identify the problem of a finding and its alert.
fn abbreviate(finding: &Finding) -> Finding {
    Finding {
        kind: finding.kind,
        entity: finding.entity.clone(),
        severity: finding.severity,
        summary: format!("{}: {}.", describe_entity(&finding.entity), finding.check),
        symptom: finding.symptom.clone(),
        check: finding.check.clone(),
        onset_s: finding.onset_s,
        path: Vec::from_iter(finding.nearest_service().cloned()),
        ..Finding::default()
    }
}

/// Returns the cause and the related findings of an overflow, unless it is empty. `known` are its current related findings,
/// of which those remain that are `found` again or that `may_continue`.
pub(super) fn collect(
    severity: Severity,
    found: &[&Finding],
    known: &[Finding],
    may_continue: impl Fn(&Finding) -> bool,
) -> Option<(Finding, Vec<Finding>)> {
    // The stored versions remain, so that an unchanged overflow causes no write.
    let is_found = |own: &Finding| found.iter().any(|finding| is_same_problem(own, finding));
    let mut problems = Vec::from_iter(known.iter().filter(|own| is_found(own) || may_continue(own)));
    problems.extend(
        found.iter().copied().filter(|finding| !known.iter().any(|own| is_same_problem(own, finding))),
    );
    problems.sort_by_key(|finding| Reverse(finding.onset_s));
    let oldest = problems.last()?;

    let (detailed, others) = problems.split_at(problems.len().min(MAX_DETAILED_FINDINGS));
    let names = Vec::from_iter(detailed.iter().map(|finding| describe_entity(&finding.entity)));
    let cause = Finding {
        entity: EntityId {
            kind: EntityKind::Pipeline,
            name: OVERFLOW_ENTITY_NAME.to_owned(),
            ..EntityId::default()
        },
        severity,
        summary: format!(
            "The limit of {MAX_OPEN_INCIDENTS} open {} incidents is reached, so this one collects {}. Newest first: {}.",
            severity.as_str(),
            count_of(problems.len(), "further problem"),
            names.join(", ")
        ),
        symptom: severity.as_str().to_owned(),
        onset_s: oldest.onset_s,
        ..Finding::default()
    };

    let related = detailed.iter().copied().cloned().chain(others.iter().copied().map(abbreviate));
    Some((cause, related.take(MAX_LISTED_FINDINGS).collect()))
}
