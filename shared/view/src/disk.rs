//! Computes how much more data fits on a data node's disk. Placement and the cluster status share this rule,
//! so that operators are warned before placement stops assigning replicas to a node.

use tricord_wire::proto::metadata as pb;

/// Base amount of space to keep free, because compaction writes new files before it deletes the old ones. The
/// total reserve is capped at a tenth of the disk.
const LEAST_SPARE: u64 = 256 << 20;
/// The reserve grows by the size of the stored data divided by this value.
const SPARE_PART: u64 = 8;

/// A data node's disk usage, as reported in its heartbeats.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Disk {
    /// Size of the file system in bytes, or 0 if the node's version does not report it.
    pub total: u64,
    /// Free bytes available to the node.
    pub free: u64,
    /// Bytes used by the node's data.
    pub used: u64,
}

/// How close a disk is to being full.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fill {
    /// The disk has enough free space.
    Fine,
    /// The disk receives no more replicas, or is close to that point.
    Low,
    /// Writes fail, or are about to.
    Full,
}

impl Disk {
    /// Creates the usage from reported byte counts. Returns `None` if the node has not reported its disk yet.
    #[must_use]
    pub fn told(total: u64, free: u64, used: u64) -> Option<Self> {
        (total > 0 || free > 0).then_some(Self { total, free, used })
    }

    /// Reads the usage from a heartbeat. Returns `None` if the heartbeat has no disk statistics.
    #[must_use]
    pub fn of(said: &pb::HeartbeatRequest) -> Option<Self> {
        Self::told(said.disk_total_bytes, said.disk_free_bytes, said.disk_used_bytes)
    }

    /// Returns the number of bytes that must stay free.
    fn spare(&self) -> u64 {
        let of_data = LEAST_SPARE.saturating_add(self.used / SPARE_PART);
        if self.total == 0 { of_data } else { of_data.min(self.total / 10) }
    }

    /// Returns how many bytes of data can be added without using the reserve.
    #[must_use]
    pub fn room(&self) -> u64 {
        let by_data = self.free.saturating_sub(LEAST_SPARE.saturating_add(self.used / SPARE_PART));
        // The added data increases the reserve too.
        let by_data = by_data / (SPARE_PART + 1) * SPARE_PART;
        let by_size = if self.total == 0 { 0 } else { self.free.saturating_sub(self.total / 10) };
        by_data.max(by_size)
    }

    /// Classifies the free space relative to the reserve.
    #[must_use]
    pub fn fill(&self) -> Fill {
        let spare = self.spare();
        match self.free {
            free if free <= spare / 8 => Fill::Full,
            free if free <= spare + spare / 2 => Fill::Low,
            _ => Fill::Fine,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GIB: u64 = 1 << 30;

    #[test]
    fn a_tenth_of_a_disk_full_of_data_stays_free() {
        let disk = |free| Disk { total: 1_000 * GIB, free: free * GIB, used: (1_000 - free) * GIB };
        assert_eq!(disk(300).room(), 200 * GIB);
        assert_eq!((disk(300).fill(), disk(140).fill(), disk(5).fill()), (Fill::Fine, Fill::Low, Fill::Full));
        assert_eq!(disk(90).room(), 0);
    }

    #[test]
    fn little_data_needs_little_room_beside_it() {
        // A workstation whose disk is nearly full of unrelated files.
        let disk = Disk { total: 1_000 * GIB, free: 10 * GIB, used: 1 << 20 };
        assert!(disk.fill() == Fill::Fine && disk.room() > 8 * GIB, "{}", disk.room());
        let small = Disk { total: 200 << 20, free: 190 << 20, used: 1 << 20 };
        assert!(small.fill() == Fill::Fine && small.room() == 170 << 20, "{}", small.room());
        let older = Disk { total: 0, free: 10 * GIB, used: 0 };
        assert!(older.fill() == Fill::Fine && older.room() > 8 * GIB, "a build that does not tell the size");
    }

    #[test]
    fn a_full_disk_is_not_taken_for_one_that_is_not_known() {
        assert_eq!(Disk::told(0, 0, 5), None);
        let full = Disk::told(GIB, 0, GIB).unwrap();
        assert_eq!((full.fill(), full.room()), (Fill::Full, 0));
    }
}
