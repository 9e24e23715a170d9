//! The dashboards of the web UI, in Grafana's JSON format.
//!
//! Submitted dashboards are [records](record) of the configuration store. Provisioned dashboards come from the files of this
//! process. They are read-only, and hide stored dashboards with the same UID.

mod document;
mod record;

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Mutex as AsyncMutex, OwnedMutexGuard};
use tricord_engine::Error;
use tricord_metadata_client::{ClusterHandle, ObjectCollection, Precondition};
use tricord_model::Tenant;
use tricord_model::text::truncate_chars;

pub use document::DashboardDocument;
pub(crate) use document::numeric_id;
pub(crate) use record::{DashboardChange, DashboardRecord, DashboardSummary, DashboardVersion};

const DELETED_TTL_MS: i64 = 30 * 86_400_000;
const MAX_CACHED_TENANTS: usize = 256;
const LOCK_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum number of attempts to change a dashboard that other proxies change too.
const MAX_EDIT_ATTEMPTS: usize = 8;

type DashboardCollection = ObjectCollection<DashboardRecord>;

/// A dashboard from a file.
#[derive(Clone, Debug)]
pub struct ProvisionedDashboard {
    /// The content of the file.
    pub document: DashboardDocument,
    /// The name of its folder, which may be empty.
    pub folder: String,
}

/// The current version of a dashboard.
pub(crate) struct CurrentDashboard {
    pub(crate) document: DashboardDocument,
    pub(crate) folder: String,
    /// Absent for a provisioned dashboard.
    pub(crate) change: Option<DashboardChange>,
}

/// A new version of a dashboard.
pub(crate) struct DashboardSubmission {
    pub(crate) document: DashboardDocument,
    pub(crate) folder: String,
    pub(crate) change: DashboardChange,
    /// Whether it replaces any version, and not only the one that the document names.
    pub(crate) overwrites: bool,
}

/// The dashboards of all tenants.
pub struct DashboardStore {
    cluster: ClusterHandle,
    /// Local copies, so that a request fetches only the changes.
    copies: Mutex<HashMap<Tenant, Arc<AsyncMutex<DashboardCollection>>>>,
    provisioned: Mutex<HashMap<Tenant, BTreeMap<String, ProvisionedDashboard>>>,
}

fn not_found(uid: &str) -> Error {
    Error::NotFound(format!("dashboard {:?} does not exist", truncate_chars(uid, 128)))
}

fn is_expired(record: &DashboardRecord, now_ms: i64) -> bool {
    record.deleted_ms.is_some_and(|deleted_ms| now_ms - deleted_ms > DELETED_TTL_MS)
}

impl DashboardStore {
    pub(crate) fn new(cluster: ClusterHandle) -> Self {
        Self { cluster, copies: Mutex::default(), provisioned: Mutex::default() }
    }

    /// Replaces the provisioned dashboards of a tenant. The keys are their UIDs.
    pub fn provision(&self, tenant: &Tenant, dashboards: BTreeMap<String, ProvisionedDashboard>) {
        self.provisioned.lock().insert(tenant.clone(), dashboards);
    }

    fn find_provisioned(&self, tenant: &Tenant, uid: &str) -> Option<ProvisionedDashboard> {
        self.provisioned.lock().get(tenant)?.get(uid).cloned()
    }

    /// Returns the tenant's copy, with every acknowledged change.
    async fn load(&self, tenant: &Tenant) -> Result<OwnedMutexGuard<DashboardCollection>, Error> {
        let copy = {
            let mut copies = self.copies.lock();
            if copies.len() >= MAX_CACHED_TENANTS && !copies.contains_key(tenant) {
                copies.clear();
            }
            let create = || Arc::new(AsyncMutex::new(ObjectCollection::new(self.cluster.clone(), tenant)));
            Arc::clone(copies.entry(tenant.clone()).or_insert_with(create))
        };

        let timeout =
            |_| Error::Unavailable("timeout waiting for other dashboard requests; retry".to_owned());
        let mut copy = tokio::time::timeout(LOCK_TIMEOUT, copy.lock_owned()).await.map_err(timeout)?;
        copy.refresh().await?;
        Ok(copy)
    }

    /// Returns the current dashboards, or else the deleted ones, sorted by title.
    pub(crate) async fn list(
        &self,
        tenant: &Tenant,
        is_deleted: bool,
        now_ms: i64,
    ) -> Result<Vec<DashboardSummary>, Error> {
        let copy = self.load(tenant).await?;
        let mut summaries = BTreeMap::new();
        for (record, _) in copy.objects().collect::<Result<Vec<_>, _>>()? {
            if record.deleted_ms.is_some() == is_deleted && !is_expired(&record, now_ms) {
                summaries.insert(record.summary.uid.clone(), record.summary);
            }
        }

        let provisioned = self.provisioned.lock();
        for (uid, dashboard) in provisioned.get(tenant).filter(|_| !is_deleted).into_iter().flatten() {
            summaries
                .insert(uid.clone(), DashboardSummary::new(&dashboard.document, dashboard.folder.clone()));
        }

        let mut summaries: Vec<DashboardSummary> = summaries.into_values().collect();
        summaries.sort_by_cached_key(|summary| summary.title.to_lowercase());
        Ok(summaries)
    }

    /// Returns the record of a dashboard, even if it is deleted. A provisioned dashboard has no versions.
    pub(crate) async fn find_record(&self, tenant: &Tenant, uid: &str) -> Result<DashboardRecord, Error> {
        if self.find_provisioned(tenant, uid).is_some() {
            return Ok(DashboardRecord::default());
        }

        let found = self.load(tenant).await?.get(uid)?;
        found.map(|(record, _)| record).ok_or_else(|| not_found(uid))
    }

    pub(crate) async fn find(&self, tenant: &Tenant, uid: &str) -> Result<CurrentDashboard, Error> {
        if let Some(ProvisionedDashboard { document, folder }) = self.find_provisioned(tenant, uid) {
            return Ok(CurrentDashboard { document, folder, change: None });
        }

        let record = self.find_record(tenant, uid).await?;
        let latest = record.versions.into_iter().next().filter(|_| record.deleted_ms.is_none());
        let latest = latest.ok_or_else(|| not_found(uid))?;

        let change = Some(latest.change.clone());
        let document = tricord_runtime::blocking(move || latest.decode()).await?;
        Ok(CurrentDashboard { document, folder: record.summary.folder, change })
    }

    /// Returns the tenant's copy for a change of the dashboard `uid`.
    async fn load_for_edit(
        &self,
        tenant: &Tenant,
        uid: &str,
    ) -> Result<OwnedMutexGuard<DashboardCollection>, Error> {
        if self.find_provisioned(tenant, uid).is_some() {
            let message =
                format!("dashboard {uid:?} is provisioned; change its file, or save it with another uid");
            return Err(Error::BadData(message));
        }
        self.load(tenant).await
    }

    /// Durably stores a new version, and returns its number.
    ///
    /// # Errors
    /// [`Error::PreconditionFailed`] if the submission is not based on the latest version.
    pub(crate) async fn save(&self, tenant: &Tenant, submission: DashboardSubmission) -> Result<u64, Error> {
        let DashboardSubmission { document, folder, change, overwrites } = submission;
        let uid = document.uid();
        let mut copy = self.load_for_edit(tenant, &uid).await?;
        remove_expired(&mut copy, change.time_ms).await?;

        for _ in 0..MAX_EDIT_ATTEMPTS {
            let (mut record, precondition) = match copy.get(&uid)? {
                Some((record, etag)) => (record, Precondition::Matches(vec![etag])),
                None => (DashboardRecord::default(), Precondition::Absent),
            };
            let exists = record.deleted_ms.is_none() && !record.versions.is_empty();
            if exists && !overwrites && document.version() != record.latest_number() {
                return Err(Error::PreconditionFailed);
            }

            let number = record.latest_number() + 1;
            let mut numbered = document.clone();
            numbered.set_version(number)?;
            let change = change.clone();
            record
                .push(tricord_runtime::blocking(move || DashboardVersion::encode(&numbered, change)).await?);
            record.summary = DashboardSummary::new(&document, folder.clone());
            record.deleted_ms = None;

            if copy.write(&uid, Some(&record), &precondition).await? {
                return Ok(number);
            }
        }
        Err(Error::Unavailable("too many concurrent changes of the dashboard; retry".to_owned()))
    }

    /// Marks a dashboard as deleted, or removes it with its versions if `is_permanent` is set.
    pub(crate) async fn delete(
        &self,
        tenant: &Tenant,
        uid: &str,
        is_permanent: bool,
        now_ms: i64,
    ) -> Result<DashboardSummary, Error> {
        let mut copy = self.load_for_edit(tenant, uid).await?;
        let found = copy.get(uid)?.filter(|(record, _)| is_permanent || record.deleted_ms.is_none());
        let (mut record, etag) = found.ok_or_else(|| not_found(uid))?;

        record.deleted_ms = Some(now_ms);
        let remainder = (!is_permanent).then_some(&record);
        let is_written = copy.write(uid, remainder, &Precondition::Matches(vec![etag])).await?;
        is_written.then_some(record.summary).ok_or(Error::PreconditionFailed)
    }
}

async fn remove_expired(copy: &mut DashboardCollection, now_ms: i64) -> Result<(), Error> {
    let expired: Vec<_> = copy.objects().flatten().filter(|(record, _)| is_expired(record, now_ms)).collect();
    for (record, etag) in expired {
        copy.write(&record.summary.uid, None, &Precondition::Matches(vec![etag])).await?;
    }
    Ok(())
}
