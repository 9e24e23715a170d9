//! Limits how often maintenance scans the segment lists of a shard with many quiet tenants.

/// Every round scans a shard with fewer lists.
const MIN_THROTTLED_LISTS: usize = 64;
/// The longest interval between two scans.
const MAX_SCAN_INTERVAL_MS: u64 = 10_000;
/// A scan is due as soon as the size of the memtables has changed by this much.
const MAX_UNSCANNED_BYTES: usize = 256 << 10;

/// The time of a shard's last scan, and the size of its memtables before that scan.
#[derive(Default)]
pub(super) struct ScanThrottle {
    scanned_ms: i64,
    memtable_bytes: usize,
}

impl ScanThrottle {
    /// Returns whether a scan is due, and records the scan if it is.
    pub(super) fn should_scan(&mut self, now_ms: i64, list_count: usize, memtable_bytes: usize) -> bool {
        let is_due = list_count < MIN_THROTTLED_LISTS
            || now_ms.abs_diff(self.scanned_ms) >= MAX_SCAN_INTERVAL_MS
            || memtable_bytes.abs_diff(self.memtable_bytes) >= MAX_UNSCANNED_BYTES;

        if is_due {
            *self = Self { scanned_ms: now_ms, memtable_bytes };
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_quiet_shards_with_many_lists_are_skipped() {
        let mut throttle = ScanThrottle::default();
        assert!(throttle.should_scan(60_000, 500, 0));
        assert!(!throttle.should_scan(69_000, 500, 1_000));
        assert!(throttle.should_scan(70_000, 500, 1_000));
        assert!(throttle.should_scan(71_000, 500, 1 << 20));
        assert!(throttle.should_scan(72_000, 2, 1 << 20));
        assert!(throttle.should_scan(0, 500, 1 << 20), "the clock was set back");
    }
}
