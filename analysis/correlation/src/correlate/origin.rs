//! Finds the repository and revision that produced an example, and links the example to its source code.

use tricord_api::types::changes::Change;
use tricord_engine::Error;
use tricord_engine::catalog::{CatalogEntry, ResourceIdentity};
use tricord_model::agreed_value;
use tricord_trace_analysis::source_links::{SourceLinkOverride, SourceOrigin};

use super::example::Example;
use super::neighbor::Neighbor;
use crate::changes::list_recorded_changes;
use crate::period::Period;
use crate::resource::ServiceId;
use crate::session::CorrelationSession;

/// The change event of a version is searched from this long before the period.
const DEPLOYMENT_LOOKBACK_MS: i64 = 30 * 86_400_000;

/// Adds source links to the examples that have code locations. The repository and revision come from the record,
/// or else the catalog. The revision may also come from the version's change event, and defaults to the version.
pub(super) async fn link_examples(
    session: &CorrelationSession<'_>,
    neighbors: &mut [Neighbor],
    entries: &[CatalogEntry],
    recent_changes: &[Change],
    overrides: &[SourceLinkOverride],
    period: Period,
) -> Result<(), Error> {
    let mut examples: Vec<&mut Example> = neighbors
        .iter_mut()
        .flat_map(|neighbor| neighbor.examples.iter_mut())
        .filter(|example| !example.locations.is_empty())
        .collect();
    let mut needs_older_changes = false;
    for example in &mut examples {
        let resource = &mut example.resource;
        complete_from_catalog(resource, entries);
        complete_from_changes(resource, recent_changes);
        needs_older_changes |= needs_deployment(resource, overrides);
    }
    let older_changes =
        if needs_older_changes { list_deployments(session, period).await? } else { Vec::new() };
    for example in examples {
        complete_from_changes(&mut example.resource, &older_changes);
        let ResourceIdentity { service, repository, revision, version, .. } = &example.resource;
        let revision = if revision.is_empty() { version } else { revision };
        example.reported.source_links =
            example.locations.link(SourceOrigin { service, repository, revision }, overrides);
    }
    Ok(())
}

/// Fills in the missing repository and revision of one resource from the catalog and the change events.
pub(super) async fn complete_origin(
    session: &CorrelationSession<'_>,
    resource: &mut ResourceIdentity,
    overrides: &[SourceLinkOverride],
    period: Period,
) -> Result<(), Error> {
    if resource.repository.is_empty() || resource.revision.is_empty() {
        let entries = session.list_resources(period).await?;
        complete_from_catalog(resource, &entries);
    }
    if needs_deployment(resource, overrides) {
        let changes = list_deployments(session, period).await?;
        complete_from_changes(resource, &changes);
    }
    Ok(())
}

/// Returns whether the resource can be linked, but only the change event of its version can name its revision.
fn needs_deployment(resource: &ResourceIdentity, overrides: &[SourceLinkOverride]) -> bool {
    let has_repository =
        !resource.repository.is_empty() || overrides.iter().any(|entry| entry.service == resource.service);
    has_repository && resource.revision.is_empty() && !resource.version.is_empty()
}

/// Returns the recorded changes that may have deployed the versions that run in `period`.
async fn list_deployments(session: &CorrelationSession<'_>, period: Period) -> Result<Vec<Change>, Error> {
    let result = Box::pin(list_recorded_changes(session, period.widen(DEPLOYMENT_LOOKBACK_MS, 0))).await;
    Ok(session.skip_over_limit("the revisions of older deployments", result)?.unwrap_or_default())
}

/// Fills in the version, revision and repository, if the catalog's entries for the same build agree on them.
pub(super) fn complete_from_catalog(resource: &mut ResourceIdentity, entries: &[CatalogEntry]) {
    let service = ServiceId::from(&*resource);
    let known = entries.iter().map(|entry| &entry.resource);
    let mut known: Vec<&ResourceIdentity> = known
        .filter(|other| other.service == service.name && service.matches(&ServiceId::from(*other)))
        .collect();
    fill(&mut resource.repository, agreed_value(known.iter().map(|other| other.repository.as_str())));
    if !resource.version.is_empty() {
        known.retain(|other| other.version == resource.version);
    }
    // During a rollout, only the process itself shows which build it runs.
    let is_same_process = |other: &&ResourceIdentity| {
        (!resource.instance.is_empty() && other.instance == resource.instance)
            || (!resource.pod.is_empty() && other.pod == resource.pod)
    };
    let process: Vec<&ResourceIdentity> = known.iter().copied().filter(is_same_process).collect();
    fill(&mut resource.version, agreed_value(process.iter().map(|other| other.version.as_str())));
    fill(&mut resource.revision, agreed_value(process.iter().map(|other| other.revision.as_str())));
    fill(&mut resource.version, agreed_value(known.iter().map(|other| other.version.as_str())));
    known.retain(|other| other.version == resource.version);
    fill(&mut resource.revision, agreed_value(known.iter().map(|other| other.revision.as_str())));
}

/// Fills in the revision from the newest change to the resource's version.
fn complete_from_changes(resource: &mut ResourceIdentity, changes: &[Change]) {
    let service = ServiceId::from(&*resource);
    let deployment = changes.iter().find(|change| {
        !change.revision.is_empty()
            && !change.version.is_empty()
            && change.version == resource.version
            && (change.service.matches(&service) || service.matches(&change.service))
    });
    if let Some(change) = deployment {
        fill(&mut resource.revision, Some(change.revision.as_str()));
    }
}

fn fill(field: &mut String, value: Option<&str>) {
    if field.is_empty() {
        field.push_str(value.unwrap_or_default());
    }
}
