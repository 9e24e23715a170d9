//! Restores the shards at startup from state rows, manifest entries, the ledger and the WAL index.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use tricord_model::{Seq, ShardId};

use super::drop_corrupt_files::fence_lost;
use super::lost_files::{self, LostFiles, is_generation_lost};
use crate::compactor::obsolete::delete_shard_generations;
use crate::error::Error;
use crate::keys::{self, GenerationId};
use crate::ledger::{Ledger, ShardLedger};
use crate::manifest::{ScanStep, StoredManifest, generations_of, scan_generations};
use crate::shard::Shard;
use crate::shard::handle::{PendingReplay, ShardHandle};
use crate::shard::state::{ShardMeta, StoredShard, list_stored_shards};
use crate::store_core::StoreCore;
use crate::store_core::replay::fence_for_corrupt_rows;
use crate::wal::RecoveredWal;

/// Creates the shards from their rows and manifest entries and sets their WAL bases. Fences data that the
/// ledger lists but that is missing from RocksDB. Returns the shards to erase.
pub(crate) fn restore(
    core: &StoreCore,
    wal: &mut RecoveredWal,
    ledger: &Ledger,
    lost: &LostFiles,
) -> Result<Vec<ShardId>, Error> {
    let ledger_prefixes = ledger.generations();
    let mut manifest = core.read_manifest_with_suspects(&ledger_prefixes, &|shard, window_ms, entry| {
        lost.is_suspect(&keys::manifest_entry(entry.generation(window_ms), shard))
            && !ledger.contains(shard, window_ms, entry)
    })?;
    let stored = list_stored_shards(&core.rocks, ledger.shards.keys().copied(), &core.state_rows.health)?;
    let void_ids: HashSet<ShardId> =
        stored.iter().filter(|shard| shard.is_void).map(|shard| shard.id).collect();

    let mut used: HashSet<GenerationId> = manifest.live.values().flat_map(generations_of).collect();
    let (suspect, orphaned): (Vec<_>, Vec<_>) = std::mem::take(&mut manifest.suspect)
        .into_iter()
        .partition(|(shard, ..)| stored.iter().any(|stored| stored.id == *shard));
    // Removed shards whose manifest entries have reappeared.
    let mut shards_to_erase: BTreeSet<ShardId> = orphaned.into_iter().map(|(shard, ..)| shard).collect();

    for (shard, window_ms, entry) in ledger.missing_generations(&manifest).into_iter().chain(suspect) {
        if !void_ids.contains(&shard) {
            let span_ms = core.config.window_ms.saturating_mul(i64::from(entry.window_count));
            core.corruptions.record_loss(shard, window_ms, entry, span_ms);
            used.insert(entry.generation(window_ms));
            // Never reuse the number of a lost generation.
            core.generations.mark_used(window_ms, entry.number);
        }
    }

    let StoredManifest { live: mut manifest, replaced, .. } = manifest;
    let classes: BTreeSet<u8> =
        manifest.values().flat_map(BTreeMap::values).flatten().map(|entry| entry.class).collect();
    classes.into_iter().try_for_each(|class| core.classes.check_configured(class))?;

    delete_shard_generations(core, &replaced, &used)?;
    let without_index = remove_orphans(core, &used, &ledger_prefixes)?;
    let mut scan_budget = lost_files::MAX_SCANNED_RECORDS;
    for (shard, shard_manifest) in manifest.iter_mut().filter(|(shard, _)| !void_ids.contains(shard)) {
        // A generation without an index would silently read as empty.
        fence_lost(core, *shard, shard_manifest, |shard, generation, entry| {
            without_index.contains(&generation)
                || is_generation_lost(core, lost, shard, (generation.window_ms, *entry), &mut scan_budget)
        });
    }

    let mut handles = BTreeMap::new();
    for stored in stored {
        let id = stored.id;
        let shard_ledger = ledger.shards.get(&stored.id);
        let shard_manifest = manifest.remove(&id).unwrap_or_default();
        if stored.is_void {
            tracing::warn!(shard = id.0, "removing incomplete shard replica");
            shards_to_erase.insert(id);
            continue;
        }

        let (mut shard, has_deferred_rows) = load_shard(core, stored, shard_ledger, wal)?;
        let through = shard_manifest.values().flatten().map(|entry| entry.through).max().unwrap_or(Seq(0));
        shard.manifest = shard_manifest;
        // Only committed entries are flushed.
        shard.committed.advance(through);

        wal.set_base(id, shard.base)?;
        let shard_ledger = shard_ledger.filter(|shard_ledger| shard_ledger.last > wal.last_seq(id));
        if let Some(ShardLedger { last, .. }) = shard_ledger {
            return Err(Error::corrupt(format!(
                "WAL of shard {id} ends at entry {}, but entry {last} was durable; restore the WAL, or \
                 give this node a new data directory so that it resyncs its shards",
                wal.last_seq(id)
            )));
        }

        let (through, bytes) = wal.replay_extent(id, shard.base.seq);
        handles.insert(
            id,
            ShardHandle::with_pending_replay(
                shard,
                PendingReplay { has_rows: has_deferred_rows, through, bytes },
            ),
        );
    }

    for shard in wal.shards() {
        if !handles.contains_key(&shard) {
            wal.remove_shard(shard);
        }
    }

    shards_to_erase.extend(manifest.into_keys());
    core.shards.restore(handles);
    Ok(shards_to_erase.into_iter().collect())
}

/// Loads a shard without its generations. Fences the shard if its state rows are unreadable, or if they are
/// older than the ledger and the WAL does not cover the gap.
///
/// Also returns `true` if only the meta row was read, in which case the replay must load the other rows.
/// Loading is deferred only if the ledger lists the shard, because corrupt rows of an unlisted shard must
/// fail startup.
fn load_shard(
    core: &StoreCore,
    stored: StoredShard,
    shard_ledger: Option<&ShardLedger>,
    wal: &RecoveredWal,
) -> Result<(Shard, bool), Error> {
    let id = stored.id;
    let stored_meta = core.state_rows.health.observe(stored.meta);
    // Take the highest epoch and WAL base that any source records.
    let row = stored_meta.as_ref().copied().unwrap_or_default();
    let expected = shard_ledger.cloned().unwrap_or_default();
    let epoch = row.epoch.max(expected.epoch).max(wal.last_epoch(id));
    let base = if row.base.seq < expected.base.seq { expected.base } else { row.base };

    let loaded = stored_meta.and_then(|meta| {
        let meta = ShardMeta { epoch, ..meta };
        if meta.base.seq < expected.base.seq && !wal.has_entries_after(id, meta.base.seq) {
            let found = meta.base.seq;
            let base = expected.base.seq;
            let reason = format!(
                "state rows of shard {id} are at WAL entry {found}, but the ledger records entry {base}"
            );
            return Err(Error::corrupt(reason));
        }

        if shard_ledger.is_some() && meta.base == base {
            Ok((core.state_rows.shard_from_meta(id, meta), true))
        } else {
            Ok((core.state_rows.load(id, meta)?, false))
        }
    });

    match loaded {
        Err(error) if error.is_corruption() && shard_ledger.is_none() => {
            Err(unlisted_shard_error(id, &error))
        }
        Err(error) if error.is_corruption() => {
            let mut shard = Shard::new(id, base, epoch, core.config.window_ms);
            fence_for_corrupt_rows(core, &mut shard, error);
            Ok((shard, false))
        }
        loaded => loaded,
    }
}

/// Deletes indexes whose data was never ingested. Returns the generations in `used` that have no index.
fn remove_orphans(
    core: &StoreCore,
    used: &HashSet<GenerationId>,
    ledger_prefixes: &BTreeSet<Vec<u8>>,
) -> Result<HashSet<GenerationId>, Error> {
    let mut orphans = Vec::new();
    let mut without_index = used.clone();
    scan_generations(&core.rocks, keys::INDEX, ledger_prefixes, &mut |generation, _, _| {
        without_index.remove(&generation);
        if !used.contains(&generation) {
            orphans.push(generation);
        }
        Ok(ScanStep::NextGeneration)
    })?;

    for generation in orphans {
        let prefix = keys::generation(generation);
        core.rocks.delete_range(keys::INDEX, &prefix, &keys::prefix_end(&prefix))?;
    }

    // An unreadable index counts as present: reading it reports the corruption.
    let has_index = |generation: &GenerationId| -> Result<bool, Error> {
        let prefix = keys::generation(*generation);
        let cursor = core.rocks.cursor(keys::INDEX, &prefix, &keys::prefix_end(&prefix))?;
        Ok(cursor.item().is_some() || cursor.status().is_err())
    };
    let mut missing = HashSet::new();
    for generation in without_index {
        if !has_index(&generation)? {
            missing.insert(generation);
        }
    }
    Ok(missing)
}

/// The startup error for a shard whose rows are unreadable and that the ledger does not list.
fn unlisted_shard_error(shard: ShardId, error: &Error) -> Error {
    Error::corrupt(format!(
        "cannot read the state rows of shard {shard}, and the ledger does not list the shard ({error}); \
         restore the directory, or give this node a new data directory so that it resyncs its shards"
    ))
}
