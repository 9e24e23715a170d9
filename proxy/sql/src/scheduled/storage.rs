//! The stored form of jobs and their results, and their retention. `docs/internals/storage.md` describes the
//! layout.

use std::collections::BTreeSet;

use bytes::{Buf, Bytes};
use tricord_model::Tenant;
use tricord_proxy_engine::journal::{Journal, JournalEntry};
use tricord_proxy_engine::{Engine, Error, QueryContext, documents};

/// The stream with an entry at the end of each completed period.
pub(crate) const PROGRESS_STREAM: &str = "progress";
/// The stream with the results of a table.
pub(crate) const ROWS_STREAM: &str = "rows";
const DOCUMENT_KIND: &str = "scheduled";
/// Expired entries are deleted only once they span this time, which conserves the shard's tombstones.
const DELETE_INTERVAL_MS: i64 = 86_400_000;

/// The document that readers and the retention use instead of the job's rule, which may have been removed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct JobInfo {
    pub(crate) id: String,
    /// How long a period is kept after its end.
    pub(crate) retention_ms: i64,
    /// An upper bound on the length of the stored periods.
    pub(crate) max_interval_ms: i64,
    /// For a table, a Parquet file that has the current columns and no rows. Otherwise empty.
    pub(crate) columns: Bytes,
}

impl JobInfo {
    /// Returns the jobs of the context's tenant.
    pub(crate) async fn list(engine: &Engine, context: &QueryContext) -> Result<Vec<Self>, Error> {
        let mut jobs = Vec::new();
        for document in documents::list(engine, context, DOCUMENT_KIND).await? {
            let mut body = document.body.clone();
            let (retention_ms, max_interval_ms) = (take_i64(&mut body)?, take_i64(&mut body)?);
            jobs.push(Self { id: document.name.clone(), retention_ms, max_interval_ms, columns: body });
        }
        Ok(jobs)
    }

    /// Stores the document if it has changed. `max_interval_ms` never decreases.
    pub(crate) async fn save(mut self, engine: &Engine, context: &QueryContext) -> Result<(), Error> {
        let stored = Self::list(engine, context).await?.into_iter().find(|job| job.id == self.id);
        self.max_interval_ms = self.max_interval_ms.max(stored.as_ref().map_or(0, |job| job.max_interval_ms));
        if stored.as_ref() == Some(&self) {
            return Ok(());
        }
        let body = [
            &self.retention_ms.to_be_bytes()[..],
            &self.max_interval_ms.to_be_bytes()[..],
            &self.columns[..],
        ]
        .concat();
        documents::put(engine, context, DOCUMENT_KIND, &self.id, body.into()).await
    }
}

/// The result of one period.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PeriodResult {
    pub(crate) start_ms: i64,
    pub(crate) end_ms: i64,
    /// The rows as a Parquet file.
    pub(crate) parquet: Bytes,
}

impl PeriodResult {
    pub(crate) fn to_entry(&self) -> JournalEntry {
        JournalEntry {
            time_ms: self.start_ms,
            body: [&self.end_ms.to_be_bytes()[..], &self.parquet[..]].concat().into(),
        }
    }

    pub(crate) fn from_entry(entry: JournalEntry) -> Result<Self, Error> {
        let JournalEntry { time_ms, mut body } = entry;
        let end_ms = take_i64(&mut body)?;
        Ok(Self { start_ms: time_ms, end_ms, parquet: body })
    }
}

fn take_i64(body: &mut Bytes) -> Result<i64, Error> {
    match body.len() >= size_of::<i64>() {
        true => Ok(body.get_i64()),
        false => Err(Error::Internal("corrupt record of scheduled SQL: it is truncated".to_owned())),
    }
}

/// Returns a context with a new deadline that allows no partial results.
pub(crate) fn new_context(engine: &Engine, tenant: &Tenant) -> QueryContext {
    engine.context(tenant.clone().into(), tricord_runtime::now_ms()).with_partial_results(false)
}

/// Deletes the expired results of a tenant's jobs. A job that is not in `active_ids` is removed completely
/// once all its results have expired.
///
/// # Errors
/// The last error, after all jobs have been tried.
pub async fn remove_expired(
    engine: &Engine,
    tenant: &Tenant,
    active_ids: &BTreeSet<String>,
) -> Result<(), Error> {
    let mut result = Ok(());
    for job in JobInfo::list(engine, &new_context(engine, tenant)).await? {
        let context = new_context(engine, tenant);
        result = expire_job(engine, &context, &job, active_ids.contains(&job.id)).await.and(result);
    }
    result
}

async fn expire_job(
    engine: &Engine,
    context: &QueryContext,
    job: &JobInfo,
    is_active: bool,
) -> Result<(), Error> {
    let journal = Journal::new(engine, context, &job.id)?;
    let now_ms = tricord_runtime::now_ms();
    let cutoff_ms = now_ms.saturating_sub(job.retention_ms).saturating_sub(job.max_interval_ms);
    let progress_ms = journal.last_time_ms(PROGRESS_STREAM).await?.unwrap_or(0);
    if !is_active && progress_ms < cutoff_ms {
        journal.delete_before(now_ms).await?;
        return documents::remove(engine, context, DOCUMENT_KIND, &job.id).await.map(drop);
    }
    // Keep the progress, and the result of the period that starts there.
    let cutoff_ms = cutoff_ms.min(progress_ms);
    if journal.read(PROGRESS_STREAM, 0..cutoff_ms.saturating_sub(DELETE_INTERVAL_MS), 1).await?.is_empty() {
        return Ok(());
    }
    journal.delete_before(cutoff_ms).await
}
