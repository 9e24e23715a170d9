//! Checks the free disk space before optional files are written.

use std::path::Path;

/// Disk space reserved for the WAL, which rejects all further writes once it finds the disk full.
const MIN_FREE_DISK_BYTES: u64 = 256 << 20;

/// Returns whether the disk has enough free space for an optional file of `file_bytes`.
pub(crate) fn has_disk_space(dir: &Path, file_bytes: usize) -> bool {
    let needed = (file_bytes as u64).saturating_add(MIN_FREE_DISK_BYTES);
    rustix::fs::statvfs(dir).is_ok_and(|disk| disk.f_bavail.saturating_mul(disk.f_frsize) >= needed)
}
