//! Determines which in-memory series are idle, so that the primary can evict them.

use crate::metrics::registry::{Flag, Series};

/// The cutoff times for idle series. A series is idle if all of its data is flushed and either it has not
/// been written for a long time, or the shard's newest data is much later than the last sample of the series.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Idle {
    /// A series is idle if it was last written before this time, by the primary's clock.
    pub(crate) used_before_ms: i64,
    /// A series is also idle if its newest window starts before this time and it was last written before
    /// `quiet_before_ms`.
    pub(crate) left_before_ms: i64,
    /// Keeps a series that is being backfilled from becoming idle only because its samples are old.
    pub(crate) quiet_before_ms: i64,
}

impl Default for Idle {
    /// Returns thresholds under which no series is idle.
    fn default() -> Self {
        Self { used_before_ms: i64::MIN, left_before_ms: i64::MIN, quiet_before_ms: i64::MIN }
    }
}

impl Idle {
    pub(crate) fn is(self, series: &Series) -> bool {
        let is_old = series.used_ms() < self.used_before_ms;
        // If the eviction entry of a series was truncated from the WAL, only the wall-clock timeout selects
        // it again.
        let is_left = series.left_ms() < self.left_before_ms
            && series.used_ms() < self.quiet_before_ms
            && !series.is(Flag::Evicted);
        series.parts() == 0 && (is_old || is_left)
    }
}
