//! Tracks the generations that are known to be corrupt or lost.
//!
//! A lost generation fences its time range in its shard. A generation with an unreadable block keeps serving
//! the queries that do not need that block. The rest of the store is unaffected.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use parking_lot::Mutex;
use tricord_model::{ShardId, format_timestamp};

use crate::Error;
use crate::manifest::ManifestEntry;

/// Beyond this limit, corruption is only counted, because a failing disk can produce errors everywhere. Lost
/// generations are always tracked.
const MAX_TRACKED_CORRUPTIONS: usize = 100_000;

/// Shard, window start in milliseconds, generation number and retention class.
type GenerationKey = (ShardId, i64, u32, u8);

/// A corrupt or lost generation of a shard.
struct CorruptGeneration {
    span_ms: i64,
    /// The manifest entry, if the entire generation is lost.
    lost: Option<ManifestEntry>,
    reason: String,
}

/// The known corruption in a store.
#[derive(Default)]
pub(crate) struct CorruptionRegistry {
    generations: Mutex<BTreeMap<GenerationKey, CorruptGeneration>>,
    lost_count: AtomicUsize,
    detections: AtomicU64,
    /// Suppresses logging. An offline check reports corruption in its own output.
    is_quiet: bool,
}

/// Corruption statistics for metrics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct CorruptionCounts {
    /// Windows with corrupt or lost data, counted once per shard.
    pub(crate) windows: u64,
    /// Shards that have such windows.
    pub(crate) shards: u64,
    /// Number of times that corruption was detected since startup.
    pub(crate) detections: u64,
}

impl CorruptionRegistry {
    /// Creates a registry that does not log.
    pub(crate) fn quiet() -> Self {
        Self { is_quiet: true, ..Self::default() }
    }

    /// Records that part of a generation is unreadable. Returns an error that names the shard and time range.
    pub(crate) fn record_corruption(
        &self,
        shard: ShardId,
        window_ms: i64,
        entry: &ManifestEntry,
        span_ms: i64,
        reason: String,
    ) -> Error {
        self.record(
            (shard, window_ms, entry.number, entry.class),
            CorruptGeneration { span_ms, lost: None, reason: reason.clone() },
        );
        corruption_error(shard, window_ms, span_ms, reason)
    }

    /// Records that a generation is lost.
    pub(crate) fn record_loss(&self, shard: ShardId, window_ms: i64, entry: ManifestEntry, span_ms: i64) {
        let reason = format!(
            "flushed data ({}) is missing from RocksDB; its MANIFEST is outdated or truncated, or an \
             SST file is missing",
            entry.records
        );
        self.record(
            (shard, window_ms, entry.number, entry.class),
            CorruptGeneration { span_ms, lost: Some(entry), reason },
        );
    }

    /// Counts corruption that does not belong to a generation.
    pub(crate) fn count_corruption(&self) {
        self.detections.fetch_add(1, Ordering::Relaxed);
    }

    fn record(&self, key: GenerationKey, corruption: CorruptGeneration) {
        self.detections.fetch_add(1, Ordering::Relaxed);
        let (shard, window_ms, generation, _) = key;
        let mut generations = self.generations.lock();
        match generations.get(&key) {
            // A generation that was partly unreadable is now lost entirely.
            Some(existing) if existing.lost.is_none() && corruption.lost.is_some() => {}
            None if corruption.lost.is_some() || generations.len() < MAX_TRACKED_CORRUPTIONS => {}
            _ => return,
        }

        let from = format_timestamp(window_ms);
        let until = format_timestamp(window_ms.saturating_add(corruption.span_ms));
        let reason = &corruption.reason;
        if !self.is_quiet {
            tracing::error!(
                shard = shard.0, from, until, generation, %reason,
                "stored data is corrupt and queries that need it will fail; run `tricord check` on the \
                 directory, then restore it or resync the shard from another replica"
            );
        }

        self.lost_count.fetch_add(usize::from(corruption.lost.is_some()), Ordering::Relaxed);
        generations.insert(key, corruption);
    }

    /// Fails if the shard has lost a generation that overlaps `[from_ms, until_ms]`.
    pub(crate) fn check_not_lost(&self, shard: ShardId, from_ms: i64, until_ms: i64) -> Result<(), Error> {
        if self.lost_count.load(Ordering::Relaxed) == 0 {
            return Ok(());
        }
        let generations = self.generations.lock();
        let overlaps = |window_ms: i64, corruption: &CorruptGeneration| {
            window_ms <= until_ms && window_ms.saturating_add(corruption.span_ms) > from_ms
        };
        let mut shard_entries =
            generations.range((shard, i64::MIN, 0, 0)..=(shard, until_ms, u32::MAX, u8::MAX));
        match shard_entries.find(|((_, window_ms, ..), corruption)| {
            corruption.lost.is_some() && overlaps(*window_ms, corruption)
        }) {
            Some(((_, window_ms, ..), corruption)) => {
                Err(corruption_error(shard, *window_ms, corruption.span_ms, corruption.reason.clone()))
            }
            None => Ok(()),
        }
    }

    /// Returns whether the shard has a corrupt or lost generation that overlaps `[from_ms, end_ms)`.
    pub(crate) fn has_corruption_in(&self, shard: ShardId, from_ms: i64, end_ms: i64) -> bool {
        let generations = self.generations.lock();
        let mut shard_entries = generations.range((shard, i64::MIN, 0, 0)..(shard, end_ms, 0, 0));
        shard_entries
            .any(|((_, window_ms, ..), corruption)| window_ms.saturating_add(corruption.span_ms) > from_ms)
    }

    /// Returns the lost generations of a shard.
    pub(crate) fn lost_generations(&self, shard: ShardId) -> Vec<(i64, ManifestEntry)> {
        let generations = self.generations.lock();
        let shard_entries = generations.range((shard, i64::MIN, 0, 0)..=(shard, i64::MAX, u32::MAX, u8::MAX));
        shard_entries
            .filter_map(|((_, window_ms, ..), corruption)| Some((*window_ms, corruption.lost?)))
            .collect()
    }

    /// Returns an error that describes the shard's earliest corrupt or lost generation, if it has one.
    pub(crate) fn shard_error(&self, shard: ShardId) -> Option<Error> {
        let generations = self.generations.lock();
        let mut shard_entries =
            generations.range((shard, i64::MIN, 0, 0)..=(shard, i64::MAX, u32::MAX, u8::MAX));
        let ((_, window_ms, ..), corruption) = shard_entries.next()?;
        Some(corruption_error(shard, *window_ms, corruption.span_ms, corruption.reason.clone()))
    }

    /// Clears the records of a shard that was removed or resynced.
    pub(crate) fn remove_shard(&self, shard: ShardId) {
        let _ = self.retain(|(key_shard, ..), _| *key_shard != shard);
    }

    /// Clears the records of a retention class that end at or before `horizon_ms`. Returns whether there were
    /// any.
    pub(crate) fn remove_expired(&self, class: u8, horizon_ms: i64) -> bool {
        self.retain(|(_, window_ms, _, key_class), corruption| {
            *key_class != class || window_ms.saturating_add(corruption.span_ms) > horizon_ms
        })
    }

    fn retain(&self, should_keep: impl Fn(&GenerationKey, &CorruptGeneration) -> bool) -> bool {
        let mut generations = self.generations.lock();
        let previous_len = generations.len();
        generations.retain(|key, corruption| should_keep(key, corruption));
        self.lost_count.store(
            generations.values().filter(|corruption| corruption.lost.is_some()).count(),
            Ordering::Relaxed,
        );
        generations.len() < previous_len
    }

    /// Returns the counts for metrics.
    pub(crate) fn counts(&self) -> CorruptionCounts {
        let generations = self.generations.lock();
        let windows: BTreeSet<(ShardId, i64)> =
            generations.keys().map(|(shard, window_ms, ..)| (*shard, *window_ms)).collect();
        let shards: BTreeSet<ShardId> = windows.iter().map(|(shard, _)| *shard).collect();
        CorruptionCounts {
            windows: windows.len() as u64,
            shards: shards.len() as u64,
            detections: self.detections.load(Ordering::Relaxed),
        }
    }
}

fn corruption_error(shard: ShardId, window_ms: i64, span_ms: i64, reason: String) -> Error {
    Error::CorruptRange {
        shard,
        from: format_timestamp(window_ms),
        until: format_timestamp(window_ms.saturating_add(span_ms)),
        reason,
    }
}

#[cfg(test)]
mod tests {
    use tricord_model::Seq;

    use super::*;
    use crate::keys::GenerationId;
    use crate::signal::RecordCounts;

    #[test]
    fn lost_generation_fences_its_time_range() {
        let registry = CorruptionRegistry::default();
        let generation = GenerationId { class: 0, window_ms: 1_000, number: 2 };
        let entry = ManifestEntry {
            records: RecordCounts::new([7, 0, 0, 0]),
            window_count: 2,
            ..ManifestEntry::from_flush(generation, Seq(5))
        };
        registry.record_loss(ShardId(1), 1_000, entry, 2_000);
        let _ = registry.record_corruption(ShardId(1), 9_000, &entry, 1_000, "a block".to_owned());
        let is_fenced = |shard, from, until| registry.check_not_lost(ShardId(shard), from, until).is_err();
        assert!(is_fenced(1, 2_999, 5_000) && is_fenced(1, i64::MIN, 1_000));
        assert!(!is_fenced(1, 3_000, 20_000) && !is_fenced(1, 0, 999) && !is_fenced(0, 0, 9_999));
        assert!(
            registry.has_corruption_in(ShardId(1), 9_999, 20_000)
                && !registry.has_corruption_in(ShardId(1), 3_000, 9_000)
        );
        assert_eq!(registry.counts(), CorruptionCounts { windows: 2, shards: 1, detections: 2 });
        assert_eq!(registry.lost_generations(ShardId(1)), [(1_000, entry)]);
        assert!(
            !registry.remove_expired(1, 9_000) && is_fenced(1, 0, 9_999),
            "other retention classes are unaffected"
        );
        assert!(
            !registry.remove_expired(0, 2_999) && is_fenced(1, 0, 9_999),
            "the end of the generation is still within retention"
        );
        assert!(registry.remove_expired(0, 3_000));
        assert!(!is_fenced(1, 0, 9_999) && registry.shard_error(ShardId(1)).is_some());
        registry.remove_shard(ShardId(1));
        assert_eq!(registry.counts().windows, 0);
    }
}
