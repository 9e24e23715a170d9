//! Derives the limits for memtables and series from the resident memory of the process.

use tricord_storage::MemoryUsage;

/// The percentage of the process's memory limit at which writes stop. The working set of a flush comes on top.
const CEILING_PERCENT: u64 = 95;
/// The percentage of the process's memory limit from which resident memory is near the ceiling.
const NEAR_CEILING_PERCENT: u64 = 75;
/// The percentage of the store's free memory that memtables may use. The rest is for writes that are already
/// admitted, so that the store does not reject a part of a request.
const STORE_PERCENT: u64 = 95;
/// Memtables may always use, and series may grow above the ceiling by, the process's limit divided by this
/// value.
const SLACK_DIVISOR: u64 = 32;
/// Memtables may always use this much, because smaller flushes would write too many files.
const MIN_MEMTABLE_BYTES: u64 = 12 << 20;
/// Series may always use the process's limit divided by this value.
const MIN_SERIES_DIVISOR: u64 = 8;

/// The limits that follow from one measurement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct MemoryLimits {
    /// The memory that memtables may use, in bytes.
    pub(super) memtable_bytes: u64,
    /// Whether resident memory is near the ceiling or above it.
    pub(super) is_near_ceiling: bool,
    /// Whether resident memory exceeds the ceiling.
    pub(super) is_above_ceiling: bool,
    /// The memory that the process can spare for series, in bytes. It is unlimited below the ceiling.
    pub(super) series_bytes: u64,
}

/// Computes [`MemoryLimits`] from consecutive measurements.
pub(super) struct MemoryPolicy {
    process_limit: u64,
    store_limit: u64,
    /// The lowest memory usage of series since resident memory was last below the ceiling.
    series_baseline: u64,
}

impl MemoryPolicy {
    pub(super) fn new(process_limit: u64, store_limit: u64) -> Self {
        Self { process_limit, store_limit, series_baseline: u64::MAX }
    }

    pub(super) fn update(&mut self, resident_bytes: u64, usage: MemoryUsage) -> MemoryLimits {
        let MemoryUsage { memtable_bytes, series_bytes } = usage;
        let ceiling = self.process_limit / 100 * CEILING_PERCENT;
        let slack = self.process_limit / SLACK_DIVISOR;

        // Grant only half of the headroom, because memtables occupy more pages than their estimate. The next
        // measurement grants more if there is any left.
        let by_process = (memtable_bytes + ceiling.saturating_sub(resident_bytes) / 2)
            .saturating_sub(resident_bytes.saturating_sub(ceiling));
        let by_store = self.store_limit.saturating_sub(series_bytes) / 100 * STORE_PERCENT;

        let is_above_ceiling = resident_bytes > ceiling;
        self.series_baseline =
            if is_above_ceiling { self.series_baseline.min(series_bytes) } else { series_bytes };
        let max_series_bytes = (self.series_baseline + slack).max(self.process_limit / MIN_SERIES_DIVISOR);

        MemoryLimits {
            memtable_bytes: by_process.min(by_store).max(slack).max(MIN_MEMTABLE_BYTES),
            is_near_ceiling: resident_bytes > self.process_limit / 100 * NEAR_CEILING_PERCENT,
            is_above_ceiling,
            series_bytes: if is_above_ceiling { max_series_bytes } else { u64::MAX },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    fn new_policy() -> MemoryPolicy {
        MemoryPolicy::new(1600 * MIB, 800 * MIB)
    }

    /// Takes sizes in MiB.
    fn update(policy: &mut MemoryPolicy, resident: u64, memtables: u64, series: u64) -> MemoryLimits {
        let usage = MemoryUsage { memtable_bytes: memtables * MIB, series_bytes: series * MIB };
        policy.update(resident * MIB, usage)
    }

    #[test]
    fn memtable_limit_follows_resident_memory_down_to_a_minimum() {
        let limit = |resident, memtables, series| {
            update(&mut new_policy(), resident, memtables, series).memtable_bytes / MIB
        };
        assert_eq!(limit(800, 300, 400), 380, "the store's limit applies");
        assert_eq!(limit(1320, 300, 0), 400);
        assert_eq!(limit(1620, 300, 0), 200);
        assert_eq!(limit(9000, 300, 0), 50, "writes continue if a flush cannot free the memory");
    }

    #[test]
    fn series_stop_growing_only_above_the_ceiling() {
        let mut policy = new_policy();
        let mut limit = |resident, series| update(&mut policy, resident, 0, series).series_bytes;
        assert_eq!(limit(9000, 500), 550 * MIB, "series that were loaded at startup fit");
        assert_eq!(limit(1500, 600), u64::MAX);
        assert_eq!(limit(9000, 640), 650 * MIB);
        assert_eq!(limit(9000, 700), 650 * MIB);
        assert_eq!(limit(9000, 10), 200 * MIB, "series were evicted");
    }
}
