//! Incidents: one record for each problem that [inspection](crate::inspection) finds, from its onset to its resolution.
//!
//! Each incident is a document of the tenant, so it is replicated and backed up like telemetry, and any process can continue
//! it. The [`tracker`] assigns findings to incidents or to the [`overflow`], and [`context`] adds the alerts and changes of
//! their services. [`profiles`] has their causes profiled, and [`preserve_evidence`] copies their data to snapshots. A document
//! is written only if its incident has changed.

mod context;
mod markdown;
mod overflow;
mod profiles;
mod snapshot;
#[cfg(test)]
mod tests;
mod tracker;

use std::cmp::Reverse;

use tricord_api::types::causes::CausesReport;
pub use tricord_api::types::incidents::{Incident, IncidentStatus};
use tricord_api::types::incidents::{IncidentEventKind, IncidentNote};
use tricord_api::types::inspection::FindingKind;
use tricord_engine::Error;
use tricord_model::DeletionTarget;

use crate::inspection::{InspectionOutcome, InspectionRequest, run_checks};
use crate::matching::{self, is_open, to_service};
use crate::store;
pub use crate::store::load;
pub use markdown::format_markdown;
pub(crate) use snapshot::remove_expired_snapshots;
pub use snapshot::{needs_snapshot, preserve_evidence, rename_snapshot};
use tracker::{InspectionGaps, add_event};
use tricord_correlation::causes::{CausesRequest, find_causes};
use tricord_correlation::period::Period;
use tricord_correlation::reader::service_entity;
use tricord_correlation::resource::ServiceId;
use tricord_correlation::session::CorrelationSession;

const EXPECTED_DURATION_S: i64 = 30 * 86_400;
const MAX_NOTE_BYTES: usize = 4_096;
const MAX_AUTHOR_BYTES: usize = 256;
const MAX_NOTES: usize = 100;

/// Selects incidents.
#[derive(Clone, Debug)]
pub struct IncidentFilter {
    /// The only status to list.
    pub status: Option<IncidentStatus>,
    /// The incidents must overlap this period.
    pub period: Period,
    /// The maximum number of incidents.
    pub limit: usize,
}

/// A user's change to an incident.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IncidentEdit {
    /// Adds a note to the timeline.
    AddNote,
    /// Records that a user handles the open incident.
    Acknowledge,
    /// Makes the text of the note the assignee.
    Assign,
    /// Resolves the incident. If the problem persists, the next inspection reopens it, unless its source has gone silent.
    Resolve,
    /// Resolves the incident, and prevents its repetition.
    MarkExpected,
    /// Removes that mark. If the problem persists, the next inspection opens an incident.
    UnmarkExpected,
}

/// Returns the end of an incident's problem, or the largest time if it continues.
fn end_s(incident: &Incident) -> i64 {
    incident.recovered_s.or(incident.resolved_s).unwrap_or(i64::MAX)
}

/// Sorts the open incidents first, by severity, and otherwise the newest first.
fn sort(incidents: &mut [Incident]) {
    incidents.sort_by_key(|incident| {
        let urgency = is_open(incident).then_some((incident.recovered_s.is_none(), incident.severity));
        Reverse((urgency, incident.onset_s))
    });
}

fn not_found(id: &str) -> Error {
    let id: String = id.chars().take(64).collect();
    Error::NotFound(format!("incident {id:?} does not exist; GET /api/v1/incidents lists the incidents"))
}

/// Returns the incidents that match a filter.
///
/// # Errors
/// Fails if the shard with the tenant's incidents is missing.
#[tricord_runtime::boxed_future]
pub async fn list(session: &CorrelationSession<'_>, filter: &IncidentFilter) -> Result<Vec<Incident>, Error> {
    let mut incidents = load(session).await?;
    incidents.retain(|incident| {
        filter.status.is_none_or(|status| status == incident.status)
            && incident.onset_s * 1000 <= filter.period.end_ms
            && incident.resolved_s.is_none_or(|resolved_s| resolved_s * 1000 >= filter.period.start_ms)
    });

    sort(&mut incidents);
    if incidents.len() > filter.limit {
        session.warn(format!("listing only the first {} of {} incidents", filter.limit, incidents.len()));
        incidents.truncate(filter.limit);
    }
    Ok(incidents)
}

/// Returns one incident.
///
/// # Errors
/// [`Error::NotFound`] if there is none. Also fails if the shard with the tenant's incidents is missing.
#[tricord_runtime::boxed_future]
pub async fn find(session: &CorrelationSession<'_>, id: &str) -> Result<Incident, Error> {
    load(session).await?.into_iter().find(|incident| incident.id == id).ok_or_else(|| not_found(id))
}

/// Deletes an incident, and returns it. Its snapshot remains.
///
/// # Errors
/// Same as [`find`].
#[tricord_runtime::boxed_future]
pub async fn delete(session: &CorrelationSession<'_>, id: &str) -> Result<Incident, Error> {
    let incident = find(session, id).await?;
    // The record comes first, because a repeated request would no longer find the incident.
    session.record_deletion(&DeletionTarget::Incident(id.to_owned())).await?;
    store::remove(session, id).await?;
    Ok(incident)
}

/// Returns the most urgent incident that harmed the requests of a service at `time_ms`. An empty name selects all
/// services.
///
/// # Errors
/// Fails if the shard with the tenant's incidents is missing.
#[tricord_runtime::boxed_future]
pub async fn find_harming(
    session: &CorrelationSession<'_>,
    service: &ServiceId,
    time_ms: i64,
) -> Result<Option<Incident>, Error> {
    let mut incidents = load(session).await?;
    sort(&mut incidents);

    let service = service_entity(service);
    Ok(incidents.into_iter().find(|incident| {
        incident.cause.kind == FindingKind::Harm
            && (incident.onset_s..end_s(incident)).contains(&(time_ms / 1000))
            && matching::involved_services(incident)
                .iter()
                .any(|own| service.name.is_empty() || matching::is_same_entity(own, &service))
    }))
}

/// Returns the services that the incidents of a period are about or harm.
pub async fn list_involved_services(session: &CorrelationSession<'_>, period: Period) -> Vec<ServiceId> {
    let loaded = load(session).await;
    let mut incidents = loaded
        .inspect_err(|error| session.warn(format!("the symptoms omit incidents: {error}")))
        .unwrap_or_default();
    incidents.retain(|incident| {
        incident.onset_s <= period.end_ms / 1000 && end_s(incident) > period.start_ms / 1000
    });

    incidents.iter().flat_map(matching::involved_services).map(to_service).collect()
}

/// Ranks the causes of a problem. If the default baseline is during its incident, an earlier one is used.
///
/// # Errors
/// The errors of [`find_causes`].
#[tricord_runtime::boxed_future]
pub async fn investigate(
    session: &CorrelationSession<'_>,
    request: &CausesRequest,
) -> Result<CausesReport, Error> {
    let report = find_causes(session, request).await?;
    if request.baseline.is_some() {
        return Ok(report);
    }

    // The analysis is useful even while the shard with the incidents is missing.
    let Ok(Some(incident)) = find_harming(session, &request.service, request.window.end_ms).await else {
        return Ok(report);
    };
    let onset_ms = incident.cause_onset_s.unwrap_or(incident.onset_s) * 1000;
    let has_newer_problem = report
        .causes
        .first()
        .is_some_and(|cause| cause.harm.is_some() && cause.entity != incident.cause.entity);
    if has_newer_problem || onset_ms >= report.baseline.period.end_ms {
        return Ok(report);
    }
    find_causes(session, &CausesRequest { onset_ms: Some(onset_ms), ..request.clone() }).await
}

/// Inspects a time, updates the incidents with the findings, and returns the open incidents. `known` is the result of
/// [`load`], and the session must come from [`CorrelationSession::for_all_clusters`]. While a member of the federation is
/// missing, no incident recovers.
///
/// # Errors
/// The errors of [`run_checks`], and of writing documents.
#[tricord_runtime::boxed_future]
pub async fn update(
    session: &CorrelationSession<'_>,
    request: &InspectionRequest,
    known: Vec<Incident>,
) -> Result<Vec<Incident>, Error> {
    let InspectionOutcome { report, pauses, lacks_requests, unconfirmed } =
        run_checks(session, request, &known).await?;
    let time_s = report.window.end_ms / 1000;

    let gaps = InspectionGaps {
        lacks_current_data: session.has_outage(),
        lacks_requests,
        lacks_history: session.lacks_history(),
        conditions: &request.definitions.conditions,
        unconfirmed: &unconfirmed,
    };
    let track = |incidents: &mut Vec<Incident>| {
        tracker::record_pauses(incidents, &pauses, time_s);
        tracker::track(incidents, &report, gaps);
    };
    let incidents = store::edit_if_changed(session, known, &track).await?;

    let contexts = context::load(session, &incidents, time_s).await?;
    // Missing profiles must not delay the notifications of an incident.
    let profiles =
        profiles::request_and_find(session, &incidents, request.now_ms).await.unwrap_or_else(|error| {
            session.warn(format!("skipped the profiles of incidents: {error}"));
            Vec::new()
        });
    let add_contexts = |incidents: &mut Vec<Incident>| {
        contexts.iter().for_each(|context| context.add_to(incidents));
        profiles.iter().for_each(|found| found.add_to(incidents));
    };
    let mut incidents = store::edit_if_changed(session, incidents, &add_contexts).await?;

    incidents.retain(is_open);
    sort(&mut incidents);
    Ok(incidents)
}

fn apply_edit(
    incident: &mut Incident,
    edit: IncidentEdit,
    note: &IncidentNote,
    now_s: i64,
) -> Result<(), Error> {
    let notes = incident.timeline.iter().filter(|event| event.kind == IncidentEventKind::Note).count();
    if edit == IncidentEdit::AddNote && notes >= MAX_NOTES {
        return Err(Error::BadData(format!("the incident has reached the limit of {MAX_NOTES} notes")));
    }

    let (kind, text) = match edit {
        IncidentEdit::AddNote => (IncidentEventKind::Note, note.text.clone()),
        IncidentEdit::Acknowledge if !is_open(incident) => {
            return Err(Error::BadData("the incident is resolved, so it cannot be acknowledged".to_owned()));
        }
        IncidentEdit::Acknowledge if incident.acknowledged_by.is_some() => return Ok(()),
        IncidentEdit::Acknowledge => {
            incident.acknowledged_by = Some(note.by.clone());
            (IncidentEventKind::Note, format!("Acknowledged. {}", note.text))
        }
        IncidentEdit::Assign => {
            let assignee = Some(note.text.trim().to_owned()).filter(|name| !name.is_empty());
            if assignee == std::mem::replace(&mut incident.assignee, assignee.clone()) {
                return Ok(());
            }
            (
                IncidentEventKind::Note,
                assignee.map_or("Unassigned.".to_owned(), |name| format!("Assigned to {name}.")),
            )
        }
        IncidentEdit::Resolve if !is_open(incident) => return Ok(()),
        IncidentEdit::Resolve => {
            incident.status = IncidentStatus::Resolved;
            incident.resolved_s = Some(now_s);
            (IncidentEventKind::Resolved, format!("Resolved manually. {}", note.text))
        }
        IncidentEdit::MarkExpected => {
            incident.expected_until_s = Some(now_s + EXPECTED_DURATION_S);
            incident.status = IncidentStatus::Resolved;
            incident.resolved_s.get_or_insert(now_s);
            (IncidentEventKind::Expected, format!("Marked as expected for 30 days. {}", note.text))
        }
        IncidentEdit::UnmarkExpected if incident.expected_until_s.is_none() => return Ok(()),
        IncidentEdit::UnmarkExpected => {
            incident.expected_until_s = None;
            (IncidentEventKind::Expected, "No longer marked as expected.".to_owned())
        }
    };

    // The limit of notes must not prevent a response to the incident.
    if kind != IncidentEventKind::Note || notes < MAX_NOTES {
        add_event(incident, now_s, kind, text.trim(), &note.by);
    }
    Ok(())
}

/// Applies a user's change, and returns the incident. `note.by` is the name of the user.
///
/// # Errors
/// [`Error::BadData`] if the note is empty or too long, and the errors of [`find`] and of writing documents.
#[tricord_runtime::boxed_future]
pub async fn edit(
    session: &CorrelationSession<'_>,
    id: &str,
    edit: IncidentEdit,
    note: &IncidentNote,
    now_ms: i64,
) -> Result<Incident, Error> {
    if edit == IncidentEdit::AddNote && note.text.trim().is_empty() {
        return Err(Error::BadData("the text of a note must not be empty".to_owned()));
    }
    if edit == IncidentEdit::Assign && note.text.len() > MAX_AUTHOR_BYTES {
        return Err(Error::BadData(format!("the assignee may have up to {MAX_AUTHOR_BYTES} bytes")));
    }
    if note.text.len() > MAX_NOTE_BYTES || note.by.len() > MAX_AUTHOR_BYTES {
        return Err(Error::BadData(format!(
            "a note may have up to {MAX_NOTE_BYTES} bytes of text, and its author up to {MAX_AUTHOR_BYTES} bytes"
        )));
    }

    let apply = |incidents: &mut Vec<Incident>| {
        let incident =
            incidents.iter_mut().find(|incident| incident.id == id).ok_or_else(|| not_found(id))?;
        apply_edit(incident, edit, note, now_ms / 1000)
    };
    let incidents = store::edit(session, &apply).await?;
    incidents.into_iter().find(|incident| incident.id == id).ok_or_else(|| not_found(id))
}
