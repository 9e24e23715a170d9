//! Stores each incident as a document of the tenant.

use std::collections::BTreeMap;

use tricord_api::types::incidents::{INCIDENT_DOCUMENT_KIND as DOCUMENT_KIND, Incident};
use tricord_correlation::session::CorrelationSession;
use tricord_engine::Error;
use tricord_engine::edit_lock::Precondition;

use crate::quotes;

/// With more incidents, the one that was resolved first is deleted for each new one.
const MAX_INCIDENTS: usize = 500;

/// A change to the incidents of a tenant. It may run more than once.
type IncidentChange<'a, R> = &'a (dyn Fn(&mut Vec<Incident>) -> R + Sync);

/// Returns all incidents, in no particular order, and without the quotes of expired data.
///
/// # Errors
/// Fails if the shard with the tenant's incidents is missing.
#[tricord_runtime::boxed_future]
pub async fn load(session: &CorrelationSession<'_>) -> Result<Vec<Incident>, Error> {
    hide_expired_quotes(session, load_stored(session).await?)
}

/// Like [`load`], with the quotes that are hidden during the grace period of retention.
pub(crate) async fn load_stored(session: &CorrelationSession<'_>) -> Result<Vec<Incident>, Error> {
    let documents = session.list_documents(DOCUMENT_KIND).await?;
    Ok(documents.into_iter().map(|(_, incident)| incident).collect())
}

fn hide_expired_quotes(
    session: &CorrelationSession<'_>,
    mut incidents: Vec<Incident>,
) -> Result<Vec<Incident>, Error> {
    let horizon_ms = session.horizon_ms()?;
    incidents
        .iter_mut()
        .filter(|incident| quotes::quotes_before(incident, horizon_ms))
        .for_each(quotes::redact);
    Ok(incidents)
}

/// Removes the quotes of the incidents with the given IDs, also from the earlier versions of their documents.
pub(crate) async fn redact(session: &CorrelationSession<'_>, ids: &[String]) -> Result<(), Error> {
    if ids.is_empty() {
        return Ok(());
    }

    let change = |incidents: &mut Vec<Incident>| {
        incidents.iter_mut().filter(|incident| ids.contains(&incident.id)).for_each(quotes::redact);
        Ok(())
    };
    edit(session, &change).await?;
    session.remove_superseded_documents(DOCUMENT_KIND).await
}

fn encode(incidents: &[Incident]) -> BTreeMap<String, Vec<u8>> {
    let encode =
        |incident: &Incident| (incident.id.clone(), serde_json::to_vec(incident).unwrap_or_default());
    incidents.iter().map(encode).collect()
}

/// Deletes the incidents beyond the limit. Those that prevent repetitions go last.
async fn remove_oldest(session: &CorrelationSession<'_>, incidents: &[Incident]) -> Result<(), Error> {
    let mut resolved: Vec<&Incident> =
        incidents.iter().filter(|incident| incident.resolved_s.is_some()).collect();
    resolved.sort_by_key(|incident| incident.expected_until_s.or(incident.resolved_s));

    for incident in resolved.into_iter().take(incidents.len().saturating_sub(MAX_INCIDENTS)) {
        session.remove_document(DOCUMENT_KIND, &incident.id).await?;
    }
    Ok(())
}

/// Deletes an incident under the edit lock, so that no concurrent edit stores it again.
pub(crate) async fn remove(session: &CorrelationSession<'_>, id: &str) -> Result<(), Error> {
    let removal = Box::pin(session.remove_document(DOCUMENT_KIND, id));
    session.edit_documents(DOCUMENT_KIND, &Precondition::Unconditional, removal).await
}

/// Applies a change to the current incidents under the edit lock, and returns the result.
pub(crate) async fn edit(
    session: &CorrelationSession<'_>,
    change: IncidentChange<'_, Result<(), Error>>,
) -> Result<Vec<Incident>, Error> {
    let mut incidents = Vec::new();
    let locked = async {
        incidents = load_stored(session).await?;
        let before = encode(&incidents);
        change(&mut incidents)?;

        let after = encode(&incidents);
        for incident in
            incidents.iter().filter(|incident| before.get(&incident.id) != after.get(&incident.id))
        {
            session.put_document(DOCUMENT_KIND, &incident.id, incident).await?;
        }
        remove_oldest(session, &incidents).await
    };

    session.edit_documents(DOCUMENT_KIND, &Precondition::Unconditional, Box::pin(locked)).await?;
    hide_expired_quotes(session, incidents)
}

/// Like [`edit`], but takes no lock if the change has no effect on the incidents that were just loaded.
pub(crate) async fn edit_if_changed(
    session: &CorrelationSession<'_>,
    mut loaded: Vec<Incident>,
    change: IncidentChange<'_, ()>,
) -> Result<Vec<Incident>, Error> {
    let before = encode(&loaded);
    change(&mut loaded);
    if encode(&loaded) == before {
        return Ok(loaded);
    }

    let infallible = |incidents: &mut Vec<Incident>| {
        change(incidents);
        Ok(())
    };
    edit(session, &infallible).await
}
