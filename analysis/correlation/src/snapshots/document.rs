//! Stores the description of a snapshot as a document of the tenant.

use tricord_api::types::incidents::{INCIDENT_DOCUMENT_KIND, Incident, IncidentEventKind};
use tricord_api::types::snapshots::{Snapshot, SnapshotState};
use tricord_engine::delete::delete_unchecked;
use tricord_engine::{Engine, Error, QueryContext, documents};
use tricord_model::{DeletionSpec, Tenant};
use tricord_runtime::now_ms;

use super::{COPY_GRACE_PERIOD_MS, COPY_TIMEOUT_MS};

const DOCUMENT_KIND: &str = "snapshots";

/// Returns the archive that holds the data.
pub(super) fn archive_tenant(snapshot: &Snapshot, owner: &Tenant) -> Result<Tenant, Error> {
    owner.archive(&snapshot.id).map_err(|error| Error::Internal(error.to_string()))
}

/// Returns whether a snapshot is subject to retention and starts before `cutoff_ms`.
pub(super) fn is_automatic_before(snapshot: &Snapshot, cutoff_ms: i64) -> bool {
    snapshot.is_automatic == Some(true) && snapshot.start_s * 1000 < cutoff_ms
}

/// Returns whether `incident` created a snapshot of release 0.3.0, which stored no origin. The name is no proof, because
/// a user may have taken it before the incident's copy or reused it afterwards.
pub(super) fn is_created_by(snapshot: &Snapshot, incident: &Incident) -> bool {
    // That release copied from 10 minutes before the onset, but at most 30 minutes.
    let start_s = (incident.onset_s - 10 * 60).max(snapshot.end_s - 30 * 60);
    let is_recorded = incident
        .timeline
        .iter()
        .any(|event| event.kind == IncidentEventKind::Snapshot && event.time_s >= snapshot.created_s);
    incident.snapshot.as_ref() == Some(&snapshot.name) && snapshot.start_s == start_s && is_recorded
}

/// Returns the state at `now_ms`, given the tenant's retention horizon. A copy that has outlived its timeout was interrupted.
pub(super) fn state_at(snapshot: &Snapshot, now_ms: i64, horizon_ms: i64) -> SnapshotState {
    let is_overdue = now_ms > snapshot.created_s * 1000 + COPY_TIMEOUT_MS + COPY_GRACE_PERIOD_MS;
    match snapshot.state {
        SnapshotState::Copying if is_overdue => SnapshotState::Incomplete,
        SnapshotState::Ready if is_automatic_before(snapshot, horizon_ms) => SnapshotState::Expired,
        state => state,
    }
}

/// The snapshot documents of one tenant. Each operation has its own query timeout.
pub(super) struct SnapshotStore<'a> {
    engine: &'a Engine,
    tenant: &'a Tenant,
}

impl<'a> SnapshotStore<'a> {
    pub(super) fn new(engine: &'a Engine, tenant: &'a Tenant) -> Self {
        Self { engine, tenant }
    }

    fn context(&self) -> QueryContext {
        self.engine.context(self.tenant.clone().into(), now_ms())
    }

    /// Returns the snapshots sorted by name. If conflicting copies share a name, a ready one comes first.
    pub(super) async fn list(&self) -> Result<Vec<Snapshot>, Error> {
        let horizon_ms = self.engine.settings().horizon_ms(self.tenant, now_ms());
        let mut snapshots = Vec::new();
        for document in documents::list(self.engine, &self.context(), DOCUMENT_KIND).await? {
            let mut snapshot: Snapshot = serde_json::from_slice(&document.body).map_err(|error| {
                Error::Internal(format!("corrupt snapshot document {}: {error}", document.name))
            })?;
            if snapshot.is_automatic.is_none() && self.is_created_by_incident(&snapshot).await? {
                snapshot.is_automatic = Some(true);
            }
            snapshots.push(Snapshot { state: state_at(&snapshot, now_ms(), horizon_ms), ..snapshot });
        }
        snapshots.sort_by(|a, b| (&a.name, a.state, &a.id).cmp(&(&b.name, b.state, &b.id)));
        Ok(snapshots)
    }

    async fn is_created_by_incident(&self, snapshot: &Snapshot) -> Result<bool, Error> {
        let Some(id) = snapshot.name.strip_prefix("incident-") else { return Ok(false) };
        let stored = documents::list(self.engine, &self.context(), INCIDENT_DOCUMENT_KIND).await?;

        let document = stored.iter().find(|document| document.name == id);
        let incident = document.and_then(|document| serde_json::from_slice::<Incident>(&document.body).ok());
        Ok(incident.is_some_and(|incident| is_created_by(snapshot, &incident)))
    }

    pub(super) async fn put(&self, snapshot: &Snapshot) -> Result<(), Error> {
        let body = serde_json::to_vec(snapshot).map_err(|error| Error::Internal(error.to_string()))?;
        documents::put(self.engine, &self.context(), DOCUMENT_KIND, &snapshot.id, body.into()).await
    }

    /// Closes a snapshot for queries, deletes its archive and then removes its document. It can be repeated
    /// after a failure.
    pub(super) async fn discard(&self, mut snapshot: Snapshot) -> Result<(), Error> {
        snapshot.state = SnapshotState::Incomplete;
        self.put(&snapshot).await?;
        delete_unchecked(
            self.engine,
            &archive_tenant(&snapshot, self.tenant)?,
            &DeletionSpec::whole_archive(),
        )
        .await?;
        documents::remove(self.engine, &self.context(), DOCUMENT_KIND, &snapshot.id).await.map(drop)
    }
}
