//! Drops missing and corrupt SST files, which block later writes to their key range.
//!
//! Files are dropped when a shard is removed, but a file holds the data of several shards. Before a file is
//! dropped, the generations that other shards have in that file are therefore fenced, and the ledger is
//! written.
//!
//! A corrupt file that another shard still uses is dropped only if it blocks reads of the removed shard's
//! keys. In that case, the readable data of the other shards is rewritten first.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tricord_model::ShardId;
use tricord_rocks::CorruptSst;

use super::lost_files::{LostFiles, remove_lost_manifest_entries};
use crate::Error;
use crate::keys::{self, GenerationId};
use crate::ledger::LedgerWriter;
use crate::manifest::{ManifestEntry, generations_of};
use crate::shard::handle::ShardHandle;
use crate::store_core::StoreCore;

/// Batch size for rewriting a key range.
const REWRITE_BATCH_BYTES: usize = 8 << 20;

/// Drops missing, truncated and corrupt SST files as part of removing a shard.
pub(super) fn drop_corrupt_files(
    core: &StoreCore,
    ledger: &LedgerWriter,
    removed: ShardId,
) -> Result<(), Error> {
    if core.corruptions.counts().detections == 0 {
        return Ok(());
    }

    let handles: Vec<_> = core.handles().into_iter().filter(|handle| handle.id != removed).collect();
    let mut lost = core.rocks.corrupt_files(keys::INDEX)?;
    let mut blocking_files = Vec::new();
    lost.extend(core.rocks.corrupt_files(keys::DATA)?);
    for file in lost.extract_if(.., |file| file.is_present && is_in_use(file, &handles)) {
        if file.level > 0 && blocks_reads(core, &file, removed)? {
            blocking_files.push(file);
        }
    }
    if blocking_files.is_empty() {
        return fence_and_drop(core, ledger, &handles, lost, &BTreeSet::new());
    }

    // With compactions paused, the rewritten data stays in level 0, where dropping files by key range cannot
    // reach it.
    core.rocks.without_compactions(keys::INDEX, &mut || {
        core.rocks.without_compactions(keys::DATA, &mut || {
            let mut unreadable = BTreeSet::new();
            blocking_files
                .iter()
                .try_for_each(|file| rewrite_range(core, file, &handles, &mut unreadable))?;
            [keys::INDEX, keys::DATA].iter().try_for_each(|family| core.rocks.flush(family))?;
            fence_and_drop(core, ledger, &handles, lost.clone(), &unreadable)?;
            drop_files(core, &blocking_files)
        })
    })
}

/// Whether a corrupt file blocks reads of a shard's keys, including keys written later.
fn blocks_reads(core: &StoreCore, file: &CorruptSst, shard: ShardId) -> Result<bool, Error> {
    for generation in core.generations.possible_generations(&core.classes) {
        let prefix = keys::shard(generation, shard);
        if !overlaps(file, &prefix) {
            continue;
        }
        match core.rocks.scan(&file.family, &prefix, &keys::prefix_end(&prefix), &mut |_, _| Ok(true)) {
            Err(Error::Rocks(error)) if error.is_corruption() => {
                if error.is_unattributed_corruption() || error.to_string().contains(&file.name) {
                    return Ok(true);
                }
            }
            other => other?,
        }
    }
    Ok(false)
}

/// Rewrites a file's key range for every shard that reads from it. Adds generations that fail to
/// `unreadable`.
fn rewrite_range(
    core: &StoreCore,
    file: &CorruptSst,
    handles: &[Arc<ShardHandle>],
    unreadable: &mut BTreeSet<(ShardId, GenerationId)>,
) -> Result<(), Error> {
    for handle in handles {
        let generations: Vec<_> = generations_of(&handle.state.read().manifest).collect();
        for generation in
            generations.into_iter().filter(|generation| may_contain(file, handle.id, *generation))
        {
            let prefix = keys::shard(generation, handle.id);
            let manifest_key = keys::manifest_entry(generation, handle.id);
            for (from, to) in
                [(&manifest_key, keys::prefix_end(&manifest_key)), (&prefix, keys::prefix_end(&prefix))]
            {
                let to = to.min([&file.last_key[..], &[0]].concat());
                match rewrite_keys(core, &file.family, from.max(&file.first_key), &to) {
                    Err(error) if error.is_corruption() => drop(unreadable.insert((handle.id, generation))),
                    other => other?,
                }
            }
        }
    }
    Ok(())
}

/// Rewrites the key-value pairs of a range, shadowing the old copies. They are durable after the next flush.
fn rewrite_keys(core: &StoreCore, family: &str, from: &[u8], to: &[u8]) -> Result<(), Error> {
    if from >= to {
        return Ok(());
    }
    let mut batch = core.rocks.batch();
    core.rocks.scan(family, from, to, &mut |key, value| {
        batch.put(family, key, value);
        if batch.size_bytes() >= REWRITE_BATCH_BYTES {
            core.rocks.write(std::mem::replace(&mut batch, core.rocks.batch()), false)?;
        }
        Ok::<_, Error>(true)
    })?;
    Ok(core.rocks.write(batch, false)?)
}

/// Fences the other shards' generations that are in `files` or `unreadable`, then drops the files.
fn fence_and_drop(
    core: &StoreCore,
    ledger: &LedgerWriter,
    handles: &[Arc<ShardHandle>],
    files: Vec<CorruptSst>,
    unreadable: &BTreeSet<(ShardId, GenerationId)>,
) -> Result<(), Error> {
    if files.is_empty() && unreadable.is_empty() {
        return Ok(());
    }

    for handle in handles {
        let is_lost = |shard: ShardId, generation: GenerationId, _: &ManifestEntry| {
            let was_in_file = |file: &CorruptSst| match &*file.family {
                keys::INDEX => overlaps(file, &keys::shard(generation, shard)),
                _ => may_contain(file, shard, generation),
            };
            unreadable.contains(&(shard, generation)) || files.iter().any(was_in_file)
        };
        fence_lost(core, handle.id, &mut handle.state.write().manifest, is_lost);
    }

    ledger.write()?;
    remove_lost_manifest_entries(core)?;
    drop_files(core, &files)?;

    // RocksDB keeps level 0 files until the next startup unlists them. Record these files only after deleting
    // the older data that they shadowed, because startup does not check whether that data reappears.
    let l0_files: BTreeSet<String> =
        files.into_iter().filter(|file| file.level == 0).map(|file| file.name).collect();
    if l0_files.is_empty() { Ok(()) } else { LostFiles::record_already_fenced(&core.config, l0_files) }
}

fn drop_files(core: &StoreCore, files: &[CorruptSst]) -> Result<(), Error> {
    for family in [keys::INDEX, keys::DATA] {
        let files: Vec<_> = files.iter().filter(|file| file.family == family).cloned().collect();
        core.rocks.drop_corrupt_files(family, &files)?;
        for CorruptSst { name, .. } in files {
            tracing::warn!(family, file = name, "dropping missing or corrupt SST file");
        }
    }
    Ok(())
}

/// Removes lost generations from a shard's manifest and fences their time ranges.
pub(super) fn fence_lost(
    core: &StoreCore,
    shard: ShardId,
    manifest: &mut BTreeMap<i64, Vec<ManifestEntry>>,
    mut is_lost: impl FnMut(ShardId, GenerationId, &ManifestEntry) -> bool,
) {
    for (window_ms, entries) in &mut *manifest {
        let has_records = |entry: &ManifestEntry| entry.records.total() > 0;
        let should_fence = |entry: &mut ManifestEntry| {
            has_records(entry) && is_lost(shard, entry.generation(*window_ms), entry)
        };
        for entry in entries.extract_if(.., should_fence) {
            let span_ms = core.config.window_ms.saturating_mul(i64::from(entry.window_count));
            core.corruptions.record_loss(shard, *window_ms, entry, span_ms);
        }
    }
    manifest.retain(|_, entries| !entries.is_empty());
}

/// Returns whether any unfenced shard has a live generation that may be in the file.
fn is_in_use(file: &CorruptSst, handles: &[Arc<ShardHandle>]) -> bool {
    handles.iter().any(|handle| {
        let state = handle.state.read();
        state.corruption.is_none()
            && generations_of(&state.manifest).any(|generation| may_contain(file, handle.id, generation))
    })
}

/// Returns whether the file's key range overlaps a shard's generation or its manifest entry.
fn may_contain(file: &CorruptSst, shard: ShardId, generation: GenerationId) -> bool {
    let manifest_key = keys::manifest_entry(generation, shard);
    overlaps(file, &keys::shard(generation, shard))
        || (file.first_key <= manifest_key && manifest_key <= file.last_key)
}

/// Returns whether the file's key range overlaps a prefix.
fn overlaps(file: &CorruptSst, prefix: &[u8]) -> bool {
    prefix <= file.last_key.as_slice() && keys::prefix_end(prefix) > file.first_key
}
