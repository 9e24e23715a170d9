//! Removes the bytes of erased traces and deleted tenants, and reports the progress.
//!
//! Cleanup rewrites their generations as for any other tombstone. A *scrub* then removes the copies in WAL segments,
//! checkpoints, RocksDB's obsolete files and the cache of cold objects. The tombstone stays until the scrub has
//! finished and the replaced cold objects are deleted, so it is the durable record of the unfinished work.
//!
//! Removed replicas and deleted archives can have the same bytes, but receive no such tombstone. A scrub is expensive,
//! so they only set the store's `ScrubMarker`, and wait for [`Store::request_scrub`].

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use tricord_model::{Seq, Tenant};

use crate::compactor::tombstones::retire_tombstones;
use crate::shard::Shard;
use crate::shard::handle::ShardHandle;
use crate::store_core::checkpoint;
use crate::tombstone::{ScrubStage, Tombstone};
use crate::{Error, Store};

/// The part of a store's scrub state that a restart resets.
#[derive(Default)]
pub(super) struct ScrubState {
    /// Acquired before all locks of the store's core.
    running: Mutex<Option<Scrub>>,
    /// Whether a caller waits for the bytes of removed replicas and deleted archives.
    is_requested: AtomicBool,
}

/// A scrub that has started. It covers only the data that was removed before its start.
struct Scrub {
    first_new_segment: u64,
    tombstones: Vec<Arc<Tombstone>>,
    /// The count of the `ScrubMarker`.
    removals: u64,
}

/// The number of a node's replicas that may still have deleted data of a tenant.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ScrubProgress {
    /// The replicas whose files or live cold objects may have it. All removed replicas and archives count as one.
    pub on_disk: u64,
    /// The other replicas whose replaced cold objects are not deleted yet.
    pub in_cold_storage: u64,
}

impl Store {
    /// Returns the progress of the erasures or the deletion of a tenant, including its archives. If the disk may have
    /// the bytes, the following calls of [`Store::clean_tombstones`] remove them.
    #[must_use]
    pub fn request_scrub(&self, owner: &Tenant) -> ScrubProgress {
        let is_selected = |tombstone: &&Arc<Tombstone>| {
            tombstone.tenant.owner_name() == owner.as_str()
                && (tombstone.is_erasure() || tombstone.deletes_archive())
        };

        let mut progress = ScrubProgress::default();
        for handle in self.core.handles() {
            let shard = handle.state.read();
            match shard.tombstones.iter().filter(is_selected).map(|tombstone| tombstone.stage()).min() {
                Some(ScrubStage::Hidden) => progress.on_disk += 1,
                Some(ScrubStage::Scrubbed) => progress.in_cold_storage += 1,
                Some(ScrubStage::Complete) | None => {}
            }
        }

        // Read the marker last, because it is set before a shard or tombstone disappears.
        progress.on_disk += u64::from(self.recovery.is_removing() || self.core.scrub_marker.removals() > 0);
        self.scrub.is_requested.fetch_or(progress.on_disk > 0, Ordering::Relaxed);
        progress
    }

    /// Returns whether [`Store::clean_tombstones`] has work that must not wait for the daily cleanup.
    #[must_use]
    pub fn is_scrub_due(&self) -> bool {
        let has_hidden =
            |handle: &Arc<ShardHandle>| !tombstones_in_stage(handle, ScrubStage::Hidden).is_empty();
        self.scrub.is_requested.load(Ordering::Relaxed)
            || self.core.handles().iter().any(has_hidden)
            || self.scrub.running.try_lock().is_none_or(|running| running.is_some())
    }

    /// Returns the description of the work for which a started scrub waits. This is much cheaper than a cleanup.
    ///
    /// # Errors
    /// [`Error`] if the disk fails.
    pub fn scrub_obstacle(&self) -> Result<Option<&'static str>, Error> {
        self.scrub.running.lock().as_ref().map_or(Ok(None), |scrub| self.find_obstacle(scrub))
    }

    /// Flushes the memtables if they delay a scrub.
    pub(super) fn flush_for_scrub(&self) -> Result<(), Error> {
        let is_requested = self.scrub.is_requested.load(Ordering::Relaxed);
        if self.core.handles().iter().any(|handle| has_blocking_memtables(&handle.state.read(), is_requested))
        {
            self.flush()?;
        }
        Ok(())
    }

    /// Starts a scrub if one is due, and finishes it unless it must wait.
    pub(super) fn advance_scrub(&self, now_ms: i64) -> Result<(), Error> {
        let mut running = self.scrub.running.lock();
        if running.is_none() {
            *running = self.start_scrub(now_ms)?;
        }

        let Some(scrub) = &*running else { return Ok(()) };
        if self.find_obstacle(scrub)?.is_some() {
            return Ok(());
        }

        checkpoint::remove_expired(&self.core)?;
        self.trim_cold_cache();
        self.core.rocks.compact()?;

        self.core.scrub_marker.clear(scrub.removals);
        scrub.tombstones.iter().for_each(|tombstone| *tombstone.scrub_stage.lock() = ScrubStage::Scrubbed);
        tracing::info!("removed the bytes of deleted data from the data directory");
        *running = None;

        self.complete_scrubs(now_ms)
    }

    /// Flushes all memtables, so that the current WAL segments can be trimmed. Returns `None` if a scrub is not
    /// needed, or would have to be repeated after more rewrites of a deleted tenant or archive.
    fn start_scrub(&self, now_ms: i64) -> Result<Option<Scrub>, Error> {
        let core = &self.core;
        let mut tombstones = Vec::new();
        let mut is_rewriting = false;
        for handle in core.handles() {
            let lost = core.corruptions.lost_generations(handle.id);
            let hidden = tombstones_in_stage(&handle, ScrubStage::Hidden);
            let shard = handle.state.read();
            let is_applied =
                |tombstone: &Tombstone| !shard.needs_tombstone(tombstone, core.config.window_ms, &lost);

            tombstones.extend(hidden.into_iter().filter(|tombstone| is_applied(tombstone)));
            is_rewriting |=
                shard.tombstones.iter().any(|other| other.deletes_archive() && !is_applied(other));
        }

        // This deletes the rows of a deleted tenant's pins, and sets the marker for deleted archives.
        retire_tombstones(core, now_ms)?;
        let removals = {
            // A removal holds this lock until it has deleted its data.
            let _flush_guard = core.locks.flush();
            core.scrub_marker.removals()
        };

        // This scrub fulfills a request, unless more rewrites follow.
        let is_requested = self.scrub.is_requested.fetch_and(is_rewriting, Ordering::Relaxed);
        let is_due = if is_rewriting {
            tombstones.iter().any(|tombstone| tombstone.is_erasure())
        } else {
            is_requested && removals > 0 || !tombstones.is_empty()
        };
        if !is_due {
            return Ok(None);
        }

        let wal = core.wal()?;
        wal.roll()?;
        let scrub = Scrub { first_new_segment: wal.end().segment, tombstones, removals };

        self.flush()?;
        Ok(Some(scrub))
    }

    fn find_obstacle(&self, scrub: &Scrub) -> Result<Option<&'static str>, Error> {
        if self.core.locks.is_pinned() {
            return Ok(Some("a backup or a shard snapshot"));
        }
        if self.core.wal()?.has_segments_before(scrub.first_new_segment) {
            return Ok(Some("old WAL segments to be trimmed"));
        }
        Ok((!self.compactor.remove_all_obsolete()?).then_some("queries that read replaced files"))
    }

    /// Removes the scrubbed tombstones whose replaced cold objects are deleted. This lists the bucket for each shard
    /// that has such a tombstone.
    ///
    /// # Errors
    /// [`Error`] if the disk fails.
    pub fn complete_scrubs(&self, now_ms: i64) -> Result<(), Error> {
        for handle in self.core.handles() {
            if let Err(error) = self.check_cold_garbage(&handle, now_ms) {
                tracing::warn!(shard = handle.id.0, %error, "cannot check cold storage for deleted data");
            }
        }
        retire_tombstones(&self.core, now_ms)
    }

    /// Completes the scrubbed tombstones of a shard, unless the bucket still has garbage from before their entries.
    fn check_cold_garbage(&self, handle: &ShardHandle, now_ms: i64) -> Result<(), Error> {
        let tombstones = tombstones_in_stage(handle, ScrubStage::Scrubbed);
        if tombstones.is_empty() {
            return Ok(());
        }

        let listing = match self.core.cold.get() {
            Some(_) => self.list_cold_garbage(handle.id, now_ms)?,
            None => Default::default(),
        };
        for tombstone in tombstones {
            if !listing.has_data_before(tombstone.seq) {
                *tombstone.scrub_stage.lock() = ScrubStage::Complete;
            }
        }
        Ok(())
    }
}

fn tombstones_in_stage(handle: &ShardHandle, stage: ScrubStage) -> Vec<Arc<Tombstone>> {
    let shard = handle.state.read();
    let tombstones = shard.tombstones.iter().filter(|tombstone| tombstone.requires_scrub());
    tombstones.filter(|tombstone| tombstone.stage() == stage).cloned().collect()
}

/// Returns whether a shard has an awaited tombstone that cleanup cannot apply before a flush. The shard's base must
/// pass its entry and the generations to rewrite. Newer memtables are not flushed, because their generations would be
/// ahead of the base again.
fn has_blocking_memtables(shard: &Shard, is_requested: bool) -> bool {
    let awaited = shard.tombstones.iter().filter(|tombstone| {
        (tombstone.requires_scrub() || is_requested && tombstone.deletes_archive())
            && tombstone.stage() == ScrubStage::Hidden
    });
    let Some(last_seq) = awaited.map(|tombstone| tombstone.seq).max() else { return false };

    let flushed_seqs = shard.manifest.values().flatten().map(|entry| entry.through);
    let required_base = flushed_seqs.fold(last_seq, Seq::max);

    let mut memtables = shard.windows.values().flat_map(|window| window.memtables());
    shard.corruption.is_none() && memtables.any(|memtable| memtable.first_seq <= required_base)
}
