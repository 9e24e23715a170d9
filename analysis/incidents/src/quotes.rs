//! Finds and removes the text that an incident has copied from logs and spans.

use tricord_api::types::causes::{CauseEvidence, omit_quoted_text};
use tricord_api::types::changes::{Change, ChangeSource};
use tricord_api::types::incidents::{Incident, IncidentEventKind};
use tricord_correlation::period::{MINUTE_MS, Period};

/// A summary in the timeline may quote data from this long before the onset.
const LEAD_MS: i64 = 5 * MINUTE_MS;

fn has_quote(text: &str) -> bool {
    omit_quoted_text(text) != text
}

/// Returns whether an entry of a timeline repeats the summary of a finding.
fn is_summary(kind: IncidentEventKind) -> bool {
    use IncidentEventKind::{CauseRevised, Escalated, Finding, Opened, Reopened};
    matches!(kind, Opened | Escalated | CauseRevised | Finding | Reopened)
}

/// Returns whether the description of a change comes from a log record.
fn is_logged(change: &Change) -> bool {
    change.sources.iter().any(|source| *source != ChangeSource::Detected) && change.description != change.kind
}

/// Returns the evidence whose description quotes telemetry.
pub(crate) fn quoting_evidence(incident: &Incident) -> Vec<&CauseEvidence> {
    let evidence = incident.related.iter().chain([&incident.cause]).flat_map(|finding| &finding.evidence);
    evidence.filter(|evidence| has_quote(&evidence.description)).collect()
}

/// Returns the period of the data that an incident may quote, or `None` if it quotes nothing.
pub(crate) fn quoted_period(incident: &Incident) -> Option<Period> {
    let findings = incident.related.iter().chain([&incident.cause]);
    let changes = incident.changes.iter().chain(findings.filter_map(|finding| finding.change.as_ref()));
    let events = incident.timeline.iter().filter(|event| is_summary(event.kind) && has_quote(&event.text));

    let periods = quoting_evidence(incident)
        .into_iter()
        .map(|evidence| evidence.period)
        .chain(changes.filter(|change| is_logged(change)).map(|change| change.evidence.period))
        .chain(events.map(|event| {
            let start_ms = incident.onset_s.min(event.time_s) * 1000;
            Period { start_ms, end_ms: event.time_s * 1000 }.widen(LEAD_MS, MINUTE_MS)
        }));
    periods.reduce(|a, b| Period { start_ms: a.start_ms.min(b.start_ms), end_ms: a.end_ms.max(b.end_ms) })
}

/// Returns whether an incident may quote data from before `cutoff_ms`.
pub(crate) fn quotes_before(incident: &Incident, cutoff_ms: i64) -> bool {
    quoted_period(incident).is_some_and(|period| period.start_ms < cutoff_ms)
}

fn redact_change(change: &mut Change) {
    if is_logged(change) {
        change.description.clone_from(&change.kind);
    }
}

fn redact_evidence(evidence: &mut CauseEvidence) {
    // The line filters of the query consist of the words of the quoted line.
    if has_quote(&evidence.description)
        && let Some(filters_start) = evidence.query.find(" |= ")
    {
        evidence.query.truncate(filters_start);
        evidence.count = None;
    }
    evidence.description = omit_quoted_text(&evidence.description);
}

/// Removes all copied text. The notes of users remain.
pub(crate) fn redact(incident: &mut Incident) {
    for event in &mut incident.timeline {
        let describes =
            |change: &&Change| event.text == format!("{}: {}", change.service, change.description);
        if is_summary(event.kind) {
            event.text = omit_quoted_text(&event.text);
        } else if let Some(change) =
            incident.changes.iter().filter(|change| is_logged(change)).find(describes)
        {
            event.text = format!("{}: {}", change.service, change.kind);
        }
    }

    incident.summary = omit_quoted_text(&incident.summary);
    incident.changes.iter_mut().for_each(redact_change);
    for finding in incident.related.iter_mut().chain([&mut incident.cause]) {
        finding.summary = omit_quoted_text(&finding.summary);
        finding.change.iter_mut().for_each(redact_change);
        finding.evidence.iter_mut().for_each(redact_evidence);
    }
}
