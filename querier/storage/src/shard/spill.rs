//! Selects the memtables of a shard whose samples are spilled to scratch files.

use std::path::{Path, PathBuf};

use tricord_model::ShardId;

use super::Shard;
use super::memtable::HeadWindow;
use crate::Error;
use crate::disk_space::has_disk_space;
use crate::metrics::series_columns::MemtableColumns;

/// The maximum number of scratch files per shard: one each for the current window, the previous window and a
/// window that is being flushed. A backfill opens many more memtables, but they are flushed within minutes.
const MAX_SPILL_FILES: usize = 3;

impl Shard {
    fn columns(&self) -> impl Iterator<Item = &MemtableColumns> {
        self.windows.values().flat_map(HeadWindow::memtables).map(|memtable| &memtable.tables.metrics.columns)
    }

    /// Returns the total size of the shard's scratch files.
    pub(crate) fn scratch_bytes(&self) -> u64 {
        self.columns().map(|columns| columns.file_bytes() as u64).sum()
    }

    /// Returns the paths of the shard's scratch files.
    pub(crate) fn scratch_paths(&self) -> Vec<PathBuf> {
        self.columns().filter_map(MemtableColumns::file_path).map(Path::to_path_buf).collect()
    }

    /// Spills the open memtables that have enough samples, newest first. Samples that cannot be spilled stay
    /// in memory.
    ///
    /// A shard with an unreadable scratch file is fenced, because it would otherwise block the flush of that
    /// window for all shards.
    pub(crate) fn spill(&mut self, store_dir: &Path) -> Result<(), Error> {
        if self.corruption.is_some() {
            return Ok(());
        }

        let corruption = self.columns().find_map(MemtableColumns::corruption).cloned();
        if let Some(error) = corruption {
            tracing::error!(shard = self.id.0, %error, "cannot read scratch file; fencing the shard");
            self.fence(error);
            return Ok(());
        }

        let mut file_count = self.columns().filter(|columns| columns.has_file()).count();
        for memtable in self.windows.values_mut().rev().filter_map(|window| window.open.as_mut()) {
            let columns = &memtable.tables.metrics.columns;
            let new_files = usize::from(!columns.has_file());
            if file_count + new_files <= MAX_SPILL_FILES
                && columns.should_spill()
                && has_disk_space(store_dir, columns.file_bytes() + columns.bytes())
            {
                let dir = head_directory(store_dir, self.id);
                memtable.update(&mut self.memtable_bytes, |tables| tables.metrics.columns.spill(&dir))?;
                file_count += new_files;
            }
        }
        Ok(())
    }
}

/// Returns the directory of a shard's scratch files and checkpoint. It is created on first use.
pub(crate) fn head_directory(store_dir: &Path, shard: ShardId) -> PathBuf {
    store_dir.join("head").join(shard.0.to_string())
}
