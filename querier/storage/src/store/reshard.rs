//! The store's API for a restore with another shard count. A temporary store lists the contents of a backup's shard,
//! and the primaries of the new cluster validate the resulting writes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use tricord_model::codec::Writer;
use tricord_model::{BatchView, Seq, ShardId, SpanRecord, Tenant};

use crate::compactor::ShardSources;
use crate::expiry::{self, ExpiryEntry};
use crate::ingest::{RetryHashes, ValidationRules};
use crate::manifest::{WINDOWS_PER_DAY, day_len_ms, day_start};
use crate::shard::Shard;
use crate::tombstone::sampling::SamplingDecision;
use crate::tombstone::{self, Tombstone, TombstoneKind};
use crate::{Error, SeriesLimits, Store, ValidatedBatch, WriteCounts};

/// The state of a shard that every shard of the new cluster needs. The payloads are for
/// [`Store::validate_restored_entry`].
pub struct SharedState {
    /// The payload of the latest expiry entry. It gives a shorter retention of the new cluster a grace period.
    pub expiry: Bytes,
    /// The payloads of trace pins.
    pub pins: Vec<Bytes>,
    /// For each tenant with sampled traces, the payload that prevents sampling them again.
    pub sampling_markers: Vec<Bytes>,
    /// The hashes of the most recently accepted writes.
    pub retry_hashes: RetryHashes,
}

impl Store {
    /// Returns the start of each day in which a tenant has flushed data in a shard. Omits deleted tenants and archives.
    ///
    /// # Errors
    /// [`Error::UnknownShard`], or [`Error`] if stored data is corrupt.
    pub fn days_by_tenant(&self, shard: ShardId) -> Result<BTreeMap<Tenant, BTreeSet<i64>>, Error> {
        let handle = self.core.handle(shard)?;
        let window_len_ms = self.core.config.window_ms;
        let state = handle.state.read();
        state.check_not_fenced()?;

        let mut days: BTreeMap<Tenant, BTreeSet<i64>> =
            state.metadata.keys().map(|(tenant, _)| (tenant.clone(), BTreeSet::new())).collect();
        for (window_ms, entries) in &state.manifest {
            let first_day_ms = day_start(*window_ms, window_len_ms);
            for entry in entries {
                let day_count = i64::from(entry.window_count.div_ceil(WINDOWS_PER_DAY));
                let covered = (0..day_count).map(|index| first_day_ms + index * day_len_ms(window_len_ms));

                let sources = vec![(*window_ms, *entry)];
                let sources = ShardSources { handle: Arc::clone(&handle), sources, tombstones: Vec::new() };
                for tenant in sources.tenants(&self.core)? {
                    days.entry(tenant).or_default().extend(covered.clone());
                }
            }
        }

        days.retain(|tenant, _| !is_deleted(&state, tenant));
        Ok(days)
    }

    /// Removes the spans of a WAL entry that were deleted afterwards, with their trace or their tenant.
    ///
    /// # Errors
    /// [`Error::UnknownShard`], or [`Error`] if stored data is corrupt.
    pub fn without_deleted_spans(
        self: &Arc<Self>,
        shard: ShardId,
        tenant: &Tenant,
        spans: Vec<SpanRecord>,
    ) -> Result<Vec<SpanRecord>, Error> {
        let handle = self.core.handle(shard)?;
        let state = handle.state.read();
        if is_deleted(&state, tenant) {
            return Ok(Vec::new());
        }
        if !state.tombstones.iter().any(|tombstone| tombstone.is_erasure()) {
            return Ok(spans);
        }
        drop(state);

        let reader = self.reader(&[shard], tenant, i64::MIN);
        let mut retained = Vec::new();
        for span in spans {
            let stored = reader.trace(&span.trace_id, span.start_ns, span.start_ns)?;
            if stored.iter().any(|stored| stored.span_id == span.span_id) {
                retained.push(span);
            }
        }
        Ok(retained)
    }

    /// Returns the state of a shard that is not part of its records.
    ///
    /// # Errors
    /// [`Error::UnknownShard`].
    pub fn shared_state(&self, shard: ShardId) -> Result<SharedState, Error> {
        let mut payload = Vec::new();
        expiry::encode(&self.last_expiry(shard).unwrap_or_default(), &mut Writer::new(&mut payload));

        let handle = self.core.handle(shard)?;
        let state = handle.state.read();

        let mut pins = Vec::new();
        let mut sampling_markers = Vec::new();
        for stored in state.tombstones.iter().filter(|stored| !is_deleted(&state, &stored.tenant)) {
            if stored.is_pin() {
                pins.push(pin_payload(stored));
            } else if state.tombstones.is_last_sampling(stored) {
                let range = (stored.deletion.start_ms, stored.deletion.end_ms);
                sampling_markers.push(tombstone::sampling_payload(
                    &stored.tenant,
                    range,
                    &SamplingDecision::default(),
                ));
            }
        }

        Ok(SharedState {
            expiry: payload.into(),
            pins,
            sampling_markers,
            retry_hashes: state.dedup.retry_hashes(),
        })
    }

    /// Like [`Store::validate`], for records that the cluster of a backup has accepted. No time limit, quota or
    /// downsampling cutoff applies. `is_uncounted` selects whether span metrics count the batch's spans.
    ///
    /// # Errors
    /// Same as [`Store::validate`].
    pub fn validate_restored(
        &self,
        shard: ShardId,
        tenant: &Tenant,
        batch: BatchView<'_>,
        is_uncounted: bool,
        now_ms: i64,
    ) -> Result<ValidatedBatch, Error> {
        self.check_accepts_batches()?;
        let rules = ValidationRules {
            retention_ms: None,
            max_future_ms: i64::MAX,
            now_ms,
            counts_spans: is_uncounted && self.core.config.count_spans,
            series_limits: SeriesLimits::default(),
            is_internal: false,
            writes_baselines: false,
        };

        let handle = self.core.handle(shard)?;
        let mut state = handle.state.write();
        state.check_not_fenced()?;
        state.validate(tenant, batch, rules, &[], &Default::default())
    }

    /// Validates a payload of a [`SharedState`]. The result is empty if the shard already has the pin or marker.
    ///
    /// # Errors
    /// [`Error::Invalid`] if the payload would remove data, or the errors of [`Store::validate_delete`].
    pub fn validate_restored_entry(&self, shard: ShardId, payload: Bytes) -> Result<ValidatedBatch, Error> {
        self.check_accepts_batches()?;
        if expiry::is_expiry_entry(&payload) {
            ExpiryEntry::decode(&payload, Seq(0))?;
            return Ok(ValidatedBatch { payload, ..ValidatedBatch::default() });
        }

        let restored = tombstone::decode_payload(&payload, Seq(0))?;
        let handle = self.core.handle(shard)?;
        let state = handle.state.read();
        let (kind, exists) = if restored.is_pin() {
            let exists = state.tombstones.pins(i64::MIN, i64::MAX).any(|pin| pin_payload(pin) == payload);
            (TombstoneKind::Pin, exists)
        } else if restored.sampling.is_some() && !restored.hides_traces() {
            let sampled_until_ms = state.tombstones.sampled_until(&restored.tenant);
            (TombstoneKind::Sampling, sampled_until_ms >= Some(restored.deletion.end_ms))
        } else {
            return Err(Error::Invalid("a restored entry must not delete data".to_owned()));
        };
        drop(state);

        if exists {
            let counts = WriteCounts { duplicates: 1, ..WriteCounts::default() };
            return Ok(ValidatedBatch { is_empty: true, counts, ..ValidatedBatch::default() });
        }
        self.validate_tombstone(shard, &restored.tenant, kind, payload)
    }
}

/// Returns whether a tenant or archive is deleted. Its data stays readable until cleanup removes it.
fn is_deleted(shard: &Shard, tenant: &Tenant) -> bool {
    shard.tombstones.iter().any(|tombstone| tombstone.deletes_all_of(tenant))
}

fn pin_payload(pin: &Tombstone) -> Bytes {
    tombstone::delete_payload(&pin.tenant, &pin.deletion)
}
