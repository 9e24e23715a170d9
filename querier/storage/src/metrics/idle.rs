//! Determines which in-memory series are idle, so that the primary can evict them.

use crate::metrics::registry::{HeadSeries, SeriesFlag};

/// The cutoff times for idle series. A series is idle if all of its data is flushed and either it has not
/// been written for a long time, or the shard's newest data is much later than the last sample of the series.
#[derive(Clone, Copy, Debug)]
pub(crate) struct IdleThresholds {
    /// A series is idle if it was last written before this time, by the primary's clock.
    pub(crate) last_write_before_ms: i64,
    /// A series is also idle if its newest window starts before this time and it was last written before
    /// `quiet_before_ms`.
    pub(crate) last_window_before_ms: i64,
    /// A series with only old samples is idle only if it was last written before this time. This keeps a
    /// series from being evicted while it is being backfilled.
    pub(crate) quiet_before_ms: i64,
}

impl Default for IdleThresholds {
    /// Returns thresholds under which no series is idle.
    fn default() -> Self {
        Self { last_write_before_ms: i64::MIN, last_window_before_ms: i64::MIN, quiet_before_ms: i64::MIN }
    }
}

impl IdleThresholds {
    pub(crate) fn is_idle(self, series: &HeadSeries) -> bool {
        let is_timed_out = series.last_write_ms() < self.last_write_before_ms;
        // A series can be marked as evicted although its eviction entry was truncated from the WAL. Only
        // `is_timed_out` makes such a series idle again.
        let has_only_old_data = series.last_released_ms() < self.last_window_before_ms
            && series.last_write_ms() < self.quiet_before_ms
            && !series.has_flag(SeriesFlag::Evicted);
        series.memtable_count() == 0 && (is_timed_out || has_only_old_data)
    }
}
