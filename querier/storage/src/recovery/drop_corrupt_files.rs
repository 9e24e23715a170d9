//! Drops missing and corrupt SST files, which block later writes to their key range.
//!
//! Several shards share a file, so the other shards' generations in it are fenced, and the ledger is written,
//! before the file is dropped. A corrupt file stays while it serves another shard and does not block reads of
//! the removed shard. If it does block them, the readable data of the other shards is rewritten first.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tricord_model::ShardId;
use tricord_rocks::Broken;

use super::ledger_writer::LedgerWriter;
use super::lost_files::{LostFiles, remove_lost_manifest_entries};
use crate::Error;
use crate::shard::ManifestEntry;
use crate::shard::handle::ShardHandle;
use crate::store_core::StoreCore;
use crate::window::keys::{self, Generation};
use crate::window::manifest::generations_of;

/// Batch size for rewriting a key range.
const COPIED_BYTES: usize = 8 << 20;

/// Drops missing, truncated and corrupt SST files as part of removing a shard.
pub(super) fn drop_corrupt_files(
    core: &StoreCore,
    ledger: &LedgerWriter,
    removed: ShardId,
) -> Result<(), Error> {
    if core.damages.counts().found == 0 {
        return Ok(());
    }
    let handles: Vec<_> = core.handles().into_iter().filter(|handle| handle.id != removed).collect();
    let (mut lost, mut shared) = (core.rocks.broken(keys::INDEX)?, Vec::new());
    lost.extend(core.rocks.broken(keys::DATA)?);
    for file in lost.extract_if(.., |file| file.is_there && serves(file, &handles)) {
        if file.level > 0 && blocks_reads(core, &file, removed)? {
            shared.push(file);
        }
    }
    if shared.is_empty() {
        return fence_and_drop(core, ledger, &handles, lost, &BTreeSet::new());
    }
    // With compactions paused, the rewritten data stays in level 0, where dropping files by key range cannot
    // reach it.
    core.rocks.without_compactions(keys::INDEX, &mut || {
        core.rocks.without_compactions(keys::DATA, &mut || {
            let mut unreadable = BTreeSet::new();
            shared.iter().try_for_each(|file| rewrite_range(core, file, &handles, &mut unreadable))?;
            [keys::INDEX, keys::DATA].iter().try_for_each(|family| core.rocks.flush(family))?;
            fence_and_drop(core, ledger, &handles, lost.clone(), &unreadable)?;
            drop_files(core, &shared)
        })
    })
}

/// Whether a corrupt file blocks reads of a shard's keys, including keys written later.
fn blocks_reads(core: &StoreCore, file: &Broken, shard: ShardId) -> Result<bool, Error> {
    for of in core.generations.possible(&core.classes) {
        let prefix = keys::shard(of, shard);
        if !overlaps(file, &prefix) {
            continue;
        }
        match core.rocks.scan(&file.family, &prefix, &keys::after(&prefix), &mut |_, _| Ok(true)) {
            Err(Error::Rocks(error)) if error.is_corruption() => {
                if error.names_no_file() || error.to_string().contains(&file.name) {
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
    file: &Broken,
    handles: &[Arc<ShardHandle>],
    unreadable: &mut BTreeSet<(ShardId, Generation)>,
) -> Result<(), Error> {
    for handle in handles {
        let generations: Vec<_> = generations_of(&handle.state.read().manifest).collect();
        for of in generations.into_iter().filter(|of| may_have(file, handle.id, *of)) {
            let (prefix, listed) = (keys::shard(of, handle.id), keys::manifest_entry(of, handle.id));
            for (from, to) in [(&listed, keys::after(&listed)), (&prefix, keys::after(&prefix))] {
                let to = to.min([&file.last[..], &[0]].concat());
                match copy(core, &file.family, from.max(&file.first), &to) {
                    Err(error) if error.is_damage() => drop(unreadable.insert((handle.id, of))),
                    other => other?,
                }
            }
        }
    }
    Ok(())
}

/// Writes the pairs of a range again, shadowing the old copies. They are durable after the next flush.
fn copy(core: &StoreCore, family: &str, from: &[u8], to: &[u8]) -> Result<(), Error> {
    if from >= to {
        return Ok(());
    }
    let mut batch = core.rocks.batch();
    core.rocks.scan(family, from, to, &mut |key, value| {
        batch.put(family, key, value);
        if batch.size_bytes() >= COPIED_BYTES {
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
    files: Vec<Broken>,
    unreadable: &BTreeSet<(ShardId, Generation)>,
) -> Result<(), Error> {
    if files.is_empty() && unreadable.is_empty() {
        return Ok(());
    }
    for handle in handles {
        let had = |shard: ShardId, of: Generation, _: &ManifestEntry| {
            let was_in = |file: &Broken| match &*file.family {
                keys::INDEX => overlaps(file, &keys::shard(of, shard)),
                _ => may_have(file, shard, of),
            };
            unreadable.contains(&(shard, of)) || files.iter().any(was_in)
        };
        fence_lost(core, handle.id, &mut handle.state.write().manifest, had);
    }
    ledger.write()?;
    remove_lost_manifest_entries(core)?;
    drop_files(core, &files)?;
    // RocksDB keeps level 0 files until the next startup. Record them only after deleting the data that they
    // shadowed, because startup does not check for that data.
    let kept: BTreeSet<String> =
        files.into_iter().filter(|file| file.level == 0).map(|file| file.name).collect();
    if kept.is_empty() { Ok(()) } else { LostFiles::note_let_go(&core.config, kept) }
}

fn drop_files(core: &StoreCore, files: &[Broken]) -> Result<(), Error> {
    for family in [keys::INDEX, keys::DATA] {
        let files: Vec<_> = files.iter().filter(|file| file.family == family).cloned().collect();
        core.rocks.drop_broken(family, &files)?;
        for Broken { name, .. } in files {
            tracing::warn!(family, file = name, "a sorted file that is gone or damaged is given up");
        }
    }
    Ok(())
}

/// Removes lost generations from a shard's manifest and fences their time ranges.
pub(super) fn fence_lost(
    core: &StoreCore,
    shard: ShardId,
    manifest: &mut BTreeMap<i64, Vec<ManifestEntry>>,
    mut is_lost: impl FnMut(ShardId, Generation, &ManifestEntry) -> bool,
) {
    for (window_ms, of_window) in &mut *manifest {
        let has_something = |listed: &ManifestEntry| listed.records.total() > 0;
        let lost = |listed: &mut ManifestEntry| {
            has_something(listed) && is_lost(shard, listed.generation(*window_ms), listed)
        };
        for listed in of_window.extract_if(.., lost) {
            let span_ms = core.config.window_ms.saturating_mul(i64::from(listed.windows));
            core.damages.lose(shard, *window_ms, listed, span_ms);
        }
    }
    manifest.retain(|_, of_window| !of_window.is_empty());
}

/// Returns whether any unfenced shard has a live generation that may be in the file.
fn serves(file: &Broken, handles: &[Arc<ShardHandle>]) -> bool {
    handles.iter().any(|handle| {
        let state = handle.state.read();
        state.damage.is_none() && generations_of(&state.manifest).any(|of| may_have(file, handle.id, of))
    })
}

/// Returns whether the file's key range overlaps a shard's generation or its manifest entry.
fn may_have(file: &Broken, shard: ShardId, of: Generation) -> bool {
    let listed = keys::manifest_entry(of, shard);
    overlaps(file, &keys::shard(of, shard)) || (file.first <= listed && listed <= file.last)
}

/// Returns whether the file's key range overlaps a prefix.
fn overlaps(file: &Broken, prefix: &[u8]) -> bool {
    prefix <= file.last.as_slice() && keys::after(prefix) > file.first
}
