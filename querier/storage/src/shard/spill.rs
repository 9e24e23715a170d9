//! Which memtables of a shard move their samples to scratch files.

use std::path::Path;

use super::Shard;
use super::memtable::Window;
use crate::Error;
use crate::metrics::columns::Columns;

/// So many memtables of a shard have a file at most: the window that fills, the one before it, and one that is being written
/// out. A backfill opens many more, which are written out within minutes.
const MOST_FILES: usize = 3;
/// So much of the disk is left to the log, which takes no more writes once it has found the disk full.
const SPARE_BYTES: u64 = 256 << 20;

impl Shard {
    fn columns(&self) -> impl Iterator<Item = &Columns> {
        self.windows.values().flat_map(Window::memtables).map(|memtable| &memtable.tables.metrics.columns)
    }

    /// The length of its scratch files.
    pub(crate) fn scratch_bytes(&self) -> u64 {
        self.columns().map(|columns| columns.file_bytes() as u64).sum()
    }

    /// Spills the samples of the open memtables that have enough of them, the newest first. What fails stays in memory. A shard
    /// with a file that cannot be read is fenced: its window would keep those of all others from being written out.
    pub(crate) fn spill(&mut self, dir: &Path) -> Result<(), Error> {
        if self.damage.is_some() {
            return Ok(());
        }
        let damage = self.columns().find_map(Columns::damage).cloned();
        if let Some(error) = damage {
            tracing::error!(shard = self.id.0, %error, "the shard is fenced");
            self.damage = Some(error);
            return Ok(());
        }
        let mut files = self.columns().filter(|columns| columns.has_file()).count();
        for memtable in self.windows.values_mut().rev().filter_map(|window| window.open.as_mut()) {
            let columns = &memtable.tables.metrics.columns;
            let more = usize::from(!columns.has_file());
            if files + more <= MOST_FILES && columns.should_spill() && has_room(dir, columns) {
                memtable.change(&mut self.memtable_bytes, |tables| tables.metrics.columns.spill(dir))?;
                files += more;
            }
        }
        Ok(())
    }
}

/// Whether the disk can spare another file with all of some columns.
fn has_room(dir: &Path, columns: &Columns) -> bool {
    let needed = (columns.file_bytes() + columns.bytes()) as u64 + SPARE_BYTES;
    rustix::fs::statvfs(dir).is_ok_and(|disk| disk.f_bavail.saturating_mul(disk.f_frsize) >= needed)
}
