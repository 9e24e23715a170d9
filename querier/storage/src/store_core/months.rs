//! Decides whether a shard's data may be stored in a generation that covers a month.
//!
//! Such a generation has only metrics, so it can be split into days at any time. The compactor splits it
//! as soon as one of the conditions in this module stops holding.

use super::StoreCore;
use crate::manifest::{ARCHIVE_CLASS, WINDOWS_PER_DAY, WINDOWS_PER_MONTH};
use crate::shard::Shard;
use crate::signal::Signal;

/// Maximum samples of a shard in a month, or in a flush of several windows. Above it, the fixed costs of a
/// generation no longer dominate, and a query for a short range would decode too many timestamps.
pub(crate) const MAX_SPARSE_SAMPLES: u64 = 500_000;
/// A month is stored as one generation if at least this many of its days have data.
pub(crate) const MIN_DAYS_PER_MONTH: usize = 8;

impl StoreCore {
    /// Returns whether flushes may write days and months, and compactions may write months.
    pub(crate) fn writes_long_generations(&self) -> bool {
        self.config.compaction_windows.contains(&WINDOWS_PER_DAY)
    }

    /// Returns whether the retention period of a class permits generations of `windows` windows. Retention
    /// drops entire generations, so they must be short relative to the period.
    pub(crate) fn allows_window_count(&self, class: u8, windows: u16) -> bool {
        let len_ms = self.config.window_ms.saturating_mul(i64::from(windows));
        self.classes.retention_ms(class).is_none_or(|retention_ms| len_ms <= retention_ms / 4)
    }

    /// Returns whether a shard may store a class's data in the month from `start_ms` as one generation.
    /// Retention and the cold tier work in days.
    pub(crate) fn allows_month(&self, shard: &Shard, class: u8, start_ms: i64, now_ms: i64) -> bool {
        let retention_ms = self.retention_ms(shard, class);
        let is_retained =
            retention_ms.is_none_or(|retention_ms| start_ms >= now_ms.saturating_sub(retention_ms));

        is_retained
            && class != ARCHIVE_CLASS
            && self.cold.get().is_none()
            && !self.config.has_size_limit
            && is_sparse_month(shard, class, start_ms)
    }
}

/// Returns whether a class's generations in the month from `start_ms` have few samples and no other signals,
/// and none of the month's days is frozen or in cold storage.
pub(crate) fn is_sparse_month(shard: &Shard, class: u8, start_ms: i64) -> bool {
    let month = shard.window_range(start_ms, WINDOWS_PER_MONTH);
    let is_sampled = shard
        .tombstones
        .iter()
        .any(|tombstone| tombstone.sampling.is_some() && tombstone.deletion.end_ms >= start_ms);

    let entries = shard.manifest.range(month.clone()).flat_map(|(_, entries)| entries);
    let mut samples = 0;
    for entry in entries.filter(|entry| entry.class == class) {
        // A generation keeps its span roll-ups after sampling has dropped all of its spans.
        let may_have_rollups = is_sampled && entry.is_compacted && !entry.is_month();
        if may_have_rollups || entry.records.total() > entry.records[Signal::Metrics] {
            return false;
        }
        samples += entry.records[Signal::Metrics];
    }

    samples <= MAX_SPARSE_SAMPLES && !shard.has_cold_days(month)
}
