//! Removes the bytes of erased traces, and reports the progress.
//!
//! Cleanup rewrites the generations with erased traces like those with any other tombstone. The tombstone then
//! stays until the node's obsolete files are scrubbed and the replaced cold objects are deleted, so that it is
//! the durable record of an unfinished erasure.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use tricord_model::{Seq, Tenant};

use super::scrub::Scrub;
use crate::compactor::tombstones::retire_tombstones;
use crate::shard::Shard;
use crate::shard::handle::ShardHandle;
use crate::tombstone::{ErasureStage, Tombstone};
use crate::{Error, Store};

/// A scrub in progress, and the erasures whose generations were rewritten before it started.
pub(super) struct ErasureScrub {
    scrub: Scrub,
    erasures: Vec<Arc<Tombstone>>,
}

/// The number of a node's replicas that have an unfinished erasure.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ErasureProgress {
    /// The replicas whose files or live cold objects may still have erased spans.
    pub on_disk: u64,
    /// The other replicas whose replaced cold objects are not deleted yet.
    pub in_cold_storage: u64,
}

impl Store {
    /// Returns the progress of the erasures of a tenant and its archives, or of all tenants.
    #[must_use]
    pub fn erasure_progress(&self, owner: Option<&Tenant>) -> ErasureProgress {
        let is_selected = |erasure: &Arc<Tombstone>| {
            owner.is_none_or(|owner| erasure.tenant.owner_name() == owner.as_str())
        };

        let mut progress = ErasureProgress::default();
        for handle in self.core.handles() {
            let shard = handle.state.read();
            if erasures_in_stage(&shard, ErasureStage::Hidden).iter().any(is_selected) {
                progress.on_disk += 1;
            } else if erasures_in_stage(&shard, ErasureStage::Scrubbed).iter().any(is_selected) {
                progress.in_cold_storage += 1;
            }
        }
        progress
    }

    /// Sets whether the tombstones of complete erasures are retained. A replica that is offline may return by
    /// installing a shard snapshot, and it scrubs its old files only if the snapshot has the tombstone.
    pub fn retain_erasures(&self, is_retained: bool) {
        self.core.retains_erasures.store(is_retained, Ordering::Relaxed);
    }

    /// Flushes the memtables if they delay an erasure.
    pub(super) fn flush_for_erasures(&self) -> Result<(), Error> {
        if self.core.handles().iter().any(|handle| has_blocking_memtables(&handle.state.read())) {
            self.flush()?;
        }
        Ok(())
    }

    /// Moves erasures to their next stages. Call this periodically; [`Store::clean_tombstones`] includes it.
    ///
    /// # Errors
    /// [`Error`] if the disk fails.
    pub fn advance_erasures(&self, now_ms: i64) -> Result<(), Error> {
        let mut running = self.erasure_scrub.lock();
        let handles = self.core.handles();

        if running.is_none() {
            let erasures: Vec<_> = handles.iter().flat_map(|handle| self.applied_erasures(handle)).collect();
            if !erasures.is_empty() {
                *running = Some(ErasureScrub { scrub: self.start_scrub()?, erasures });
            }
        }

        if let Some(ErasureScrub { scrub, erasures }) = &*running
            && self.finish_scrub(*scrub)?.is_none()
        {
            erasures.iter().for_each(|erasure| *erasure.erasure_stage.lock() = ErasureStage::Scrubbed);
            tracing::info!(erasures = erasures.len(), "removed erased traces from the data directory");
            *running = None;
        }

        for handle in &handles {
            if let Err(error) = self.complete_erasures(handle, now_ms) {
                tracing::warn!(shard = handle.id.0, %error, "cannot check cold storage for erased traces");
            }
        }
        retire_tombstones(&self.core, now_ms)
    }

    /// Returns the erasures of a shard that are applied to all of its generations but are not scrubbed yet.
    fn applied_erasures(&self, handle: &ShardHandle) -> Vec<Arc<Tombstone>> {
        let lost = self.core.corruptions.lost_generations(handle.id);
        let shard = handle.state.read();

        let mut erasures = erasures_in_stage(&shard, ErasureStage::Hidden);
        erasures.retain(|erasure| !shard.needs_tombstone(erasure, self.core.config.window_ms, &lost));
        erasures
    }

    /// Completes the scrubbed erasures of a shard, unless the bucket still has garbage from before their entries.
    fn complete_erasures(&self, handle: &ShardHandle, now_ms: i64) -> Result<(), Error> {
        let erasures = erasures_in_stage(&handle.state.read(), ErasureStage::Scrubbed);
        if erasures.is_empty() {
            return Ok(());
        }

        let garbage = match self.core.cold.get() {
            Some(_) => self.list_cold_garbage(handle.id, now_ms)?.0,
            None => Vec::new(),
        };
        for erasure in erasures {
            if garbage.iter().all(|(_, freeze)| *freeze > erasure.seq) {
                *erasure.erasure_stage.lock() = ErasureStage::Complete;
            }
        }
        Ok(())
    }
}

fn erasures_in_stage(shard: &Shard, stage: ErasureStage) -> Vec<Arc<Tombstone>> {
    let erasures = shard.tombstones.iter().filter(|tombstone| tombstone.is_erasure());
    erasures.filter(|erasure| *erasure.erasure_stage.lock() == stage).cloned().collect()
}

/// Returns whether a shard has an erasure or a tenant deletion that cleanup cannot apply before a flush. The shard's
/// base must pass its entry and the generations to rewrite. Newer memtables are not flushed, because their
/// generations would be ahead of the base again.
fn has_blocking_memtables(shard: &Shard) -> bool {
    let erasures = erasures_in_stage(shard, ErasureStage::Hidden);
    let deletions = shard.tombstones.iter().filter(|tombstone| tombstone.deletes_tenant());
    let Some(last_seq) = erasures.iter().chain(deletions).map(|tombstone| tombstone.seq).max() else {
        return false;
    };

    let flushed_seqs = shard.manifest.values().flatten().map(|entry| entry.through);
    let required_base = flushed_seqs.fold(last_seq, Seq::max);

    let mut memtables = shard.windows.values().flat_map(|window| window.memtables());
    shard.corruption.is_none() && memtables.any(|memtable| memtable.first_seq <= required_base)
}
