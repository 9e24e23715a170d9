//! Snapshots: copies of all signals of some services in a time range, exempt from sampling. Only those that Tricord
//! creates by itself are subject to retention, which `expiry` applies.
//!
//! The data of a snapshot is in an archive of the tenant, and a document describes it. Every copy has its own
//! archive and its own document, even if two copies have the same name. The document is written before the
//! first record and removed after the archive, so no crash leaves an archive without a document.
//!
//! Documents have no transactions. A copy writes its document first, and then checks its name and the quota
//! against all documents. Of two conflicting copies, at least one therefore sees the other and fails.

mod copy;
mod document;
mod expiry;
mod selection;

pub use tricord_api::types::snapshots::{Snapshot, SnapshotSize, SnapshotState};
use tricord_engine::{Engine, Error, deletion_log};
use tricord_model::{DeletionTarget, Tenant};
use tricord_runtime::now_ms;

use crate::period::Period;
use copy::CopyJob;
use document::{SnapshotStore, archive_tenant};
pub use expiry::remove_expired;
use selection::DataSelection;

const MAX_NAME_BYTES: usize = 64;
const MAX_SERVICES: usize = 100;
/// Maximum total length of the service names, namespace and environment of a request.
const MAX_SCOPE_BYTES: usize = 16 << 10;
const MAX_RANGE_DAYS: i64 = 31;
/// A copy starts no write after this time.
const COPY_TIMEOUT_MS: i64 = 10 * 60_000;
/// Time for the last write of a copy to finish, and for clock skew between proxies.
const COPY_GRACE_PERIOD_MS: i64 = 60_000;

/// The data to preserve.
#[derive(Clone, Debug)]
pub struct SnapshotRequest {
    /// The name by which queries refer to the snapshot.
    pub name: String,
    /// Whether an incident or a hook makes the request, which subjects the snapshot to retention.
    pub is_automatic: bool,
    /// The service names.
    pub services: Vec<String>,
    /// The namespace of the services, or empty for all namespaces.
    pub namespace: String,
    /// The environment of the services, or empty for all environments.
    pub environment: String,
    /// The time range. It is extended to whole seconds, because Tempo's search has that resolution.
    pub period: Period,
}

/// The limits on the snapshots of one tenant.
#[derive(Clone, Copy, Debug)]
pub struct SnapshotQuota {
    /// Maximum number of snapshots.
    pub max_count: usize,
    /// Maximum sum of [`SnapshotSize::bytes`].
    pub max_bytes: u64,
}

fn validate_name(name: &str) -> Result<(), Error> {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
    let starts_well = name.starts_with(|c: char| c.is_ascii_alphanumeric());
    if !starts_well || name.len() > MAX_NAME_BYTES || !name.chars().all(is_allowed) {
        let reason = format!(
            "use 1 to {MAX_NAME_BYTES} letters, digits or any of -_. and start with a letter or digit"
        );
        return Err(Error::invalid_parameter("name", reason));
    }
    Ok(())
}

impl SnapshotRequest {
    fn validate(&self) -> Result<(), Error> {
        validate_name(&self.name)?;
        if !(1..=MAX_SERVICES).contains(&self.services.len()) || self.services.iter().any(String::is_empty) {
            return Err(Error::invalid_parameter(
                "service",
                format!("set 1 to {MAX_SERVICES} service names"),
            ));
        }
        let scope = self.services.iter().chain([&self.namespace, &self.environment]);
        if scope.map(String::len).sum::<usize>() > MAX_SCOPE_BYTES {
            return Err(Error::BadData(format!(
                "the service names, namespace and environment exceed the limit of {MAX_SCOPE_BYTES} bytes"
            )));
        }
        if self.period.duration_ms() > MAX_RANGE_DAYS * 86_400_000 {
            return Err(Error::BadData(format!("the time range exceeds the limit of {MAX_RANGE_DAYS} days")));
        }
        Ok(())
    }

    fn into_snapshot(mut self, now_ms: i64) -> Snapshot {
        self.services.sort_unstable();
        self.services.dedup();
        Snapshot {
            name: self.name,
            id: format!("snapshot-{:016x}", rand::random::<u64>()),
            state: SnapshotState::Copying,
            is_automatic: Some(self.is_automatic),
            services: self.services,
            namespace: self.namespace,
            environment: self.environment,
            start_s: self.period.start_ms / 1000,
            end_s: self.period.end_ms / 1000,
            created_s: now_ms / 1000,
            size: SnapshotSize::default(),
            warnings: Vec::new(),
        }
    }
}

impl SnapshotQuota {
    /// Checks that `snapshot` can exist next to the other snapshots in `all`, and returns the number of bytes
    /// that they leave for it.
    fn check(self, snapshot: &Snapshot, all: &[Snapshot]) -> Result<u64, Error> {
        let others: Vec<&Snapshot> = all.iter().filter(|other| other.id != snapshot.id).collect();
        if others.iter().any(|other| other.name == snapshot.name) {
            return Err(already_exists(&snapshot.name));
        }
        if others.len() >= self.max_count {
            return Err(Error::Execution(format!(
                "the tenant has reached its quota of {} snapshots; delete one or raise the proxy's max_snapshots",
                self.max_count
            )));
        }
        let available = self.max_bytes.saturating_sub(others.iter().map(|other| other.size.bytes).sum());
        if snapshot.size.bytes > available { Err(copy::quota_exceeded(available)) } else { Ok(available) }
    }
}

/// Copies the requested data, and returns the snapshot after all of it is durable. A failed copy is removed.
/// If the future is dropped, the snapshot remains incomplete until it is deleted.
///
/// # Errors
/// Fails if the request is invalid or selects no data, the name is in use, the quota is exceeded, a shard is
/// missing or the copy times out.
#[tricord_runtime::boxed_future]
pub async fn create(
    engine: &Engine,
    tenant: &Tenant,
    request: SnapshotRequest,
    quota: SnapshotQuota,
) -> Result<Snapshot, Error> {
    request.validate()?;
    let store = SnapshotStore::new(engine, tenant);
    let mut snapshot = request.into_snapshot(now_ms());
    // Most conflicts are found here, before anything is written.
    quota.check(&snapshot, &store.list().await?)?;
    let selection = DataSelection::resolve(engine, tenant, &snapshot).await?;
    let copy = async {
        store.put(&snapshot).await?;
        let max_bytes = quota.check(&snapshot, &store.list().await?)?;
        let deadline_ms = snapshot.created_s * 1000 + COPY_TIMEOUT_MS;
        let job = CopyJob::new(engine, tenant, archive_tenant(&snapshot, tenant)?, max_bytes, deadline_ms);
        (snapshot.size, snapshot.warnings) = job.run(&selection).await?;
        // Publish the size before the last check, so that concurrent copies count each other.
        store.put(&snapshot).await?;
        quota.check(&snapshot, &store.list().await?)?;
        snapshot.state = SnapshotState::Ready;
        store.put(&snapshot).await
    };
    let Err(error) = copy.await else { return Ok(snapshot) };
    if let Err(cleanup_error) = store.discard(snapshot).await {
        tracing::warn!(%tenant, error = %cleanup_error, "cannot remove an incomplete snapshot");
    }
    Err(error)
}

/// Returns the snapshots of a tenant, sorted by name.
///
/// # Errors
/// Fails if a shard is missing.
#[tricord_runtime::boxed_future]
pub async fn list(engine: &Engine, tenant: &Tenant) -> Result<Vec<Snapshot>, Error> {
    SnapshotStore::new(engine, tenant).list().await
}

/// Returns the snapshot `name`.
///
/// # Errors
/// [`Error::NotFound`] if there is none. Also fails if a shard is missing.
#[tricord_runtime::boxed_future]
pub async fn find(engine: &Engine, tenant: &Tenant, name: &str) -> Result<Snapshot, Error> {
    let found = list(engine, tenant).await?.into_iter().find(|snapshot| snapshot.name == name);
    found.ok_or_else(|| not_found(name))
}

/// Returns the archive that queries of the snapshot `name` read.
///
/// # Errors
/// Same as [`find`]. Also fails if the snapshot is incomplete or has expired.
#[tricord_runtime::boxed_future]
pub async fn open(engine: &Engine, tenant: &Tenant, name: &str) -> Result<Tenant, Error> {
    let snapshot = find(engine, tenant, name).await?;
    match snapshot.state {
        SnapshotState::Ready => {
            expiry::delete_expired_logs(engine, tenant, &snapshot, now_ms()).await?;
            archive_tenant(&snapshot, tenant)
        }
        SnapshotState::Expired => Err(Error::NotFound(format!(
            "snapshot {name:?} has expired with the retention of its data; to keep it, rename it before it is deleted"
        ))),
        SnapshotState::Copying => Err(still_copying(name)),
        SnapshotState::Incomplete => Err(Error::Execution(format!(
            "snapshot {name:?} is incomplete because its creation or deletion was interrupted; delete it"
        ))),
    }
}

/// Gives the snapshot `name` another name, which exempts it from retention if Tricord has created it.
///
/// # Errors
/// Same as [`find`]. Also fails if the new name is invalid or in use, or the snapshot is being copied.
#[tricord_runtime::boxed_future]
pub async fn rename(
    engine: &Engine,
    tenant: &Tenant,
    name: &str,
    new_name: String,
) -> Result<Snapshot, Error> {
    validate_name(&new_name)?;
    let store = SnapshotStore::new(engine, tenant);
    let all = store.list().await?;
    if all.iter().any(|other| other.name == new_name) {
        return Err(already_exists(&new_name));
    }

    let snapshot = all.into_iter().find(|snapshot| snapshot.name == name).ok_or_else(|| not_found(name))?;
    let state = match snapshot.state {
        SnapshotState::Copying => return Err(still_copying(name)),
        SnapshotState::Incomplete => SnapshotState::Incomplete,
        SnapshotState::Ready | SnapshotState::Expired => SnapshotState::Ready,
    };
    let renamed = Snapshot { name: new_name, state, is_automatic: Some(false), ..snapshot };
    store.put(&renamed).await?;
    Ok(renamed)
}

/// Returns the name and the archive of each snapshot of a tenant, including incomplete ones.
///
/// # Errors
/// Fails if a shard is missing or a snapshot is still being copied.
pub(crate) async fn list_archives(engine: &Engine, tenant: &Tenant) -> Result<Vec<(String, Tenant)>, Error> {
    let mut archives = Vec::new();
    for snapshot in list(engine, tenant).await? {
        if snapshot.state == SnapshotState::Copying {
            return Err(still_copying(&snapshot.name));
        }
        let archive = archive_tenant(&snapshot, tenant)?;
        archives.push((snapshot.name, archive));
    }
    Ok(archives)
}

/// Deletes the snapshot `name` and its data, and records that for restores.
///
/// # Errors
/// Same as [`find`]. Also fails while the snapshot is being copied, because later writes would outlive it.
#[tricord_runtime::boxed_future]
pub async fn delete(engine: &Engine, tenant: &Tenant, name: &str) -> Result<(), Error> {
    let store = SnapshotStore::new(engine, tenant);
    let mut snapshots = store.list().await?;
    snapshots.retain(|snapshot| snapshot.name == name);
    if snapshots.is_empty() {
        return Err(not_found(name));
    }
    for snapshot in snapshots {
        if snapshot.state == SnapshotState::Copying {
            return Err(still_copying(name));
        }
        // The record comes first, because a repeated request would no longer find the snapshot.
        deletion_log::record(engine, tenant, &DeletionTarget::Snapshot(snapshot.id.clone())).await?;
        store.discard(snapshot).await?;
    }
    Ok(())
}

/// Deletes the snapshot with the given ID, if it exists. Unlike [`delete`], a restore does not repeat this, and the caller must
/// ensure that the copy has ended.
///
/// # Errors
/// Fails if a shard is missing.
#[tricord_runtime::boxed_future]
pub async fn discard(engine: &Engine, tenant: &Tenant, id: &str) -> Result<(), Error> {
    let store = SnapshotStore::new(engine, tenant);
    let found = store.list().await?.into_iter().find(|snapshot| snapshot.id == id);
    let Some(snapshot) = found else { return Ok(()) };
    store.discard(snapshot).await
}

fn not_found(name: &str) -> Error {
    let name: String = name.chars().take(2 * MAX_NAME_BYTES).collect();
    Error::NotFound(format!("snapshot {name:?} does not exist; GET /api/v1/snapshots lists the snapshots"))
}

fn already_exists(name: &str) -> Error {
    Error::BadData(format!("snapshot {name:?} already exists; delete it or use another name"))
}

fn still_copying(name: &str) -> Error {
    Error::Unavailable(format!("snapshot {name:?} is still being copied; retry later"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use tricord_api::types::incidents::Incident;

    use super::document::{is_created_by, state_at};
    use super::*;

    fn request(name: &str) -> SnapshotRequest {
        SnapshotRequest {
            name: name.to_owned(),
            is_automatic: false,
            services: vec!["cart".to_owned()],
            namespace: String::new(),
            environment: String::new(),
            period: Period::new("range", 1_500, 7_500).unwrap(),
        }
    }

    #[test]
    fn names_are_safe_in_paths_and_headers() {
        assert!(request("incident-4711_v1.2").validate().is_ok());
        for name in ["", "..", "a/b", "a b", "é", &"a".repeat(MAX_NAME_BYTES + 1)] {
            assert!(request(name).validate().is_err(), "{name}");
        }
    }

    #[test]
    fn quota_counts_only_other_snapshots() {
        let snapshot = |name: &str, bytes| Snapshot {
            size: SnapshotSize { bytes, ..SnapshotSize::default() },
            ..request(name).into_snapshot(0)
        };
        let (quota, all) =
            (SnapshotQuota { max_count: 2, max_bytes: 100 }, [snapshot("a", 70), snapshot("b", 30)]);
        assert_eq!(quota.check(&all[1], &all).unwrap(), 30);
        for (new, existing, message) in [
            (snapshot("a", 0), &all[..1], "already exists"),
            (snapshot("c", 0), &all[..], "max_snapshots"),
            (snapshot("c", 31), &all[..1], "max_snapshot_bytes"),
        ] {
            assert!(quota.check(&new, existing).unwrap_err().to_string().contains(message), "{message}");
        }
    }

    #[test]
    fn only_automatic_snapshots_expire() {
        for (is_automatic, expected) in [
            (Some(true), SnapshotState::Expired),
            (Some(false), SnapshotState::Ready),
            (None, SnapshotState::Ready),
        ] {
            let created = request("incident-20260304-1402-9f3c07").into_snapshot(0);
            let snapshot = Snapshot { state: SnapshotState::Ready, is_automatic, ..created };
            assert_eq!(state_at(&snapshot, 0, 1_000), SnapshotState::Ready, "{is_automatic:?}");
            assert_eq!(state_at(&snapshot, 0, 1_001), expected, "{is_automatic:?}");
        }
    }

    #[test]
    fn incident_identifies_only_its_own_snapshot() {
        let cause = json!({
            "kind": "harm", "entity": {"kind": "service", "name": "cart"}, "severity": "critical",
            "summary": "", "symptom": "", "evidence": [],
        });
        let stored = json!({
            "id": "1", "status": "open", "severity": "critical", "summary": "", "onset": 601, "opened": 601,
            "cause": cause, "related": [], "affected": [], "alerts": [], "changes": [],
            "snapshot": "incident-1", "baseline": request("a").period,
            "timeline": [{"time": 900, "kind": "snapshot", "text": ""}],
        });
        let incident: Incident = serde_json::from_value(stored).unwrap();

        let own = request("incident-1").into_snapshot(900_000);
        assert!(is_created_by(&own, &incident));
        assert!(!is_created_by(&Snapshot { start_s: 0, ..own.clone() }, &incident));
        assert!(!is_created_by(&Snapshot { created_s: 901, ..own.clone() }, &incident));
        assert!(!is_created_by(&own, &Incident { snapshot: None, ..incident }));
    }

    #[test]
    fn copy_is_incomplete_after_its_timeout() {
        let snapshot = request("a").into_snapshot(0);
        assert_eq!(state_at(&snapshot, COPY_TIMEOUT_MS, 0), SnapshotState::Copying);
        assert_eq!(
            state_at(&snapshot, COPY_TIMEOUT_MS + COPY_GRACE_PERIOD_MS + 1, 0),
            SnapshotState::Incomplete
        );
        assert_eq!(
            state_at(&Snapshot { state: SnapshotState::Ready, ..snapshot }, i64::MAX, 0),
            SnapshotState::Ready
        );
    }
}
