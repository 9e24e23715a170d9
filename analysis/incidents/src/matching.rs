//! Decides whether a finding describes the problem of an incident. Happening at the same time is not enough.

use tricord_api::types::causes::EvidenceKind;
use tricord_api::types::entities::{EntityId, EntityKind};
use tricord_api::types::incidents::{Incident, IncidentEventKind, IncidentStatus};
use tricord_api::types::inspection::{Finding, FindingKind, Severity};
use tricord_correlation::causes::SILENCE_SYMPTOM;
use tricord_correlation::reader::service_entity;
use tricord_correlation::resource::ServiceId;
use tricord_model::is_compatible;

/// A problem that returns within this time after its incident was resolved reopens it.
const REOPEN_PERIOD_S: i64 = 30 * 60;
/// The onsets that root cause analysis finds for one problem differ by at most this time.
pub(crate) const MAX_ANALYSIS_SPREAD_S: i64 = 60;
/// The same for other checks, which see a problem only with the next scrape.
const MAX_ONSET_SPREAD_S: i64 = 3 * 60;
/// An expected problem opens an incident if its harm grows by this factor.
const UNEXPECTED_HARM_FACTOR: f64 = 2.0;

pub(crate) fn is_open(incident: &Incident) -> bool {
    incident.status == IncidentStatus::Open
}

/// Returns whether an incident is open and its problem has not ended.
pub(crate) fn is_ongoing(incident: &Incident) -> bool {
    is_open(incident) && incident.recovered_s.is_none()
}

pub(crate) fn to_service(id: EntityId) -> ServiceId {
    ServiceId { environment: id.environment, namespace: id.namespace, name: id.name }
}

pub(crate) fn is_same_problem(a: &Finding, b: &Finding) -> bool {
    a.entity == b.entity && a.kind == b.kind && a.symptom == b.symptom
}

pub(crate) fn has_finding(incident: &Incident, finding: &Finding) -> bool {
    is_same_problem(&incident.cause, finding)
        || incident.related.iter().any(|known| is_same_problem(known, finding))
}

/// Returns whether two IDs may name one entity. Different signals often omit the environment or the namespace.
pub(crate) fn is_same_entity(a: &EntityId, b: &EntityId) -> bool {
    (a.kind, &a.name, &a.parent) == (b.kind, &b.name, &b.parent)
        && is_compatible(&a.environment, &b.environment)
        && is_compatible(&a.namespace, &b.namespace)
}

fn entities_of(finding: &Finding) -> impl Iterator<Item = &EntityId> {
    finding.path.iter().chain([&finding.entity])
}

/// Returns the services that an incident is about or harms.
pub(crate) fn involved_services(incident: &Incident) -> Vec<EntityId> {
    let findings = [&incident.cause].into_iter().chain(&incident.related);
    let named = findings.flat_map(entities_of).filter(|entity| entity.kind == EntityKind::Service).cloned();
    named.chain(incident.affected.iter().map(|endpoint| service_entity(&endpoint.service))).collect()
}

/// Returns whether a finding comes from root cause analysis, which has already merged the effects of each cause.
pub(crate) fn is_analyzed(finding: &Finding) -> bool {
    let is_metric = finding.evidence.first().is_some_and(|first| first.kind == EvidenceKind::ResourceUsage);
    finding.kind == FindingKind::Harm || (finding.kind == FindingKind::Anomaly && !is_metric)
}

/// Returns whether a user has marked the problem of a finding as expected.
pub(crate) fn is_expected(incident: &Incident, finding: &Finding, time_s: i64) -> bool {
    let max_harm = incident.cause.harm.map(|harm| harm * UNEXPECTED_HARM_FACTOR);
    let is_no_worse = match finding.harm.zip(max_harm) {
        Some((harm, max_harm)) => harm <= max_harm,
        None => finding.severity <= incident.severity,
    };
    incident.expected_until_s.is_some_and(|until_s| time_s < until_s)
        && has_finding(incident, finding)
        && is_no_worse
}

/// Returns whether a finding means that the problem of an incident persists. A forecast or a burning error budget can
/// outlast the harm by hours.
pub(crate) fn is_sustaining(incident: &Incident, finding: &Finding) -> bool {
    finding.kind <= FindingKind::Silence.max(incident.cause.kind)
}

/// Returns whether a finding repeats one of an incident that is open, or that it reopens.
pub(crate) fn is_repetition(incident: &Incident, finding: &Finding, time_s: i64) -> bool {
    let may_reopen = incident.expected_until_s.is_none()
        && is_sustaining(incident, finding)
        && incident.resolved_s.is_some_and(|resolved_s| time_s - resolved_s <= REOPEN_PERIOD_S);
    (is_open(incident) || may_reopen) && has_finding(incident, finding)
}

/// Returns whether a finding is error logs or a missing signal that started during the harm of an open incident. Nearly
/// every fault changes what other services log, so these get their own incident only if they outlast it.
pub(crate) fn may_be_side_effect(incident: &Incident, finding: &Finding) -> bool {
    let is_weak = match finding.kind {
        FindingKind::Anomaly => {
            finding.evidence.first().is_some_and(|first| first.kind == EvidenceKind::ErrorLogs)
        }
        FindingKind::IngestionOutage => finding.severity < Severity::Critical,
        _ => false,
    };
    let harmful_s = incident.onset_s - MAX_ANALYSIS_SPREAD_S..incident.recovered_s.unwrap_or(i64::MAX);
    let starts_during_harm = finding.onset_s.is_some_and(|onset_s| harmful_s.contains(&onset_s));
    is_weak && is_open(incident) && incident.cause.kind == FindingKind::Harm && starts_during_harm
}

/// Returns whether the evidence of a finding names an entity, as an exception or the label of a connection pool does.
fn mentions(finding: &Finding, entity: &EntityId) -> bool {
    let is_in_name = |character: char| character.is_alphanumeric() || "-_/".contains(character);
    let has_name = |text: &str| {
        let mut matches = text.match_indices(&entity.name);
        matches.any(|(at, name)| {
            !text[..at].ends_with(is_in_name) && !text[at + name.len()..].starts_with(is_in_name)
        })
    };
    is_compatible(&finding.entity.environment, &entity.environment)
        && finding.evidence.iter().any(|evidence| has_name(&evidence.description))
}

/// Returns whether a finding is another view of an incident's problem. `has_cause` is whether the same inspection has found
/// the incident's cause.
pub(crate) fn is_related(incident: &Incident, finding: &Finding, has_cause: bool, time_s: i64) -> bool {
    let cause = &incident.cause;
    let is_on_path = |of: &Finding, entity: &EntityId| entities_of(of).any(|own| is_same_entity(own, entity));
    let starts_within =
        |spread_s: i64| finding.onset_s.is_some_and(|onset_s| (onset_s - incident.onset_s).abs() <= spread_s);

    if finding.kind == FindingKind::SloBurn {
        let services = involved_services(incident);
        let is_involved =
            finding.path.iter().any(|entity| services.iter().any(|own| is_same_entity(own, entity)));
        let overlaps =
            incident.recovered_s.or(incident.resolved_s).is_none_or(|end_s| Some(end_s) >= finding.onset_s);
        return cause.kind == FindingKind::Harm && is_involved && overlaps;
    }
    if !is_open(incident) {
        return false;
    }

    // The aftermath of a problem can reopen its incident in the same inspection that finds the next problem.
    let has_just_reopened = incident
        .timeline
        .iter()
        .any(|event| event.kind == IncidentEventKind::Reopened && event.time_s == time_s);
    let is_ongoing = incident.recovered_s.is_none() && (has_cause || !has_just_reopened);
    if is_same_entity(&cause.entity, &finding.entity) {
        return is_ongoing || starts_within(MAX_ANALYSIS_SPREAD_S);
    }
    if cause.kind == FindingKind::SloBurn {
        let is_involved = |service: &EntityId| is_on_path(finding, service);
        return is_ongoing && finding.kind == FindingKind::Harm && cause.path.iter().any(is_involved);
    }
    if finding.kind == FindingKind::IngestionOutage {
        let is_missing = cause.symptom == SILENCE_SYMPTOM || cause.kind <= FindingKind::IngestionOutage;
        return is_missing && starts_within(MAX_ONSET_SPREAD_S);
    }

    if starts_within(MAX_ANALYSIS_SPREAD_S)
        && (mentions(cause, &finding.entity) || mentions(finding, &cause.entity))
    {
        return true;
    }

    let shares_entity = entities_of(finding).any(|entity| is_on_path(cause, entity));
    if is_analyzed(cause) && is_analyzed(finding) {
        // With more data, the analysis may blame another entity for the same harm.
        let is_chained = is_on_path(cause, &finding.entity) || is_on_path(finding, &cause.entity);
        return (is_chained || (shares_entity && !has_cause)) && starts_within(MAX_ANALYSIS_SPREAD_S);
    }
    shares_entity && starts_within(MAX_ONSET_SPREAD_S)
}
