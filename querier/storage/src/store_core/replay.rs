//! Replays shards after startup: loads their state rows and checkpoints, then applies their WAL entries.
//!
//! The store opens before the replay. A caller that needs a shard's in-memory state replays the shard or
//! waits for the thread that does, so a partly replayed shard is never visible. Epoch, WAL base and manifest
//! are available from the start.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use tricord_model::{Seq, ShardId, allocation};

use super::checkpoint;
use crate::manifest::ManifestEntry;
use crate::segments::MaintenanceMode;
use crate::shard::handle::ShardHandle;
use crate::shard::state::ShardMeta;
use crate::shard::{Shard, head_directory};
use crate::signal::{RecordCounts, Signal};
use crate::store_core::StoreCore;
use crate::{Error, WalEntry, keys};

/// Bytes of entries to read per batch, small enough to still be in the CPU cache when they are applied.
const REPLAY_BATCH_BYTES: usize = 256 << 10;
/// Batch size per remaining entry, so that a batch does not extend far beyond a short range of entries.
const BATCH_BYTES_PER_ENTRY: u64 = 1 << 10;
/// The replay seals a shard's write buffers after this many bytes of entries.
const SEAL_INTERVAL_BYTES: usize = 4 << 20;

/// A shard at the position of its checkpoint, and the number of records in its memtables.
type RestoredShard = (Shard, RecordCounts);

/// Seals write buffers during a replay, so that a shard needs no more memory than before the restart. If sealing
/// fails, maintenance retries it and reports the error.
#[derive(Default)]
struct ReplaySealer {
    unsealed_bytes: usize,
}

impl ReplaySealer {
    /// Counts an applied entry, and calls `maintain` if enough entries have accumulated.
    fn add(&mut self, entry: &WalEntry, maintain: impl FnOnce(MaintenanceMode) -> Result<(), Error>) {
        self.unsealed_bytes += entry.payload.len();
        if self.unsealed_bytes >= SEAL_INTERVAL_BYTES {
            self.unsealed_bytes = 0;
            let _ = maintain(MaintenanceMode::Replay);
        }
    }
}

/// Replays a shard once and returns the result of that replay. The caller must not hold the shard's lock.
#[inline]
pub(crate) fn ensure_replayed<'h>(core: &StoreCore, handle: &'h ShardHandle) -> &'h Result<(), Error> {
    let replay = || {
        let result = load_shard(core, handle).and_then(|()| apply_pending_entries(core, handle));
        if let Err(error) = &result {
            tracing::error!(shard = handle.id.0, %error, "cannot replay shard; fencing it");
            handle.state.write().fence(error.clone());
        }

        // Seal and spill now, or the raw records of all shards would be in memory together. If either fails,
        // maintenance retries it and reports the error.
        let _ = handle.maintain_segments(MaintenanceMode::Replay);
        let _ = core.spill(handle);
        core.shards.finish_replay();
        result
    };

    // The caller may be a query, whose memory budget must neither include nor interrupt the replay.
    handle.replay_result.get_or_init(|| allocation::without_account(replay))
}

/// Loads the state from which a shard's replay starts: its checkpoint if that is usable, or else only its
/// state rows.
fn load_shard(core: &StoreCore, handle: &ShardHandle) -> Result<(), Error> {
    let (meta, manifest) = {
        let state = handle.state.read();
        if state.corruption.is_some() {
            return Ok(());
        }
        (ShardMeta::from_shard(&state), state.manifest.clone())
    };

    let last = handle.pending_replay.through;
    let Some((mut shard, records)) = restore_checkpoint(core, handle.id, meta, manifest, last) else {
        return load_state_rows(core, handle);
    };

    for (counter, count) in core.applied_records.iter().zip(records.iter()) {
        counter.fetch_add(count, Ordering::Relaxed);
    }

    let state = &mut *handle.state.write();
    shard.inherit_from(state);
    *state = shard;
    Ok(())
}

/// Returns a shard at the position of its checkpoint, or `None` if it has no usable checkpoint. An unusable
/// checkpoint is removed. `last` is the last entry to replay. A checkpoint must not cover later entries,
/// because the WAL's apply thread would apply them again.
fn restore_checkpoint(
    core: &StoreCore,
    id: ShardId,
    meta: ShardMeta,
    manifest: BTreeMap<i64, Vec<ManifestEntry>>,
    last: Seq,
) -> Option<RestoredShard> {
    try_restore_checkpoint(core, id, meta, manifest, last).unwrap_or_else(|error| {
        tracing::info!(shard = id.0, %error, "cannot use checkpoint; replaying the shard from the WAL");
        if let Err(error) = checkpoint::remove(core, id) {
            tracing::warn!(shard = id.0, %error, "cannot remove unusable checkpoint");
        }
        None
    })
}

fn try_restore_checkpoint(
    core: &StoreCore,
    id: ShardId,
    meta: ShardMeta,
    manifest: BTreeMap<i64, Vec<ManifestEntry>>,
    last: Seq,
) -> Result<Option<RestoredShard>, Error> {
    let dir = head_directory(&core.config.dir, id);
    let Some(bytes) = checkpoint::read(&dir)? else {
        return checkpoint::remove_unused_files(&dir, Vec::new()).map(|()| None);
    };

    let mut shard = core.state_rows.load(id, meta)?;
    shard.manifest = manifest;
    let mut checkpoint = shard.decode_checkpoint(&bytes, &dir)?;
    drop(bytes);

    // Two WALs that have the same sequence number in the same epoch also have the same earlier entries.
    let position = checkpoint.position;
    if position.seq > last || core.wal_epoch_at(id, position.seq) != Some(position.epoch) {
        let seq = position.seq;
        let epoch = position.epoch;
        return Err(Error::Invalid(format!("the WAL no longer has entry {seq} of epoch {epoch}")));
    }
    checkpoint::remove_unused_files(&dir, std::mem::take(&mut checkpoint.scratch_paths))?;

    let mut records = RecordCounts::default();
    records[Signal::Metrics] = checkpoint.sample_count();
    let mut sealer = ReplaySealer::default();
    for &(after, through) in &checkpoint.required {
        visit_entries(core, id, after, through, |entry| {
            let applied = shard.apply_with_checkpoint(entry, Some(&checkpoint))?;
            shard.registry.totals.discard_replaced(entry.seq);
            records = [records, applied.records].into_iter().sum();
            sealer.add(entry, |mode| shard.maintain_segments(mode));
            Ok(true)
        })?;
    }

    shard.install_checkpoint(checkpoint)?;
    Ok(Some((shard, records)))
}

fn load_state_rows(core: &StoreCore, handle: &ShardHandle) -> Result<(), Error> {
    if !handle.pending_replay.has_rows {
        return Ok(());
    }
    let meta = ShardMeta::from_shard(&handle.state.read());
    let loaded = core.state_rows.load(handle.id, meta);
    let state = &mut *handle.state.write();
    match loaded {
        Ok(mut shard) => {
            shard.inherit_from(state);
            *state = shard;
        }
        Err(error) if error.is_corruption() => fence_for_corrupt_rows(core, state, error),
        Err(error) => return Err(error),
    }
    Ok(())
}

/// Fences a shard whose state rows are corrupt.
pub(crate) fn fence_for_corrupt_rows(core: &StoreCore, shard: &mut Shard, error: Error) {
    tracing::error!(
        shard = shard.id.0, %error,
        "shard state rows are corrupt; the shard is fenced until it is restored or resynced from \
         another replica. Run `tricord check` on the data directory"
    );
    core.corruptions.count_corruption();
    shard.fence(error);
}

/// Applies the entries that were in the WAL at startup. The WAL's apply thread handles later entries.
fn apply_pending_entries(core: &StoreCore, handle: &ShardHandle) -> Result<(), Error> {
    let after = handle.state.read().applied.seq;
    let through = handle.pending_replay.through;

    let mut sealer = ReplaySealer::default();
    visit_entries(core, handle.id, after, through, |entry| {
        // An entry that fails to apply has already fenced the shard.
        let is_applied = core.apply_to(handle, entry).is_ok();
        handle.state.write().registry.totals.discard_replaced(entry.seq);
        sealer.add(entry, |mode| handle.maintain_segments(mode));
        Ok(is_applied)
    })
}

/// Rebuilds a shard from its state rows, its checkpoint and its truncated WAL. A failure fences the shard,
/// because its memory still holds the truncated entries.
pub(crate) fn rebuild(core: &StoreCore, handle: &Arc<ShardHandle>) -> Result<(), Error> {
    {
        let mut state = handle.state.write();
        match reload_shard(core, &state) {
            Ok(shard) => *state = shard,
            Err(error) => {
                state.fence(error.clone());
                return Err(error);
            }
        }
    }
    handle.update_memory_usage();
    Ok(())
}

fn reload_shard(core: &StoreCore, state: &Shard) -> Result<Shard, Error> {
    let meta =
        core.rocks.get(keys::STATE, &keys::row(state.id, keys::StateRowKind::Meta)).map_err(Error::from);
    let meta = core.state_rows.health.observe(meta)?;
    let meta = meta.ok_or_else(|| Error::corrupt(format!("shard {} has no meta row", state.id)))?;
    let meta = ShardMeta::decode(&meta)?;
    let last = core.wal()?.position(state.id).seq;
    let mut shard = match restore_checkpoint(core, state.id, meta, state.manifest.clone(), last) {
        Some((shard, _)) => shard,
        None => core.state_rows.load(state.id, meta)?,
    };
    shard.inherit_from(state);

    let mut sealer = ReplaySealer::default();
    visit_entries(core, state.id, shard.applied.seq, last, |entry| {
        shard.apply(entry)?;
        shard.registry.totals.discard_replaced(entry.seq);
        sealer.add(entry, |mode| shard.maintain_segments(mode));
        Ok(true)
    })?;
    Ok(shard)
}

/// Visits a shard's entries in `(after, through]` until the visitor returns `false`.
fn visit_entries(
    core: &StoreCore,
    shard: ShardId,
    mut after: Seq,
    through: Seq,
    mut visit: impl FnMut(&WalEntry) -> Result<bool, Error>,
) -> Result<(), Error> {
    while after < through {
        let range_bytes = (through.0 - after.0).saturating_mul(BATCH_BYTES_PER_ENTRY);
        let max_bytes = range_bytes.min(REPLAY_BATCH_BYTES as u64) as usize;
        let entries = core.wal()?.entries(shard, after, max_bytes)?.filter(|entries| !entries.is_empty());

        let gap_error = || Error::corrupt(format!("the WAL has a gap in the entries of shard {shard}"));
        for entry in entries.ok_or_else(gap_error)? {
            if entry.seq > through || !visit(&entry)? {
                return Ok(());
            }
            after = entry.seq;
        }
    }
    Ok(())
}

impl Shard {
    /// Copies from `previous` the state that is recorded in neither the state rows nor the WAL.
    fn inherit_from(&mut self, previous: &Self) {
        self.manifest = previous.manifest.clone();

        // Adopt the values that the shard's handle shares.
        self.was_fenced = Arc::clone(&previous.was_fenced);
        let own = std::mem::replace(&mut self.committed, previous.committed.clone());
        self.commit(own.get());

        self.epoch = previous.epoch;
        self.registry.inherit_from(&previous.registry);
    }
}
