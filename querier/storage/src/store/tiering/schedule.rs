//! Finds the days that must move to cold storage or be rewritten there, and validates their freezes.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::Arc;

use tricord_model::{Seq, ShardId};
use tricord_replication::{TieringEntry, TieringStep};

use crate::cold::entry::{self, ColdEntry};
use crate::compactor::purge::{self, StorageTier};
use crate::compactor::retention::is_held;
use crate::compactor::rules::has_pending_downsampling;
use crate::compactor::{LATE_DATA_DIVISOR, ShardSources};
use crate::error::BucketError;
use crate::manifest::{ManifestEntry, day_len_ms, day_start};
use crate::{Error, Store, ValidatedBatch};

/// The days of a shard whose move is in progress, by their start in Unix milliseconds.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ColdProgress {
    /// The frozen days that the primary must upload.
    pub to_upload: Vec<i64>,
    /// The uploaded days that this replica must install.
    pub to_install: Vec<i64>,
}

/// The cold data of a store's shards.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ColdStats {
    /// The objects that the shards refer to.
    pub objects: u64,
    /// The total size of those objects.
    pub bytes: u64,
    /// The size of the disk cache.
    pub cache_bytes: u64,
    /// The days that are frozen but not installed, counted per shard.
    pub moving_days: u64,
}

/// The number of records that a day has in each tier.
#[derive(Default)]
struct DaySize {
    cold_records: Option<u64>,
    local_records: Option<u64>,
}

impl Store {
    /// Returns the moves that are in progress in a shard.
    #[must_use]
    pub fn cold_progress(&self, shard: ShardId) -> ColdProgress {
        let mut progress = ColdProgress::default();
        let Some(handle) = self.core.find(shard) else { return progress };
        let state = handle.state.read();
        let days: BTreeSet<i64> = state.tiering.iter().map(|(_, entry)| entry.day_ms).collect();
        for day_ms in days.into_iter().filter(|_| state.corruption.is_none()) {
            match state.tiering_step(day_ms) {
                TieringStep::Upload(_) => progress.to_upload.push(day_ms),
                TieringStep::Install(_) => progress.to_install.push(day_ms),
                TieringStep::Idle | TieringStep::Wait => {}
            }
        }
        progress
    }

    /// Returns the days of a shard that end by `before_ms` and should be frozen, oldest first. Unless `forced`
    /// is set, omits the days that still receive data, and the cold days with too little late data to justify
    /// a new object.
    #[must_use]
    pub fn days_to_freeze(&self, shard: ShardId, before_ms: i64, now_ms: i64, forced: bool) -> Vec<i64> {
        let core = &self.core;
        let Some(handle) = core.find(shard) else { return Vec::new() };
        let window_len_ms = core.config.window_ms;
        let state = handle.state.read();
        let day_len_ms = day_len_ms(window_len_ms);

        let mut days: BTreeMap<i64, DaySize> = BTreeMap::new();
        for (window_ms, manifest) in state.manifest.range(..day_start(before_ms, window_len_ms)) {
            let day_ms = day_start(*window_ms, window_len_ms);
            // Data that retention has started to drop is not worth an upload.
            let is_retained = |entry: &ManifestEntry| {
                let retention_ms = core.retention_ms(&state, entry.class);
                retention_ms.is_none_or(|retention_ms| day_ms >= now_ms.saturating_sub(retention_ms))
                    || is_held(core, shard, &(*window_ms, *entry))
            };

            for entry in manifest.iter().filter(|entry| entry.is_tierable() && is_retained(entry)) {
                let size = days.entry(day_ms).or_default();
                let records =
                    if entry.cold.is_some() { &mut size.cold_records } else { &mut size.local_records };
                *records.get_or_insert(0) += entry.records.total();
            }
        }

        // A day without records can still have roll-ups or exemplars. If it has no tenants either, it may be
        // left from the split of a month, and the other replicas may not have it.
        let has_tenants = |day_ms: i64| {
            let sources = state.day_generations(day_ms).collect();
            let input = ShardSources { handle: Arc::clone(&handle), sources, tombstones: Vec::new() };
            input.tenants(core).is_ok_and(|tenants| !tenants.is_empty())
        };

        days.retain(|day_ms, DaySize { cold_records, local_records }| {
            let Some(local_records) = *local_records else { return false };
            let is_settled = state.windows.range(state.day_range(*day_ms)).next().is_none();
            let is_worthwhile = local_records.saturating_mul(LATE_DATA_DIVISOR) >= cold_records.unwrap_or(0);
            (forced || is_settled && is_worthwhile)
                && (local_records > 0 || cold_records.is_some() || has_tenants(*day_ms))
                && !state.is_in_month(*day_ms)
                && state.tiering_step(*day_ms) == TieringStep::Idle
                && state.corruption.is_none()
                && !core.corruptions.has_corruption_in(shard, *day_ms, day_ms.saturating_add(day_len_ms))
        });
        days.into_keys().collect()
    }

    /// Returns the cold days of a shard whose objects have deleted or expired data, or data to downsample.
    /// Marks the deletes that match nothing as applied, so every replica must call this. Skips corrupt objects.
    ///
    /// # Errors
    /// [`Error::Cold`] if the bucket is unavailable; [`Error`] if the disk fails.
    pub fn cold_days_to_rewrite(&self, shard: ShardId, now_ms: i64) -> Result<Vec<i64>, Error> {
        let core = &self.core;
        let Some(handle) = core.find(shard) else { return Ok(Vec::new()) };
        let _read_guard = self.compactor.read_guard();

        let mut days = Vec::new();
        for ((class, day_ms, _), mut input) in purge::purge_candidates(core, &handle, StorageTier::Cold) {
            let mut check = || {
                if purge::check_candidate(core, &input, now_ms)? {
                    return Ok(true);
                }

                // Downsampling needs all samples of an interval, and a rewrite includes the late data.
                let state = handle.state.read();
                input.sources =
                    state.day_generations(day_ms).filter(|(_, entry)| entry.class == class).collect();
                drop(state);
                Ok(input.sources.len() > 1 && has_pending_downsampling(core, &input, now_ms)?)
            };

            match check() {
                Ok(needs_rewrite) => days.extend(needs_rewrite.then_some(day_ms)),
                Err(Error::Cold(error @ BucketError::Corrupt(_))) => {
                    tracing::error!(shard = shard.0, %error, "cannot search a cold object for deleted data");
                }
                Err(error) => return Err(error),
            }
        }
        Ok(days)
    }

    /// Validates the freeze of a day on the primary, as [`Store::validate`] does for a batch. All earlier
    /// entries must have been applied.
    ///
    /// # Errors
    /// [`Error::Cancelled`] if the day is already moving; [`Error::Closed`] after an earlier failure;
    /// [`Error::UnknownShard`].
    pub fn validate_freeze(&self, shard: ShardId, day_ms: i64) -> Result<ValidatedBatch, Error> {
        let freeze = TieringEntry { day_ms, freeze: Seq(0), objects: Vec::new() };
        self.validate_tiering_entry(shard, &freeze, &TieringStep::Idle)
    }

    /// Encodes an entry if its day is in the step `expected`.
    pub(super) fn validate_tiering_entry(
        &self,
        shard: ShardId,
        entry: &ColdEntry,
        expected: &TieringStep<entry::RecordedObject>,
    ) -> Result<ValidatedBatch, Error> {
        self.core.wal()?.failure().map_or(Ok(()), Err)?;
        let handle = self.core.handle(shard)?;
        let state = handle.state.read();
        state.check_not_fenced()?;
        if state.tiering_step(entry.day_ms) != *expected {
            return Err(Error::Cancelled);
        }
        Ok(ValidatedBatch { payload: entry::encode(entry).into(), ..ValidatedBatch::default() })
    }

    /// Returns the amount of cold data. Does not wait for the WAL replay.
    #[must_use]
    pub fn cold_stats(&self) -> ColdStats {
        let cache_bytes = self.core.cold.get().map_or(0, |cold| cold.chunks.bytes());
        let mut stats = ColdStats { cache_bytes, ..ColdStats::default() };
        for handle in self.core.shards.all() {
            let state = handle.state.read();
            for object in state.manifest.values().flatten().filter_map(|entry| entry.cold) {
                stats.objects += 1;
                stats.bytes += object.stored_bytes();
            }
            let days: BTreeSet<i64> = state.tiering.iter().map(|(_, entry)| entry.day_ms).collect();
            let is_moving = |day_ms: &i64| state.tiering_step(*day_ms) != TieringStep::Idle;
            stats.moving_days += days.into_iter().filter(is_moving).count() as u64;
        }
        stats
    }

    /// Removes the objects that no shard refers to from the disk cache, so that deleted data does not stay there.
    pub fn trim_cold_cache(&self) {
        let Some(cold) = self.core.cold.get() else { return };
        let mut live = HashSet::new();
        for handle in self.core.shards.all() {
            let state = handle.state.read();
            live.extend(state.manifest.values().flatten().filter_map(|entry| Some(entry.cold?.id.get())));
        }
        cold.chunks.retain_objects(&|id| live.contains(&id));
    }
}
