//! The ballast file, which an operator deletes to recover from a full disk.
//!
//! Opening the store and expiring data both need writes, so retention cannot free a completely full disk. The
//! store never deletes the file, because new data would use up the space before the operator could act.

use std::fs::{self, File};
use std::io;
use std::path::Path;

use rustix::fs::{FallocateFlags, fallocate, statvfs};

use crate::Store;

const FILE_NAME: &str = "BALLAST";
const BALLAST_BYTES: u64 = 256 << 20;

impl Store {
    /// Creates the ballast file if the disk is running out of space. Call this every few seconds.
    ///
    /// # Errors
    /// If the file system cannot allocate the space.
    pub fn reserve_ballast(&self) -> io::Result<()> {
        let dir = self.core.config.dir.as_path();
        let stats = statvfs(dir)?;
        reserve(&dir.join(FILE_NAME), BALLAST_BYTES, stats.f_bavail.saturating_mul(stats.f_frsize))
    }
}

fn reserve(path: &Path, ballast_bytes: u64, free_bytes: u64) -> io::Result<()> {
    // The lower bound keeps the file from taking back the space that its deletion has freed.
    let is_due = (2 * ballast_bytes..8 * ballast_bytes).contains(&free_bytes);
    if !is_due || fs::metadata(path).is_ok_and(|metadata| metadata.len() == ballast_bytes) {
        return Ok(());
    }

    Ok(fallocate(File::create(path)?, FallocateFlags::empty(), 0, ballast_bytes)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ballast_is_created_before_the_disk_is_full_and_then_stays() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join(FILE_NAME);

        for (free_bytes, expected) in [(1 << 20, None), (4096, None), (16_384, Some(4096)), (0, Some(4096))] {
            reserve(&path, 4096, free_bytes).unwrap();
            assert_eq!(fs::metadata(&path).ok().map(|metadata| metadata.len()), expected, "{free_bytes}");
        }
    }
}
