//! What the primary lets into the log: batches, deletes, and that idle series are forgotten.

use bytes::Bytes;
use tricord_model::{BatchView, Deletion, ShardId, Tenant};

use super::Rules;
use crate::metrics::deletes::{self, Tombstones};
use crate::store::Store;
use crate::{Error, SeriesRoom, StoreConfig, Validated};

impl Store {
    /// Validates a batch on the primary: what is too old, too new or malformed is refused, increments are added up, and
    /// series get their ids. Must be called in the order of the entries, with the shard's epoch stored before, and
    /// what it answers must be appended unless it is empty.
    ///
    /// # Errors
    /// [`Error::Overloaded`] when memory is at its bound, before anything is changed; [`Error::Closed`] after an
    /// earlier failure; [`Error::UnknownShard`].
    pub fn validate(
        &self,
        shard: ShardId,
        tenant: &Tenant,
        batch: BatchView<'_>,
        now_ms: i64,
    ) -> Result<Validated, Error> {
        self.validate_within(shard, tenant, batch, None, false, now_ms)
    }

    /// The same for a tenant whose series may be limited. `is_internal` marks data that the cluster generated.
    ///
    /// # Errors
    /// As [`Store::validate`].
    pub fn validate_within(
        &self,
        shard: ShardId,
        tenant: &Tenant,
        batch: BatchView<'_>,
        series: Option<SeriesRoom>,
        is_internal: bool,
        now_ms: i64,
    ) -> Result<Validated, Error> {
        let limit = self.core.config.memory_limit_bytes;
        let used = self.core.memory();
        if used > limit {
            return Err(Error::Overloaded { used, limit });
        }
        if let Some(error) = self.core.log()?.failure() {
            return Err(error);
        }
        let StoreConfig { retention, future_ms, count_spans, .. } = &self.core.config;
        let (retention_ms, future_ms) = (retention.of(tenant).keep_ms, *future_ms);
        // Metrics of Tricord's own work would be work to make metrics of.
        let counts_spans = *count_spans && *tenant != Tenant::own();
        let handle = self.core.handle(shard)?;
        let mut state = handle.state.write();
        state.check()?;
        state.validate(
            tenant,
            batch,
            Rules { retention_ms, future_ms, now_ms, counts_spans, series, is_internal },
        )
    }

    /// Validates a delete on the primary, as [`Store::validate`] does a batch.
    ///
    /// # Errors
    /// [`Error::TooManyDeletes`] and [`Error::TooManyPins`] before anything is changed; [`Error::Closed`] after an earlier failure;
    /// [`Error::UnknownShard`].
    pub fn validate_delete(
        &self,
        shard: ShardId,
        tenant: &Tenant,
        deletion: &Deletion,
    ) -> Result<Validated, Error> {
        let payload = deletes::payload(tenant, deletion);
        match deletion.pins {
            None => self.validate_hiding(shard, payload, Tombstones::have_room),
            Some(_) => match self.validate_hiding(shard, payload, Tombstones::have_room_to_pin) {
                Err(Error::TooManyDeletes { shard, .. }) => Err(Error::TooManyPins { shard }),
                validated => validated,
            },
        }
    }

    /// Validates an entry that hides something.
    pub(crate) fn validate_hiding(
        &self,
        shard: ShardId,
        payload: Bytes,
        have_room: fn(&Tombstones, usize) -> bool,
    ) -> Result<Validated, Error> {
        if let Some(error) = self.core.log()?.failure() {
            return Err(error);
        }
        let handle = self.core.handle(shard)?;
        let state = handle.state.read();
        state.check()?;
        if !have_room(&state.tombstones, payload.len()) {
            return Err(Error::TooManyDeletes { shard, deletes: state.tombstones.len() });
        }
        Ok(Validated { payload, ..Validated::default() })
    }

    /// What forgets some of a shard's idle series, on the primary, where [`Store::maintain`] has found any. Writes carry
    /// that along; a shard to which nobody writes, or which refuses writes for want of memory, needs an entry for it.
    ///
    /// # Errors
    /// [`Error::Closed`] after an earlier failure; [`Error::UnknownShard`].
    pub fn validate_idle(&self, shard: ShardId, now_ms: i64) -> Result<Validated, Error> {
        if let Some(error) = self.core.log()?.failure() {
            return Err(error);
        }
        let handle = self.core.handle(shard)?;
        if handle.state.read().evictable.is_empty() {
            return Ok(Validated { is_empty: true, ..Validated::default() });
        }
        let mut state = handle.state.write();
        state.check()?;
        Ok(state.validate_idle(now_ms))
    }
}
