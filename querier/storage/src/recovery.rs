//! Detects, fences and repairs lost or corrupt data.
//!
//! The ledger records outside RocksDB which data must exist. At startup, `restore` compares it with RocksDB
//! and the WAL and fences the missing data. [`Recovery`] removes a shard, together with corrupt files that
//! would block a new replica of it. `check` verifies an entire directory.

pub(crate) mod check;
mod drop_corrupt_files;
pub(crate) mod format_file;
pub(crate) mod lost_files;
mod repair;
pub(crate) mod restore;
pub(crate) mod safe_open;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use tricord_model::ShardId;

use crate::error::Error;
use crate::keys;
use crate::ledger::LedgerWriter;
use crate::store_core::{StoreCore, checkpoint};
use drop_corrupt_files::drop_corrupt_files;

/// Removes shards in a crash-safe order and repairs the `state` column family.
pub(crate) struct Recovery {
    core: Arc<StoreCore>,
    ledger: Arc<LedgerWriter>,
    /// Every round of maintenance retries a failed repair, but only the first failure is logged.
    is_repair_failure_logged: AtomicBool,
    /// The shards whose removal is running or has failed.
    removing: Mutex<BTreeSet<ShardId>>,
}

impl Recovery {
    pub(crate) fn new(core: Arc<StoreCore>, ledger: Arc<LedgerWriter>) -> Self {
        Self { core, ledger, is_repair_failure_logged: AtomicBool::new(false), removing: Mutex::default() }
    }

    /// Returns whether a shard that the store no longer lists may still have data.
    pub(crate) fn is_removing(&self) -> bool {
        !self.removing.lock().is_empty()
    }

    /// Removes a shard and all its data. The shard is first marked void, which makes startup erase it, and
    /// only then removed from the ledger, so a crash in between cannot bring it back. Safe to retry. The
    /// caller holds the flush lock.
    pub(crate) fn remove_shard(&self, shard: ShardId) -> Result<(), Error> {
        let _rows_guard = self.core.state_rows.lock();
        // The rows of a new replica of the shard must be readable.
        self.repair_rows()?;
        self.core.state_rows.mark_void(shard)?;
        self.removing.lock().insert(shard);
        self.core.shards.remove(shard);
        self.core.corruptions.remove_shard(shard);
        self.ledger.write()?;

        self.erase(shard)?;
        self.removing.lock().remove(&shard);
        Ok(())
    }

    /// Deletes a shard's checkpoint and generations, then its rows, so that startup can finish an interrupted
    /// removal.
    pub(crate) fn erase(&self, shard: ShardId) -> Result<(), Error> {
        self.core.state_rows.mark_void(shard)?;
        self.core.scrub_marker.set()?;
        checkpoint::remove(&self.core, shard)?;
        self.erase_windows(shard)?;
        let mut rows = self.core.rocks.batch();
        let prefix = keys::state(shard);
        rows.delete_range(keys::STATE, &prefix, &keys::prefix_end(&prefix));
        Ok(self.core.rocks.write(rows, true)?)
    }

    /// Deletes a shard's generations, including obsolete ones.
    fn erase_windows(&self, shard: ShardId) -> Result<(), Error> {
        drop_corrupt_files(&self.core, &self.ledger, shard)?;
        let mut batch = self.core.rocks.batch();
        for generation in self.core.generations.possible_generations(&self.core.classes) {
            let prefix = keys::shard(generation, shard);
            batch.delete(keys::DATA, &keys::manifest_entry(generation, shard));
            batch.delete_range(keys::DATA, &prefix, &keys::prefix_end(&prefix));
            batch.delete_range(keys::INDEX, &prefix, &keys::prefix_end(&prefix));
        }
        Ok(self.core.rocks.write(batch, true)?)
    }

    /// Rewrites the `state` column family if it is corrupt and no shard is fenced.
    pub(crate) fn repair_if_lossless(&self) {
        let core = &self.core;
        if !core.state_rows.health.is_corrupt() {
            return;
        }
        let _flush_guard = core.locks.flush();
        let _rows_guard = core.state_rows.lock();
        // Keep the rows of a fenced shard until the shard is replaced.
        if core.handles().iter().any(|handle| handle.state.read().corruption.is_some()) {
            return;
        }
        if let Err(error) = self.repair_rows()
            && !self.is_repair_failure_logged.swap(true, Ordering::Relaxed)
        {
            tracing::error!(%error, "cannot repair corrupt shard state rows on disk; the state in memory is intact");
            core.corruptions.count_corruption();
        }
    }

    /// Rewrites the `state` column family if it is corrupt. The caller holds the flush and row locks.
    fn repair_rows(&self) -> Result<(), Error> {
        if !self.core.state_rows.health.is_corrupt() {
            return Ok(());
        }
        // Write the ledger first. It records the epochs of the shards whose rows the rewrite omits, and keeps
        // those shards fenced. It does not list void (removed) shards.
        self.ledger.write()?;
        repair::rewrite_rows(&self.core)?;
        self.is_repair_failure_logged.store(false, Ordering::Relaxed);
        Ok(())
    }
}
