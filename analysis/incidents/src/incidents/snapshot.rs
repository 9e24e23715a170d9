//! Preserves the telemetry of critical incidents in snapshots, which sampling does not affect.

use tricord_api::types::entities::{EntityId, EntityKind};
use tricord_api::types::incidents::{Incident, IncidentEventKind};
use tricord_api::types::inspection::Severity;
use tricord_correlation::period::{MINUTE_MS, Period};
use tricord_correlation::session::CorrelationSession;
use tricord_correlation::snapshots::{self, Snapshot, SnapshotQuota, SnapshotRequest, SnapshotState};
use tricord_engine::{Engine, Error};
use tricord_model::Tenant;
use tricord_runtime::now_ms;

use super::tracker::add_event;
use crate::store;

/// The copy waits for this much data of the incident, unless it recovers earlier.
const DELAY_S: i64 = 5 * 60;
const LEAD_MS: i64 = 10 * MINUTE_MS;
const MAX_DURATION_MS: i64 = 30 * MINUTE_MS;
/// The services closest to the cause are copied. Their traces include the spans of the others.
const MAX_SERVICES: usize = 2;
/// Snapshots of incidents are created only within this part of the tenant's quota, which leaves the rest to users. The
/// oldest are deleted to keep them within half of that part.
const QUOTA_DIVISOR: u64 = 2;

fn nearest_services(incident: &Incident) -> Vec<&EntityId> {
    let entities = incident.cause.path.iter().chain([&incident.cause.entity]).rev();
    let mut services: Vec<&EntityId> = entities.filter(|entity| entity.kind == EntityKind::Service).collect();
    services.dedup();
    services.truncate(MAX_SERVICES);
    services
}

/// Returns whether [`preserve_evidence`] is due for an incident.
#[must_use]
pub fn needs_snapshot(incident: &Incident, now_ms: i64) -> bool {
    incident.severity == Severity::Critical
        && (incident.recovered_s.is_some() || now_ms / 1000 - incident.opened_s >= DELAY_S)
        && !incident.timeline.iter().any(|event| event.kind == IncidentEventKind::Snapshot)
        && !nearest_services(incident).is_empty()
}

fn to_request(incident: &Incident, now_ms: i64) -> Result<SnapshotRequest, Error> {
    let services = nearest_services(incident);
    let start_ms = (incident.onset_s * 1000 - LEAD_MS).max(now_ms - MAX_DURATION_MS);
    let shared = |field: fn(&EntityId) -> &String| {
        let values = services.iter().map(|service| field(service).as_str());
        values.reduce(|a, b| if a == b { a } else { "" }).unwrap_or_default().to_owned()
    };

    Ok(SnapshotRequest {
        name: format!("incident-{}", incident.id),
        is_automatic: true,
        services: services.iter().map(|service| service.name.clone()).collect(),
        namespace: shared(|service| &service.namespace),
        environment: shared(|service| &service.environment),
        period: Period::new("time range", start_ms, now_ms)?,
    })
}

/// Returns the snapshots of incidents that no longer fit, which are the oldest.
fn select_expired(
    mut existing: Vec<Snapshot>,
    incidents: &[Incident],
    quota: SnapshotQuota,
) -> Vec<Snapshot> {
    existing.retain(|snapshot| {
        snapshot.is_automatic == Some(true)
            && incidents.iter().any(|incident| incident.snapshot.as_ref() == Some(&snapshot.name))
    });
    existing.sort_by_key(|snapshot| -snapshot.created_s);

    let mut bytes = 0;
    let fitting = existing.iter().take(quota.max_count / 2).take_while(|snapshot| {
        bytes += snapshot.size.bytes;
        bytes <= quota.max_bytes / 2
    });
    existing.split_off(fitting.count())
}

/// The snapshots of one tenant's incidents. Each step has its own query timeout.
struct IncidentSnapshots<'a> {
    engine: &'a Engine,
    tenant: &'a Tenant,
}

impl IncidentSnapshots<'_> {
    fn session(&self) -> CorrelationSession<'_> {
        CorrelationSession::new(self.engine, self.engine.context(self.tenant.clone().into(), now_ms()))
    }

    /// Sets or clears the snapshot of the incidents that `is_selected` accepts, and explains it in their timelines.
    async fn record(
        &self,
        is_selected: &(dyn Fn(&Incident) -> bool + Sync),
        name: Option<&str>,
        text: &str,
    ) -> Result<(), Error> {
        let change = |incidents: &mut Vec<Incident>| {
            for incident in incidents.iter_mut().filter(|incident| is_selected(incident)) {
                incident.snapshot = name.map(str::to_owned);
                add_event(incident, now_ms() / 1000, IncidentEventKind::Snapshot, text, "");
            }
            Ok(())
        };
        store::edit(&self.session(), &change).await.map(drop)
    }

    async fn create(&self, request: SnapshotRequest, quota: SnapshotQuota) -> Result<(), Error> {
        let existing = snapshots::list(self.engine, self.tenant).await?;
        // An earlier attempt was interrupted during or after the copy.
        match existing.iter().find(|snapshot| snapshot.name == request.name) {
            Some(snapshot) if snapshot.state == SnapshotState::Ready => return Ok(()),
            Some(_) => snapshots::delete(self.engine, self.tenant, &request.name).await?,
            None => {}
        }

        for expired in select_expired(existing, &store::load(&self.session()).await?, quota) {
            snapshots::discard(self.engine, self.tenant, &expired.id).await?;
            let text = "The snapshot was deleted to make room for that of a newer incident.";
            self.record(&|incident| incident.snapshot.as_ref() == Some(&expired.name), None, text).await?;
        }
        snapshots::create(self.engine, self.tenant, request, quota).await.map(drop)
    }
}

/// Runs [`snapshots::rename`], and records the new name in the timeline of the snapshot's incident.
///
/// # Errors
/// The errors of that function, and of writing documents.
#[tricord_runtime::boxed_future]
pub async fn rename_snapshot(
    engine: &Engine,
    tenant: &Tenant,
    name: &str,
    new_name: String,
) -> Result<Snapshot, Error> {
    let renamed = snapshots::rename(engine, tenant, name, new_name).await?;

    let is_affected = |incident: &Incident| incident.snapshot.as_deref() == Some(name);
    let text = format!("The snapshot was renamed to {}.", renamed.name);
    let own = IncidentSnapshots { engine, tenant };
    own.record(&is_affected, None, &text).await?;
    Ok(renamed)
}

/// Runs [`snapshots::remove_expired`], and records the deletions in the timelines of the incidents.
pub(crate) async fn remove_expired_snapshots(
    engine: &Engine,
    tenant: &Tenant,
    time_ms: i64,
    cutoff_ms: i64,
) -> Result<(), Error> {
    let deleted = snapshots::remove_expired(engine, tenant, time_ms, cutoff_ms).await?;
    if deleted.is_empty() {
        return Ok(());
    }

    let is_affected =
        |incident: &Incident| incident.snapshot.as_ref().is_some_and(|name| deleted.contains(name));
    let own = IncidentSnapshots { engine, tenant };
    own.record(&is_affected, None, "The snapshot has expired.").await
}

/// Copies the data of an incident to a snapshot. The timeline gets the result, unless a retry may succeed.
///
/// # Errors
/// Fails if a shard is missing or the copy times out.
#[tricord_runtime::boxed_future]
pub async fn preserve_evidence(
    engine: &Engine,
    tenant: &Tenant,
    incident: &Incident,
    quota: SnapshotQuota,
) -> Result<(), Error> {
    let quota = SnapshotQuota {
        max_count: quota.max_count / QUOTA_DIVISOR as usize,
        max_bytes: quota.max_bytes / QUOTA_DIVISOR,
    };
    let request = to_request(incident, now_ms())?;
    let name = request.name.clone();
    let text = format!("Snapshot {name} preserves the data of {}.", request.services.join(" and "));

    let snapshots = IncidentSnapshots { engine, tenant };
    let is_own = |other: &Incident| other.id == incident.id;
    match snapshots.create(request, quota).await {
        Ok(()) => snapshots.record(&is_own, Some(&name), &text).await,
        Err(Error::BadData(reason) | Error::Execution(reason)) => {
            let text = format!(
                "No snapshot was created within the half of the quota that incidents may use: {reason}."
            );
            snapshots.record(&is_own, None, &text).await
        }
        Err(error) => Err(error),
    }
}
