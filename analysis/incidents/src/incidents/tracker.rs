//! Opens, updates and resolves incidents according to the findings of one inspection. It has no clock and does no I/O.

use tricord_api::types::causes::CauseConfidence;
use tricord_api::types::incidents::{Incident, IncidentEvent, IncidentEventKind, IncidentStatus};
use tricord_api::types::inspection::{Finding, FindingKind, InspectionReport, Severity};
use tricord_correlation::causes::SILENCE_SYMPTOM;
use tricord_correlation::definitions::ConditionDefinition;

use super::is_open;
use super::overflow::{self, MAX_OPEN_INCIDENTS};
use crate::inspection::{IncidentPause, is_silent_source, is_total_outage};
use crate::matching::{
    has_finding, is_expected, is_ongoing, is_related, is_repetition, is_same_entity, is_same_problem,
    is_sustaining, may_be_side_effect,
};

/// An incident is resolved after its problem has been absent for this long.
const RESOLVE_AFTER_S: i64 = 10 * 60;
/// A finding replaces its earlier version if its harm has grown by this factor, or its predicted time has moved by this
/// part of the remaining time. Smaller changes are not worth a write.
const MIN_HARM_GROWTH: f64 = 1.25;
const MIN_PREDICTION_SHIFT: f64 = 0.2;
/// Another finding becomes the cause only if its harm is at most this factor smaller.
const MAX_HARM_DECLINE: f64 = 4.0;
/// A cause that starts at least this long after its incident has its onset listed separately.
const MIN_CAUSE_DELAY_S: i64 = 60;
const MAX_RELATED_FINDINGS: usize = 20;
const MAX_AFFECTED: usize = 20;
/// A timeline of this length gets no further entries about findings, changes or flapping.
const MAX_EVENTS: usize = 200;
/// A problem that took this long to find may show only in comparison with its history.
const MIN_GRADUAL_DELAY_S: i64 = 5 * 60;
/// The requests of a removed service are missed for up to this long, because the default baseline still has them.
const MAX_MISSED_REQUESTS_S: i64 = 2 * 3600;

/// The data that an inspection could not read.
#[derive(Clone, Copy, Default)]
pub(super) struct InspectionGaps<'a> {
    pub(super) lacks_current_data: bool,
    pub(super) lacks_requests: bool,
    pub(super) lacks_history: bool,
    /// The checks that need no history, however long they take.
    pub(super) conditions: &'a [ConditionDefinition],
    /// The problems that were not found, although nothing shows that they have ended.
    pub(super) unconfirmed: &'a [Finding],
}

impl InspectionGaps<'_> {
    /// Returns whether an incident has a problem that has disappeared without evidence of recovery.
    fn lacks_evidence(self, incident: &Incident) -> bool {
        self.unconfirmed
            .iter()
            .any(|finding| has_finding(incident, finding) && is_sustaining(incident, finding))
    }

    /// Returns whether the problem of an incident may continue although it was not found.
    fn may_hide(self, incident: &Incident) -> bool {
        let needs_history = matches!(incident.cause.kind, FindingKind::Harm | FindingKind::Anomaly)
            && incident.opened_s - incident.onset_s >= MIN_GRADUAL_DELAY_S
            && self.conditions.iter().all(|condition| condition.title != incident.cause.check);
        self.lacks_current_data
            || (self.lacks_requests && incident.cause.kind == FindingKind::Harm)
            || (self.lacks_history && needs_history)
    }
}

/// Inserts an entry in the order of time. `author` is empty for Tricord's own entries.
pub(super) fn add_event(
    incident: &mut Incident,
    time_s: i64,
    kind: IncidentEventKind,
    text: &str,
    author: &str,
) {
    let is_required = matches!(kind, IncidentEventKind::Note | IncidentEventKind::Snapshot);
    if is_required || incident.timeline.len() < MAX_EVENTS {
        let index = incident.timeline.partition_point(|event| event.time_s <= time_s);
        incident
            .timeline
            .insert(index, IncidentEvent { time_s, kind, text: text.to_owned(), author: author.to_owned() });
    }
}

fn open_incident(finding: &Finding, report: &InspectionReport) -> Incident {
    let time_s = report.window.end_ms / 1000;
    let date = jiff::Timestamp::from_second(time_s).unwrap_or_default().strftime("%Y%m%d-%H%M");
    let mut incident = Incident {
        id: format!("{date}-{:06x}", rand::random::<u32>() >> 8),
        status: IncidentStatus::Open,
        severity: finding.severity,
        summary: String::new(),
        onset_s: finding.onset_s.unwrap_or(time_s),
        cause_onset_s: None,
        opened_s: time_s,
        recovered_s: None,
        resolved_s: None,
        expected_until_s: None,
        acknowledged_by: None,
        assignee: None,
        cause: Finding::default(),
        related: Vec::new(),
        affected: Vec::new(),
        alerts: Vec::new(),
        changes: Vec::new(),
        profiles: Vec::new(),
        snapshot: None,
        baseline: report.baseline,
        timeline: Vec::new(),
    };

    set_cause(&mut incident, finding);
    add_event(&mut incident, time_s, IncidentEventKind::Opened, &finding.summary, "");
    incident
}

fn supersedes(finding: &Finding, known: &Finding, time_s: i64) -> bool {
    let has_grown = finding.harm > known.harm.map(|harm| harm * MIN_HARM_GROWTH);
    let has_moved = finding.predicted_s.zip(known.predicted_s).is_some_and(|(new_s, old_s)| {
        finding.kind == FindingKind::Forecast
            && (new_s - old_s).abs() as f64 > MIN_PREDICTION_SHIFT * (new_s - time_s) as f64
    });
    finding.severity > known.severity
        || has_grown
        || (finding.confidence == Some(CauseConfidence::High)
            && known.confidence == Some(CauseConfidence::Low))
        || has_moved
        || (finding.change.is_some() && known.change.is_none())
}

/// Makes a finding the cause, merges its affected endpoints into the incident's, and returns the previous cause.
fn set_cause(incident: &mut Incident, finding: &Finding) -> Finding {
    incident.summary.clone_from(&finding.summary);
    incident.onset_s = incident.onset_s.min(finding.onset_s.unwrap_or(i64::MAX));
    incident.cause_onset_s =
        finding.onset_s.filter(|onset_s| onset_s - incident.onset_s >= MIN_CAUSE_DELAY_S);

    for endpoint in &finding.affected {
        let count = incident.affected.len();
        let mut known = incident.affected.iter_mut();
        match known.find(|known| known.service == endpoint.service && known.endpoint == endpoint.endpoint) {
            Some(known) => {
                known.failed_share = known.failed_share.max(endpoint.failed_share);
                known.missing_share = known.missing_share.max(endpoint.missing_share);
                known.added_seconds = known.added_seconds.max(endpoint.added_seconds);
            }
            None if count < MAX_AFFECTED => incident.affected.push(endpoint.clone()),
            None => {}
        }
    }
    incident.affected.sort_by(|a, b| b.failed_share.total_cmp(&a.failed_share));

    std::mem::replace(&mut incident.cause, finding.clone())
}

/// Starts a new episode of an incident that is recovering or resolved.
fn reopen(incident: &mut Incident, finding: &Finding, time_s: i64) {
    // An open incident keeps its severity, because a change would resolve its alert and send another.
    if !is_open(incident) {
        incident.severity = finding.severity;
        incident.acknowledged_by = None;
    }
    incident.status = IncidentStatus::Open;
    incident.recovered_s = None;
    incident.resolved_s = None;

    add_event(incident, time_s, IncidentEventKind::Reopened, &finding.summary, "");
}

/// Makes a finding the cause, and keeps the previous one as a related finding if it is another problem.
fn replace_cause(incident: &mut Incident, finding: &Finding) {
    let previous = set_cause(incident, finding);
    incident.related.insert(0, previous);
    incident.related.retain(|known| !is_same_problem(known, finding));
    incident.related.truncate(MAX_RELATED_FINDINGS);
}

/// Records a finding in its incident. `has_cause` is whether the same inspection has found the incident's cause.
fn add_finding(incident: &mut Incident, finding: &Finding, has_cause: bool, time_s: i64) {
    let known = incident.related.iter().position(|known| is_same_problem(known, finding));
    // The weak aftermath of a problem must not replace its cause.
    let is_comparable = finding.harm.map(|harm| harm * MAX_HARM_DECLINE) >= incident.cause.harm;
    let explains_more = finding.kind < incident.cause.kind
        || (finding.kind == incident.cause.kind && !has_cause && is_comparable);

    let has_ended = incident.recovered_s.or(incident.resolved_s).is_some();
    let is_new_episode = has_ended && finding.recovered_s.is_none() && is_sustaining(incident, finding);

    let is_cause = is_same_problem(&incident.cause, finding);
    let is_new_cause = is_new_episode && (is_cause || !is_open(incident));
    if is_new_episode {
        reopen(incident, finding, time_s);
    }

    if is_new_cause {
        incident.affected.clear();
        replace_cause(incident, finding);
    } else if is_cause {
        if supersedes(finding, &incident.cause, time_s) {
            set_cause(incident, finding);
        }
    } else if explains_more && finding.recovered_s.is_none() {
        replace_cause(incident, finding);
        add_event(incident, time_s, IncidentEventKind::CauseRevised, &finding.summary, "");
    } else if let Some(index) = known {
        if supersedes(finding, &incident.related[index], time_s) {
            incident.related[index] = finding.clone();
        }
    } else if incident.related.len() < MAX_RELATED_FINDINGS {
        incident.related.push(finding.clone());
        add_event(incident, time_s, IncidentEventKind::Finding, &finding.summary, "");
    }

    if finding.severity > incident.severity && is_open(incident) {
        incident.severity = finding.severity;
        add_event(incident, time_s, IncidentEventKind::Escalated, &finding.summary, "");
    }
}

/// Updates the status of an incident, given the findings that sustain it.
fn update_status(incident: &mut Incident, findings: &[&Finding], time_s: i64) {
    if !is_open(incident) || findings.iter().any(|finding| finding.recovered_s.is_none()) {
        return;
    }

    match incident.recovered_s {
        None => {
            let recovered_s =
                findings.iter().filter_map(|finding| finding.recovered_s).max().unwrap_or(time_s);
            let text = if is_silent_source(&incident.cause) {
                "The source sends data again, or its silence is explained."
            } else {
                "The problem is no longer found."
            };
            incident.recovered_s = Some(recovered_s);
            add_event(incident, time_s, IncidentEventKind::Recovered, text, "");
        }
        Some(recovered_s) if time_s - recovered_s >= RESOLVE_AFTER_S => {
            incident.status = IncidentStatus::Resolved;
            incident.resolved_s = Some(time_s);
            add_event(
                incident,
                time_s,
                IncidentEventKind::Resolved,
                "The problem has been absent for 10 minutes.",
                "",
            );
        }
        Some(_) => {}
    }
}

/// Marks the incidents whose problem has paused as recovered. [`track`] then reopens them, or opens others.
pub(super) fn record_pauses(incidents: &mut [Incident], pauses: &[IncidentPause], time_s: i64) {
    for incident in incidents.iter_mut().filter(|one| is_ongoing(one)) {
        let pause = pauses.iter().find(|pause| pause.incident_id == incident.id);
        if let Some(pause) = pause.filter(|_| !is_newer(incident, time_s)) {
            incident.recovered_s = Some(pause.start_s);
            let text = "The requests were normal before the current problem started.";
            add_event(incident, time_s, IncidentEventKind::Recovered, text, "");
        }
    }
}

/// Returns whether an inspection after `time_s` has changed the status of an incident.
fn is_newer(incident: &Incident, time_s: i64) -> bool {
    use IncidentEventKind::{Opened, Recovered, Reopened, Resolved};
    let mut later = incident.timeline.iter().filter(|event| event.time_s > time_s);
    later.any(|event| matches!(event.kind, Opened | Recovered | Reopened | Resolved))
}

/// Returns whether a finding that belongs to no incident gets a new one.
fn deserves_incident(finding: &Finding, incidents: &[Incident], time_s: i64) -> bool {
    let is_past_blip = finding.recovered_s.is_some() && finding.severity < Severity::Critical;
    let is_recorded = |incident: &Incident| {
        is_newer(incident, time_s) && incident.onset_s <= time_s && has_finding(incident, finding)
    };
    !is_past_blip
        && !incidents.iter().any(|incident| is_recorded(incident) || may_be_side_effect(incident, finding))
}

/// Returns whether a user has resolved an incident about the silence that a finding shows. Nothing else can confirm that its
/// source was removed on purpose.
fn is_dismissed(incident: &Incident, finding: &Finding, time_s: i64) -> bool {
    let Some(resolved_s) = incident.resolved_s.filter(|_| incident.recovered_s.is_none()) else {
        return false;
    };
    let is_same_silence = if is_silent_source(finding) {
        finding.onset_s <= Some(resolved_s)
    } else {
        finding.symptom == SILENCE_SYMPTOM && time_s - resolved_s < MAX_MISSED_REQUESTS_S
    };

    let mut findings = [&incident.cause].into_iter().chain(&incident.related);
    is_same_silence
        && findings.any(|known| is_silent_source(known) && is_same_entity(&known.entity, &finding.entity))
        && incident.timeline.iter().all(|event| event.kind != IncidentEventKind::Expected)
}

/// Opens, updates or resolves the overflow of one severity. `skipped` are the findings that got no incident of their own.
fn track_overflow(
    incidents: &mut Vec<Incident>,
    report: &InspectionReport,
    gaps: InspectionGaps<'_>,
    severity: Severity,
    skipped: &[&Finding],
) {
    let time_s = report.window.end_ms / 1000;
    let found = Vec::from_iter(skipped.iter().copied().filter(|finding| finding.severity == severity));
    let is_incomplete = gaps.lacks_current_data || gaps.lacks_requests;
    if found.is_empty() && is_incomplete {
        return;
    }

    let may_continue =
        |known: &Finding| is_incomplete || gaps.unconfirmed.iter().any(|one| is_same_problem(one, known));
    let index =
        incidents.iter().position(|one| one.is_overflow() && is_open(one) && one.severity == severity);
    let known = index.map_or(&[][..], |index| incidents[index].related.as_slice());

    match (index, overflow::collect(severity, &found, known, may_continue)) {
        (None, None) => {}
        (None, Some((cause, related))) => {
            incidents.push(Incident { related, ..open_incident(&cause, report) })
        }
        (Some(index), _) if is_newer(&incidents[index], time_s) => {}
        (Some(index), None) => update_status(&mut incidents[index], &[], time_s),
        (Some(index), Some((cause, related))) => {
            let incident = &mut incidents[index];
            if incident.recovered_s.is_some() {
                reopen(incident, &cause, time_s);
            }
            set_cause(incident, &cause);
            incident.related = related;
        }
    }
}

/// Applies the findings of an inspection.
pub(super) fn track(incidents: &mut Vec<Incident>, report: &InspectionReport, gaps: InspectionGaps<'_>) {
    let time_s = report.window.end_ms / 1000;
    let is_relevant = |finding: &&Finding| {
        finding.severity > Severity::Info
            && !incidents.iter().any(|incident| {
                is_expected(incident, finding, time_s) || is_dismissed(incident, finding, time_s)
            })
    };
    let mut findings: Vec<&Finding> = report.findings.iter().filter(is_relevant).collect();
    let lacks_data = findings.iter().copied().any(is_total_outage);
    findings.retain(|finding| !lacks_data || is_total_outage(finding));
    findings.sort_by_key(|finding| finding.kind);

    let is_found =
        |incident: &Incident| findings.iter().any(|finding| is_same_problem(&incident.cause, finding));
    let mut assigned: Vec<Vec<&Finding>> = vec![Vec::new(); incidents.len()];
    let mut skipped: Vec<&Finding> = Vec::new();

    for finding in &findings {
        // An inspection of an earlier time does not change what later ones have found.
        let mut candidates = incidents
            .iter()
            .enumerate()
            .filter(|(_, incident)| !is_newer(incident, time_s) && !incident.is_overflow());
        let repeated = candidates.clone().find(|(_, incident)| is_repetition(incident, finding, time_s));
        let found = repeated.or_else(|| {
            candidates.find(|(_, incident)| is_related(incident, finding, is_found(incident), time_s))
        });

        if let Some((index, incident)) = found {
            let has_cause = is_found(incident);
            add_finding(&mut incidents[index], finding, has_cause, time_s);
            assigned[index].push(finding);
        } else if deserves_incident(finding, incidents, time_s) {
            let open = incidents.iter().filter(|incident| {
                is_open(incident) && incident.severity == finding.severity && !incident.is_overflow()
            });
            if open.count() < MAX_OPEN_INCIDENTS {
                incidents.push(open_incident(finding, report));
                assigned.push(vec![finding]);
            } else {
                skipped.push(finding);
            }
        }
    }

    for (incident, mut findings) in incidents.iter_mut().zip(assigned) {
        findings.retain(|finding| is_sustaining(incident, finding));
        // Without data, nothing is known about the other problems.
        let is_unknown = (lacks_data || gaps.may_hide(incident)) && findings.is_empty();
        if !is_unknown
            && !gaps.lacks_evidence(incident)
            && !is_newer(incident, time_s)
            && !incident.is_overflow()
        {
            update_status(incident, &findings, time_s);
        }
    }

    let gaps = InspectionGaps { lacks_current_data: gaps.lacks_current_data || lacks_data, ..gaps };
    for severity in [Severity::Warning, Severity::Critical] {
        track_overflow(incidents, report, gaps, severity, &skipped);
    }
}
