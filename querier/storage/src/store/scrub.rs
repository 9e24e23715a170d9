//! Removes the bytes that deleted data leaves behind after a cleanup: in WAL segments, checkpoints, RocksDB's files
//! and the cache of cold objects.

use crate::shard::handle::ShardHandle;
use crate::store_core::checkpoint;
use crate::{Error, Store};

/// A scrub that has started.
#[derive(Clone, Copy, Debug)]
pub struct Scrub {
    /// The first WAL segment without entries from before the scrub.
    first_new_segment: u64,
}

impl Store {
    /// Returns whether a shard may still have data of a deleted tenant in a memtable, generation or state row.
    #[must_use]
    pub fn has_tenant_tombstones(&self) -> bool {
        let has_tombstone = |handle: &ShardHandle| {
            handle.state.read().tombstones.iter().any(|tombstone| tombstone.deletes_tenant())
        };
        self.core.handles().iter().any(|handle| has_tombstone(handle))
    }

    /// Flushes all memtables, so that the current WAL segments can be trimmed. Call this after the cleanup has
    /// removed the deleted data from all generations.
    ///
    /// # Errors
    /// Same as [`Store::flush`].
    pub fn start_scrub(&self) -> Result<Scrub, Error> {
        let wal = self.core.wal()?;
        wal.roll()?;
        let scrub = Scrub { first_new_segment: wal.end().segment };

        self.flush()?;
        Ok(scrub)
    }

    /// Finishes a scrub, which may rewrite most SST files. If [`Store::maintain`] must remove something first,
    /// returns its description instead, and the caller tries again later.
    ///
    /// # Errors
    /// [`Error`] if the disk is full or fails.
    pub fn finish_scrub(&self, scrub: Scrub) -> Result<Option<&'static str>, Error> {
        if self.core.locks.is_pinned() {
            return Ok(Some("a backup or a shard snapshot"));
        }
        if self.core.wal()?.has_segments_before(scrub.first_new_segment) {
            return Ok(Some("old WAL segments to be trimmed"));
        }
        if !self.compactor.remove_all_obsolete()? {
            return Ok(Some("queries that read replaced files"));
        }

        checkpoint::remove_expired(&self.core)?;
        self.trim_cold_cache();
        self.core.rocks.compact()?;
        Ok(None)
    }
}
