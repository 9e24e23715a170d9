//! Computes how much more data fits on a data node's disk. Placement and the cluster status share this rule,
//! so that operators are warned before placement stops assigning replicas to a node.

use tricord_wire::proto::metadata as pb;

/// Base amount of space to keep free, because compaction writes new files before it deletes the old ones. The
/// total reserve is capped at a tenth of the disk.
const MIN_FREE_BYTES: u64 = 256 << 20;
/// The reserve grows by the size of the stored data divided by this value.
const RESERVE_DIVISOR: u64 = 8;

/// A data node's disk usage, as reported in its heartbeats.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskUsage {
    /// Size of the file system in bytes.
    pub total: u64,
    /// Free bytes available to the node.
    pub free: u64,
    /// Bytes used by the node's data.
    pub used: u64,
}

/// How close a disk is to being full.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum DiskPressure {
    /// The disk has enough free space.
    Normal,
    /// The disk receives no more replicas, or is close to that point.
    NearlyFull,
    /// Writes fail, or are about to.
    Full,
}

impl DiskUsage {
    /// Creates the usage from reported byte counts. Returns `None` if the node has not reported its disk yet.
    #[must_use]
    pub fn from_reported(total: u64, free: u64, used: u64) -> Option<Self> {
        (total > 0).then_some(Self { total, free, used })
    }

    /// Reads the usage from a heartbeat. Returns `None` if the heartbeat has no disk statistics.
    #[must_use]
    pub fn from_heartbeat(heartbeat: &pb::HeartbeatRequest) -> Option<Self> {
        Self::from_reported(heartbeat.disk_total_bytes, heartbeat.disk_free_bytes, heartbeat.disk_used_bytes)
    }

    /// Returns the number of bytes that must stay free.
    fn reserved_bytes(&self) -> u64 {
        let by_data = MIN_FREE_BYTES.saturating_add(self.used / RESERVE_DIVISOR);
        by_data.min(self.total / 10)
    }

    /// Returns how many bytes of data can be added without using the reserve.
    #[must_use]
    pub fn available_bytes(&self) -> u64 {
        let by_data = self.free.saturating_sub(MIN_FREE_BYTES.saturating_add(self.used / RESERVE_DIVISOR));
        // The added data increases the reserve too.
        let by_data = by_data / (RESERVE_DIVISOR + 1) * RESERVE_DIVISOR;
        let by_disk_size = self.free.saturating_sub(self.total / 10);
        by_data.max(by_disk_size)
    }

    /// Classifies the free space relative to the reserve.
    #[must_use]
    pub fn pressure(&self) -> DiskPressure {
        let reserved = self.reserved_bytes();
        match self.free {
            free if free <= reserved / 8 => DiskPressure::Full,
            free if free <= reserved + reserved / 2 => DiskPressure::NearlyFull,
            _ => DiskPressure::Normal,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GIB: u64 = 1 << 30;

    #[test]
    fn reserves_a_tenth_of_a_mostly_used_disk() {
        let disk = |free| DiskUsage { total: 1_000 * GIB, free: free * GIB, used: (1_000 - free) * GIB };
        assert_eq!(disk(300).available_bytes(), 200 * GIB);
        assert_eq!(
            (disk(300).pressure(), disk(140).pressure(), disk(5).pressure()),
            (DiskPressure::Normal, DiskPressure::NearlyFull, DiskPressure::Full)
        );
        assert_eq!(disk(90).available_bytes(), 0);
    }

    #[test]
    fn reserve_is_small_for_little_data() {
        // A workstation whose disk is nearly full of unrelated files.
        let disk = DiskUsage { total: 1_000 * GIB, free: 10 * GIB, used: 1 << 20 };
        assert!(
            disk.pressure() == DiskPressure::Normal && disk.available_bytes() > 8 * GIB,
            "{}",
            disk.available_bytes()
        );
        let small = DiskUsage { total: 200 << 20, free: 190 << 20, used: 1 << 20 };
        assert!(
            small.pressure() == DiskPressure::Normal && small.available_bytes() == 170 << 20,
            "{}",
            small.available_bytes()
        );
    }

    #[test]
    fn distinguishes_full_disk_from_unreported_disk() {
        assert_eq!(DiskUsage::from_reported(0, 0, 5), None);
        let full = DiskUsage::from_reported(GIB, 0, GIB).unwrap();
        assert_eq!((full.pressure(), full.available_bytes()), (DiskPressure::Full, 0));
    }
}
