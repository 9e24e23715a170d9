//! Stores the progress and the results of scheduled jobs, which are SQL rules and roll-ups, and applies their
//! retention. `docs/internals/storage.md` describes the layout.

use std::collections::BTreeMap;

use bytes::{Buf, Bytes};
use tricord_model::Tenant;
use tricord_wire::proto::datanode::NodeStatusRequest;

use crate::context::QueryContext;
use crate::deletion_log;
use crate::documents;
use crate::engine::Engine;
use crate::error::Error;
use crate::journal::{Journal, JournalEntry, MAX_ENTRY_BYTES};

/// Maximum size of [`PeriodResult::payload`]. Writers must enforce it.
pub const MAX_PAYLOAD_BYTES: usize = MAX_ENTRY_BYTES - size_of::<i64>();
/// How long the journal of a job without a table is kept.
pub const JOURNAL_RETENTION_MS: i64 = 86_400_000;
/// The stream with an entry at the end of each completed period.
const PROGRESS_STREAM: &str = "progress";
/// The stream with an entry for each time that the job ran while its progress was far in the past.
const LATE_RUN_STREAM: &str = "late-run";
/// The stream with an entry for each time that the retention was shortened.
const SHORTENED_STREAM: &str = "retention-shortened";
const DOCUMENT_KIND: &str = "scheduled";
/// Expired entries are deleted only once they span this time, which conserves the shard's tombstones.
const DELETE_INTERVAL_MS: i64 = 86_400_000;

/// The document that readers and the retention use instead of the job's rule, which may have been removed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JobInfo {
    /// The identity of the job within its tenant.
    pub id: String,
    /// How long a period is kept after its end.
    pub retention_ms: i64,
    /// An upper bound on the length of the stored periods.
    pub max_interval_ms: i64,
    /// For a table, a Parquet file that has the current columns and no rows. Otherwise empty.
    pub columns: Bytes,
}

impl JobInfo {
    /// Returns the jobs of the context's tenant.
    ///
    /// # Errors
    /// If a shard is unavailable or a document is corrupt.
    #[tricord_runtime::boxed_future]
    pub async fn list(engine: &Engine, context: &QueryContext) -> Result<Vec<Self>, Error> {
        let mut jobs = Vec::new();
        for document in documents::list(engine, context, DOCUMENT_KIND).await? {
            let mut body = document.body.clone();
            let retention_ms = take_i64(&mut body)?;
            let max_interval_ms = take_i64(&mut body)?;
            jobs.push(Self { id: document.name.clone(), retention_ms, max_interval_ms, columns: body });
        }
        Ok(jobs)
    }

    /// Stores the document if it has changed. `max_interval_ms` never decreases.
    async fn save(mut self, engine: &Engine, context: &QueryContext) -> Result<(), Error> {
        let stored = Self::list(engine, context).await?.into_iter().find(|job| job.id == self.id);
        self.max_interval_ms = self.max_interval_ms.max(stored.as_ref().map_or(0, |job| job.max_interval_ms));
        if stored.as_ref() == Some(&self) {
            return Ok(());
        }

        if stored.is_some_and(|stored| stored.retention_ms > self.retention_ms) {
            tracing::warn!(
                rule = self.id,
                "the retention was shortened; results expire after the grace period"
            );
            let entry =
                JournalEntry { time_ms: tricord_runtime::now_ms(), body: Bytes::from_static(b"done") };
            Journal::new(engine, context, &self.id)?.append(SHORTENED_STREAM, &entry).await?;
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
pub struct PeriodResult {
    /// The start of the period.
    pub start_ms: i64,
    /// The end of the period.
    pub end_ms: i64,
    /// The result, in an encoding that depends on the kind of job.
    pub payload: Bytes,
}

impl PeriodResult {
    fn to_entry(&self) -> JournalEntry {
        JournalEntry {
            time_ms: self.start_ms,
            body: [&self.end_ms.to_be_bytes()[..], &self.payload[..]].concat().into(),
        }
    }

    /// Decodes a journal entry.
    ///
    /// # Errors
    /// If the entry is truncated.
    pub fn from_entry(entry: JournalEntry) -> Result<Self, Error> {
        let JournalEntry { time_ms, mut body } = entry;
        let end_ms = take_i64(&mut body)?;
        Ok(Self { start_ms: time_ms, end_ms, payload: body })
    }
}

/// The stored state of one job. Every method has its own timeout, and fails if the job's shard is
/// unavailable.
pub struct JobStore<'a> {
    /// The engine that reads and writes the journal.
    pub engine: &'a Engine,
    /// The tenant that owns the job.
    pub tenant: &'a Tenant,
    /// The identity of the job within the tenant.
    pub id: String,
}

impl JobStore<'_> {
    /// Returns a context of the job's tenant with a new deadline. It allows no partial results.
    #[must_use]
    pub fn context(&self) -> QueryContext {
        new_context(self.engine, self.tenant)
    }

    /// Returns the time up to which all periods are complete, or `None` for a new job.
    ///
    /// # Errors
    /// If the job's shard is unavailable.
    #[tricord_runtime::boxed_future]
    pub async fn load_progress(&self) -> Result<Option<i64>, Error> {
        self.journal()?.last_time_ms(PROGRESS_STREAM, i64::MAX).await
    }

    /// Durably advances the progress to `time_ms`. An earlier time than the stored one has no effect.
    ///
    /// # Errors
    /// If the job's shard is unavailable.
    #[tricord_runtime::boxed_future]
    pub async fn save_progress(&self, time_ms: i64) -> Result<(), Error> {
        let entry = |time_ms| JournalEntry { time_ms, body: Bytes::from_static(b"done") };

        // To a process without the rule, a job with old progress would otherwise seem to be removed.
        let now_ms = tricord_runtime::now_ms();
        if now_ms.saturating_sub(time_ms) > JOURNAL_RETENTION_MS / 2 {
            self.journal()?.append(LATE_RUN_STREAM, &entry(now_ms)).await?;
        }
        self.journal()?.append(PROGRESS_STREAM, &entry(time_ms)).await
    }

    /// Stores the job's [`JobInfo`], without which its journal never expires.
    ///
    /// # Errors
    /// If a shard is unavailable, or the tenant has too many jobs.
    #[tricord_runtime::boxed_future]
    pub async fn save_info(
        &self,
        max_interval_ms: i64,
        retention_ms: i64,
        columns: Bytes,
    ) -> Result<(), Error> {
        let info = JobInfo { id: self.id.clone(), retention_ms, max_interval_ms, columns };
        info.save(self.engine, &self.context()).await
    }

    /// Returns the first result in `stream` for the period that starts at `start_ms`.
    ///
    /// # Errors
    /// If the job's shard is unavailable.
    #[tricord_runtime::boxed_future]
    pub async fn load(&self, stream: &str, start_ms: i64) -> Result<Option<PeriodResult>, Error> {
        let mut entries = self.journal()?.read(stream, start_ms..start_ms + 1, 1).await?;
        entries.pop().map(PeriodResult::from_entry).transpose()
    }

    /// Returns the first result in `stream` for the period that ends at `end_ms`, or `None` if no such period
    /// has run.
    ///
    /// # Errors
    /// If the job's shard is unavailable.
    #[tricord_runtime::boxed_future]
    pub async fn load_previous(&self, stream: &str, end_ms: i64) -> Result<Option<PeriodResult>, Error> {
        let start_ms = self.journal()?.last_time_ms(PROGRESS_STREAM, end_ms).await?;
        let Some(start_ms) = start_ms else { return Ok(None) };
        Ok(self.load(stream, start_ms).await?.filter(|result| result.end_ms == end_ms))
    }

    /// Appends `result`, and returns the first result for its period, which is then durable. Call this even
    /// for a loaded result, because its write may never have been acknowledged.
    ///
    /// # Errors
    /// If the job's shard is unavailable.
    #[tricord_runtime::boxed_future]
    pub async fn commit(&self, stream: &str, result: &PeriodResult) -> Result<PeriodResult, Error> {
        self.journal()?.append(stream, &result.to_entry()).await?;
        let stored = self.load(stream, result.start_ms).await?;
        stored.ok_or_else(|| Error::Unavailable("the stored result of the period is not readable".to_owned()))
    }

    /// Returns the job's journal, with a new deadline.
    ///
    /// # Errors
    /// If the tenant cannot have archives.
    pub fn journal(&self) -> Result<Journal<'_>, Error> {
        Journal::new(self.engine, &self.context(), &self.id)
    }
}

fn take_i64(body: &mut Bytes) -> Result<i64, Error> {
    if body.len() >= size_of::<i64>() {
        Ok(body.get_i64())
    } else {
        Err(Error::Internal("corrupt record of a scheduled rule: it is truncated".to_owned()))
    }
}

/// Returns a context with a new deadline that allows no partial results.
fn new_context(engine: &Engine, tenant: &Tenant) -> QueryContext {
    engine.context(tenant.clone().into(), tricord_runtime::now_ms()).with_partial_results(false)
}

/// Deletes the expired results of a tenant's jobs. A job that is not in `retentions_ms` is removed completely
/// once all its results have expired and no other process runs it. If `retentions_ms` is empty, the caller holds no
/// lease and may not know the tenant's rules, so only tables expire.
///
/// # Errors
/// The last error, after all jobs have been tried.
#[tricord_runtime::boxed_future]
pub async fn remove_expired(
    engine: &Engine,
    tenant: &Tenant,
    retentions_ms: &BTreeMap<String, i64>,
) -> Result<(), Error> {
    let mut result = Ok(());
    for mut job in JobInfo::list(engine, &new_context(engine, tenant)).await? {
        if retentions_ms.is_empty() && job.columns.is_empty() {
            continue;
        }

        // The stored retention changes only when a period runs.
        let configured_ms = retentions_ms.get(&job.id).copied();
        job.retention_ms = job.retention_ms.max(configured_ms.unwrap_or(0));

        let context = new_context(engine, tenant);
        result = expire_job(engine, &context, &job, configured_ms.is_some()).await.and(result);
    }

    // The log of deletions is the only journal that belongs to no job.
    if *tenant == Tenant::self_monitoring() {
        let (time_ms, _) = read_expiry_clock(engine, &new_context(engine, tenant)).await?;
        deletion_log::remove_expired(engine, time_ms).await?;
    }
    result
}

/// Returns the current time without the clock jumps that are still in their grace period, and the length of that
/// period. Every shard tracks this time, so the first one is used.
///
/// # Errors
/// Fails if the primary of that shard is unavailable.
#[tricord_runtime::boxed_future]
pub async fn read_expiry_clock(engine: &Engine, context: &QueryContext) -> Result<(i64, i64), Error> {
    let cluster = engine.scatter().cluster();
    let unavailable =
        || Error::Unavailable("cannot reach the primary of shard 0 to check the clock".to_owned());
    let primary = cluster.map().shards.first().and_then(|shard| shard.primary).ok_or_else(unavailable)?;
    let node = cluster.data_node(primary)?;

    let request = NodeStatusRequest { expiry_shard: Some(0), ..NodeStatusRequest::default() };
    let status = tokio::time::timeout_at(context.deadline.into(), node.status(request))
        .await
        .map_err(|_| unavailable())??;

    // A node that is still starting reports no grace period.
    let grace_ms = status.retention_grace_ms.ok_or_else(unavailable)?;
    let now_ms = status.expiry_time_ms.unwrap_or(i64::MAX).min(tricord_runtime::now_ms());
    Ok((now_ms, grace_ms))
}

async fn expire_job(
    engine: &Engine,
    context: &QueryContext,
    job: &JobInfo,
    is_active: bool,
) -> Result<(), Error> {
    let journal = Journal::new(engine, context, &job.id)?;
    let (now_ms, grace_ms) = read_expiry_clock(engine, context).await?;
    let shortened_ms = journal.last_time_ms(SHORTENED_STREAM, i64::MAX).await?;
    if shortened_ms.is_some_and(|time_ms| now_ms < time_ms.saturating_add(grace_ms)) {
        tracing::info!(rule = job.id, "keeping expired results during the grace period");
        return Ok(());
    }

    let cutoff_ms = now_ms.saturating_sub(job.retention_ms).saturating_sub(job.max_interval_ms);
    let progress_ms = journal.last_time_ms(PROGRESS_STREAM, i64::MAX).await?.unwrap_or(0);
    let late_run_ms = journal.last_time_ms(LATE_RUN_STREAM, i64::MAX).await?.unwrap_or(0);

    if !is_active && progress_ms.max(late_run_ms) < cutoff_ms {
        journal.delete_before(now_ms).await?;
        return documents::remove(engine, context, DOCUMENT_KIND, &job.id).await.map(drop);
    }

    // Keep the progress, and the results of the periods that end and start there.
    let kept_ms = progress_ms.saturating_sub(job.max_interval_ms);
    let overdue_ms = cutoff_ms.saturating_sub(DELETE_INTERVAL_MS).min(kept_ms);
    if journal.read(PROGRESS_STREAM, 0..overdue_ms, 1).await?.is_empty() {
        return Ok(());
    }
    journal.delete_before(cutoff_ms.min(kept_ms)).await
}
