//! The store's API for the primary: validates batches, deletes and series evictions, and returns their WAL
//! payloads.

use std::sync::Arc;

use bytes::Bytes;
use tricord_model::{BatchView, DeletionSpec, ShardId, Tenant};

use crate::ingest::ValidationRules;
use crate::reader::StoreReader;
use crate::shard::handle::ShardHandle;
use crate::store::Store;
use crate::tombstone::{self, TombstoneKind};
use crate::traces::rollup::ExistingSpans;
use crate::{Error, SeriesLimits, StoreConfig, ValidatedBatch};

/// Unflushed data may always use the memory limit divided by this value, however much the series use.
const MIN_UNFLUSHED_DIVISOR: u64 = 4;

impl Store {
    /// Validates a batch on the primary. Rejects data that is too old, too far in the future or malformed,
    /// converts increments to totals, and assigns series IDs.
    ///
    /// The caller must store the shard's epoch first, validate batches in the order of their entries, and
    /// append every nonempty result.
    ///
    /// # Errors
    /// [`Error::Overloaded`] at the memory limit, in which case nothing is changed; [`Error::Closed`] after
    /// an earlier failure; [`Error::UnknownShard`].
    pub fn validate(
        &self,
        shard: ShardId,
        tenant: &Tenant,
        batch: BatchView<'_>,
        now_ms: i64,
    ) -> Result<ValidatedBatch, Error> {
        self.validate_with_limits(shard, tenant, batch, SeriesLimits::default(), false, now_ms)
    }

    /// Like [`Store::validate`], but limits new series. `is_internal` marks data that the
    /// cluster generated.
    ///
    /// # Errors
    /// Same as [`Store::validate`], and [`Error::BackfillOverloaded`], in which case nothing is changed.
    pub fn validate_with_limits(
        &self,
        shard: ShardId,
        tenant: &Tenant,
        batch: BatchView<'_>,
        series_limits: SeriesLimits,
        is_internal: bool,
        now_ms: i64,
    ) -> Result<ValidatedBatch, Error> {
        self.check_accepts_batches()?;

        let StoreConfig { retention, max_future_ms: future_ms, count_spans, .. } = &self.core.config;
        let future_ms = *future_ms;
        // Self-monitoring spans produce no span metrics, because deriving them would cause more work to
        // monitor. The spans in an archive are copies, which have already been counted.
        let counts_spans = *count_spans && *tenant != Tenant::self_monitoring() && !tenant.is_archive();

        let handle = self.core.handle(shard)?;
        let has_counted_spans = counts_spans && !is_internal && !batch.spans.is_empty();
        let stored_spans = if has_counted_spans {
            self.find_stored_spans(&handle, tenant, &batch)
        } else {
            ExistingSpans::default()
        };

        let mut state = handle.state.write();
        state.check_not_fenced()?;

        let retention_ms = self.core.retention_ms(&state, self.core.classes.number_for_tenant(tenant));

        // Reject the data that the size limit would delete immediately.
        let size_cutoff_ms = state.expiry.as_ref().map_or(i64::MIN, |entry| entry.decision.size_before_ms());
        let has_size_cutoff = size_cutoff_ms != i64::MIN && !tenant.is_archive();
        let size_age_ms = has_size_cutoff.then(|| now_ms.saturating_sub(size_cutoff_ms));
        let retention_ms = retention_ms.into_iter().chain(size_age_ms).min();

        state.validate(
            tenant,
            batch,
            ValidationRules {
                retention_ms,
                max_future_ms: future_ms,
                now_ms,
                counts_spans,
                series_limits,
                is_internal,
                writes_baselines: !is_internal,
            },
            &retention.downsampling().cutoffs(tenant, now_ms),
            &stored_spans,
        )
    }

    /// Returns the stored copies of a batch's spans. Unreadable data has no copies, so that a client can resend it.
    fn find_stored_spans(
        &self,
        handle: &Arc<ShardHandle>,
        tenant: &Tenant,
        batch: &BatchView<'_>,
    ) -> ExistingSpans {
        let handles: Arc<[Arc<ShardHandle>]> = Arc::new([Arc::clone(handle)]);
        let core = Arc::clone(&self.core);
        let reader = StoreReader::new(core, self.compactor.read_guard(), handles, tenant.clone(), i64::MIN);
        reader.find_stored_copies(&batch.spans).unwrap_or_default()
    }

    /// Returns whether [`Store::validate`] would currently wait for a shard's lock.
    #[must_use]
    pub fn is_locked(&self, shard: ShardId) -> bool {
        self.core.shards.find(shard).is_some_and(|handle| handle.state.is_locked())
    }

    /// Fails if a flush must free memory first, and after a failure of the WAL.
    pub(super) fn check_accepts_batches(&self) -> Result<(), Error> {
        let limit = self.core.config.memory_limit_bytes;
        let used = self.core.memory();
        if used > limit && used.saturating_sub(self.series_bytes()) > limit / MIN_UNFLUSHED_DIVISOR {
            return Err(Error::Overloaded { used, limit });
        }
        self.core.wal()?.failure().map_or(Ok(()), Err)
    }

    /// Validates a delete or a trace pin on the primary. The caller has the same obligations as for
    /// [`Store::validate`].
    ///
    /// # Errors
    /// An error of the kind `Limit` if a quota is used up, in which case nothing is changed;
    /// [`Error::Closed`] after an earlier failure; [`Error::UnknownShard`].
    pub fn validate_delete(
        &self,
        shard: ShardId,
        tenant: &Tenant,
        deletion: &DeletionSpec,
    ) -> Result<ValidatedBatch, Error> {
        if tombstone::is_whole_tenant(tenant) {
            return Err(Error::Invalid("only `tricord tenant delete` can delete a tenant".to_owned()));
        }

        let payload = tombstone::delete_payload(tenant, deletion);
        let kind = if deletion.pin_query.is_some() { TombstoneKind::Pin } else { TombstoneKind::Delete };
        self.validate_tombstone(shard, tenant, kind, payload)
    }

    /// Returns the entry that deletes all data of a tenant and its archives. The data stays readable until
    /// [`Store::clean_tombstones`] has removed it, so the caller must reject the tenant's queries. No quota applies.
    ///
    /// # Errors
    /// [`Error::Closed`] after an earlier failure; [`Error::UnknownShard`].
    pub fn validate_tenant_deletion(&self, shard: ShardId, tenant: &Tenant) -> Result<ValidatedBatch, Error> {
        self.core.wal()?.failure().map_or(Ok(()), Err)?;
        self.core.handle(shard)?.state.read().check_not_fenced()?;

        let archive = tenant
            .archive(tombstone::WHOLE_TENANT_ARCHIVE)
            .map_err(|error| Error::Invalid(error.to_string()))?;
        let payload = tombstone::delete_payload(&archive, &DeletionSpec::whole_archive());
        Ok(ValidatedBatch { payload, ..ValidatedBatch::default() })
    }

    /// Validates an entry that creates a tombstone.
    pub(crate) fn validate_tombstone(
        &self,
        shard: ShardId,
        tenant: &Tenant,
        kind: TombstoneKind,
        payload: Bytes,
    ) -> Result<ValidatedBatch, Error> {
        if let Some(error) = self.core.wal()?.failure() {
            return Err(error);
        }
        let handle = self.core.handle(shard)?;
        let state = handle.state.read();
        state.check_not_fenced()?;
        state.tombstones.check_quota(shard, tenant, kind, payload.len())?;
        Ok(ValidatedBatch { payload, ..ValidatedBatch::default() })
    }

    /// Returns an entry that evicts some of the idle series found by [`Store::maintain`], or an empty result
    /// if there are none.
    ///
    /// Evictions are normally included in write entries. A shard needs a separate entry if it receives no
    /// writes, or rejects them at the memory limit.
    ///
    /// # Errors
    /// [`Error::Closed`] after an earlier failure; [`Error::UnknownShard`].
    pub fn validate_eviction(&self, shard: ShardId, now_ms: i64) -> Result<ValidatedBatch, Error> {
        if let Some(error) = self.core.wal()?.failure() {
            return Err(error);
        }
        let handle = self.core.handle(shard)?;
        if handle.state.read().evictable.is_empty() {
            return Ok(ValidatedBatch { is_empty: true, ..ValidatedBatch::default() });
        }
        let mut state = handle.state.write();
        state.check_not_fenced()?;
        Ok(state.validate_eviction(now_ms))
    }
}
